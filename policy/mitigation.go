package policy

import (
	"math"
	"net/netip"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/ident"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// MitigationID numbers mitigations from 1 in the order of the log. Its text form is "M1".
type MitigationID uint64

// Origin says who a mitigation belongs to; the numeric order is the order of precedence.
type Origin uint8

// The origins of a mitigation.
const (
	FromPolicy   Origin = 1
	FromOperator Origin = 2
)

// Phase is where a mitigation stands in its life.
type Phase uint8

// The phases of a mitigation.
const (
	Active  Phase = 1
	Over    Phase = 2
	Pending Phase = 3 // it awaits approval: never announced, and counted as active by nobody
	Ending  Phase = 4 // its attack is over; it is still announced for the quiet time
)

// EndCause says why a mitigation is over.
type EndCause string

// The ends of a mitigation.
const (
	EndExpired     EndCause = "expired"
	EndWithdrawn   EndCause = "withdrawn"
	EndAttackOver  EndCause = "attack-over"
	EndSuperseded  EndCause = "superseded"
	EndNothingLeft EndCause = "nothing-left" // protection, or a change of official space, left nothing to act on
	EndNotApproved EndCause = "not-approved" // nobody approved it in time
	EndRejected    EndCause = "rejected"     // a second person said no
)

// Cut is how a target was turned into destinations: (target ∩ official) − nested customers − protected.
type Cut struct {
	Pieces  []netip.Prefix    // what is acted on, sorted, the fewest CIDRs
	Exempt  []space.Exemption // what was taken out, sorted by prefix
	Rounded bool              // holes were rounded outward to their link block to stay within MaxPieces
	// Unprotected is official, unprotected space of the target that is not acted on: holes were rounded, protection was
	// removed later, or an operator withdrew it.
	Unprotected []netip.Prefix
}

// Cause is one attack that keeps a mitigation alive.
type Cause struct {
	Source   string
	AttackID string
	Since    time.Time
}

// MaxCauses bounds the causes kept per mitigation.
const MaxCauses = 16

// Mitigation is an accepted decision: what is announced, why, by whom, until when.
type Mitigation struct {
	ID       MitigationID
	Origin   Origin
	Phase    Phase
	Customer inventory.CustomerID
	// Source is the detector whose signal started it, or customer/ID for what a customer started by itself; empty from an
	// operator, and of what began before this was noted.
	Source  string
	Targets []netip.Prefix
	// Variants are the matches without a destination: each is combined with each piece of the cut into a rule.
	Variants []flowspec.Match
	Cut      Cut
	Rules    []flowspec.Rule
	Notes    []string // what the decision wants an engineer to know, e.g. that a rule leaks fragments
	// Lifetime is how long it lives from its start, or from when that was last renewed, until Expires.
	Lifetime time.Duration
	Created  time.Time
	Expires  time.Time
	By       Principal
	Reason   reason.Reason // why it was started; for an operator the text is the reason given
	// NearMisses are policies that lacked one thing to take the first signal, or would have taken it later.
	NearMisses []NearMiss
	Causes     []Cause
	// MoreCauses is the number of causes beyond MaxCauses: they are counted here and remembered as attacks, not listed.
	MoreCauses int
	Step       int       // the place in the ladder of what is done now
	StepSince  time.Time // when the step was taken
	History    []Event   // what happened since the start, the oldest first
	// Confidence is that of all detectors together when it began, or when one joined that made it greater.
	Confidence float64

	// What is done about the attack. It is that of the policy when the mitigation began or took its last step: a policy that is changed
	// later changes nothing about it.

	Policy string        // name of the policy; empty from an operator
	Vector attack.Vector // empty from an operator who named none
	Groups []string      // router groups; empty: all
	Action attack.Action
	// Ladder are the steps of the policy as they were when the mitigation began: a policy that is changed later changes
	// nothing about them. Empty: there is one step only.
	Ladder []inventory.Step
	// Quiet and Relax are those of the policy when the mitigation began.
	Quiet time.Duration
	Relax inventory.Relax

	// What few mitigations have anything of.

	// Matches are the Variants of the steps before a blackhole or a scrubber, which have their own; empty at all other steps.
	Matches []flowspec.Match
	Blocked reason.Reason // why the next step was refused when it was due; zero if it was not
	// Pulses counts how often an attack came back within the quiet time, EndsAt is when that is over (Ending only), never
	// after Expires.
	Pulses int
	EndsAt time.Time
	// Services are the allowed services that the rules leave alone: those of the customer when it began, and those that were
	// added since. One that is removed from the customer stays.
	Services []attack.Service
	// Reported is what was reported, as the fewest CIDRs and at most MaxTargets of them, where Targets stand for more than that;
	// else empty.
	Reported []netip.Prefix
	// Awaits is what of it awaits a second person: the start of a Pending one, whose Expires is when that lapses, or something
	// about one that is announced. ApprovedBy and ApprovedAt are of the last approval.
	Awaits     PendingApproval
	ApprovedBy Principal
	ApprovedAt time.Time
	// BreakGlassUntil is until when it lives at most although nobody approved what needed approval; zero: it is not so.
	BreakGlassUntil time.Time
	// Capped is why no more than it does is asked for its attacks: a second person rejected that.
	Capped  reason.Reason
	Canary  Canary   // while one router alone has the rules
	End     EndCause // Over only, as what follows
	EndedAt time.Time
	EndedBy Principal
	EndNote string

	// Changed is the index of the last entry that changed the mitigation; State.Apply sets it.
	Changed Index

	// Replaces is the mitigation whose place it takes as soon as it is approved and all its routers may have its rules; 0: none.
	Replaces MitigationID `level:"3"`
	// Notices are what its customer is still to be told by mail.
	Notices []Notice `level:"3"`
	// Edges are the edge routers of the upstreams that it asks, by name; empty if it asks none.
	Edges []string `level:"3"`
	// Hold is how long a step holds that asks upstreams to discard.
	Hold Hold `level:"3"`

	// Overlaps say how its rules are composed with those of other mitigations, sorted by destination.
	Overlaps []Overlap `level:"4"`
	// Kept are the earlier escalation steps that stay in force beside a blackhole.
	Kept []KeptStep `level:"4"`
	// NarrowAt is when it narrows to the attacks that remain; zero unless one has left.
	NarrowAt time.Time `level:"4"`
	// Diversion is zero unless it redirects to a scrubber, or waits to.
	Diversion Diversion `level:"4"`

	// Uncomposed says that it overlapped another mitigation when the cluster began to compose them. Two such mitigations keep the order
	// that they had, so that finalizing an upgrade changes no rule.
	Uncomposed bool `level:"5"`
	// FalseAlarm says that it was withdrawn because its traffic was legitimate. It outlasts the exception.
	FalseAlarm bool `level:"5"`

	// Offloads are the providers that are asked to enforce its rules too.
	Offloads []Offload `level:"6"`
}

// Reach names those that the routes of m are for: router groups, none for all of them; or the edge routers of upstreams, each of which is a
// group by itself.
func (m *Mitigation) Reach() []string {
	if m.Action.RouteKind() == wanted.Upstream {
		return m.Edges
	}
	return m.Groups
}

// Reaches reports whether the routes of m are for a router.
func (m *Mitigation) Reaches(r *inventory.Router) bool {
	return r.Hears(m.Action.RouteKind(), m.Reach(), space.FamilyOfFirst(m.Targets))
}

// Announced reports whether routers are told of m: it is Active or Ending.
func (m *Mitigation) Announced() bool { return m.Phase == Active || m.Phase == Ending }

// Finish ends the mitigation, a copy that nobody else has seen yet.
func (m *Mitigation) Finish(end EndCause, note string, e Entry) {
	m.Phase = Over
	m.End = end
	m.EndedAt = e.At
	m.EndedBy = e.By
	m.EndNote = note
}

// CustomerSourcePrefix is how the source of what a customer started by itself begins; no detector's name has a slash.
const CustomerSourcePrefix = ident.CustomerPrefix

// IsCustomerSource reports whether a source is a customer.
func IsCustomerSource(source string) bool { return strings.HasPrefix(source, CustomerSourcePrefix) }

// Precedence is the origin whose rank the mitigation has: what a customer started does not go before what policies do.
func (m *Mitigation) Precedence() Origin {
	if IsCustomerSource(m.Source) {
		return FromPolicy
	}
	return m.Origin
}

// Collateral returns how many addresses are acted on that were not reported, because many targets were answered by a
// prefix, and which share of all that are acted on.
func (m *Mitigation) Collateral() (addresses, share float64) {
	if len(m.Reported) == 0 {
		return 0, 0
	}
	all := AddressCount(m.Cut.Pieces)
	addresses = all - AddressCount(space.Intersect(space.Fewest(m.Cut.Pieces), m.Reported))
	return addresses, addresses / max(all, 1)
}

// MatchAll is the match of an action that is about destinations alone.
func MatchAll(f flowspec.Family) []flowspec.Match { return []flowspec.Match{{Family: f}} }

// EndedByPerson reports whether a person does not want the mitigation for its attacks.
func (m *Mitigation) EndedByPerson() bool { return m.End == EndWithdrawn || m.End == EndRejected }

// NearMiss is a policy that would have taken a signal but for one thing.
type NearMiss struct {
	Policy string
	Why    string // what stood in the way, with the numbers
}

// AddressCount is how many addresses the prefixes have, each counted once.
func AddressCount(prefixes []netip.Prefix) float64 {
	if len(prefixes) == 1 && prefixes[0].IsSingleIP() {
		return 1
	}
	sum := 0.0
	for _, p := range space.Outermost(prefixes) {
		sum += math.Ldexp(1, p.Addr().BitLen()-p.Bits())
	}
	return sum
}
