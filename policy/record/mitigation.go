package record

import (
	"cmp"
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

// MitigationID identifies a mitigation. IDs are assigned in log order starting at 1, and their text
// form is "M1".
type MitigationID uint64

// Origin indicates whether a policy or an operator started a mitigation. The higher value takes
// precedence.
type Origin uint8

// The origins of a mitigation.
const (
	FromPolicy   Origin = 1
	FromOperator Origin = 2
)

// Phase is the lifecycle state of a mitigation.
type Phase uint8

// The phases of a mitigation.
const (
	Active Phase = 1
	Over   Phase = 2
	// Pending means that the start awaits approval. The mitigation is not announced and does not
	// count as active.
	Pending Phase = 3
	// Ending means that the attack has ended, but the mitigation stays announced for its hold-down
	// time (see Mitigation.QuietTime).
	Ending Phase = 4
)

// EndCause is the reason why a mitigation ended.
type EndCause string

// The reasons why a mitigation ends.
const (
	EndExpired    EndCause = "expired"
	EndWithdrawn  EndCause = "withdrawn"
	EndAttackOver EndCause = "attack-over"
	EndSuperseded EndCause = "superseded"
	// EndNothingLeft means that nothing was left to act on, for example because the targets became
	// protected or left the official prefixes.
	EndNothingLeft EndCause = "nothing-left"
	EndNotApproved EndCause = "not-approved" // the approval timed out
	EndRejected    EndCause = "rejected"     // rejected by an approver
)

// Cut holds the destinations that remain of a target after exclusions: (target ∩ official prefixes)
// − nested customers − protected prefixes.
type Cut struct {
	// Pieces are the destination prefixes of the mitigation, as a sorted, minimal list of CIDRs.
	Pieces []netip.Prefix
	Exempt []space.Exemption // excluded prefixes, sorted
	// Rounded is true if excluded prefixes were widened to their link block to stay within
	// MaxPieces.
	Rounded bool
	// Unprotected is the part of the target that is official and not protected, but is not
	// mitigated. This happens if exclusions were widened, protection was removed later, or an
	// operator withdrew that part.
	Unprotected []netip.Prefix
}

// Cause identifies an attack that keeps a mitigation active.
type Cause struct {
	Source   string
	AttackID string
	Since    time.Time
}

// MaxCauses is the maximum number of causes listed in a mitigation.
const MaxCauses = 16

// Mitigation is the record of an accepted decision: the rules to announce, the reason, the
// requester and the expiry time.
type Mitigation struct {
	ID       MitigationID
	Origin   Origin
	Phase    Phase
	Customer inventory.CustomerID
	// Source is the detector whose signal started the mitigation, or customer/ID if a customer
	// started it. It is empty if an operator started it, and in records that predate this field.
	Source  string
	Targets []netip.Prefix
	// Variants are the matches without a destination. Each variant is combined with each prefix in
	// Cut.Pieces to form a rule.
	Variants []flowspec.Match
	Cut      Cut
	Rules    []flowspec.Rule
	// Notes are remarks for operators, for example that a rule lets fragments through.
	Notes []string
	// Lifetime is the duration from the start, or from the last renewal, to Expires.
	Lifetime time.Duration
	Created  time.Time
	Expires  time.Time
	By       Principal
	// Reason explains why the mitigation was started. For a manual mitigation, its text is the
	// reason that the operator gave.
	Reason reason.Reason
	// NearMisses lists the policies that failed to match the first signal because of a single
	// condition, and those that matched but came later in the policy order.
	NearMisses []NearMiss
	Causes     []Cause
	// MoreCauses is the number of causes beyond MaxCauses. They are stored as Attack records but
	// are not listed in Causes.
	MoreCauses int
	Step       int       // index of the current step in Ladder
	StepSince  time.Time // start time of the current step
	History    []Event   // events since the start, oldest first
	// Confidence is the combined confidence of all detectors that reported the attack when the
	// mitigation started. It is updated if the report of a further detector raises it.
	Confidence float64

	// The following fields describe the response. They are copied from the policy when the
	// mitigation starts or changes its step, so later edits of the policy do not affect them.

	Policy string        // policy name; empty if manual
	Vector attack.Vector // empty if an operator specified none
	Groups []string      // router groups; empty means all
	Action attack.Action
	// Ladder holds the policy's escalation steps as they were when the mitigation started. Later
	// edits of the policy do not affect them. It is empty if there is only one step.
	Ladder []inventory.Step
	// Quiet is the hold-down time after the attack has ended, and Relax specifies whether the
	// mitigation then de-escalates. Both are copied from the policy when the mitigation starts.
	Quiet time.Duration
	Relax inventory.Relax

	// Most of the following fields are usually empty.

	// Matches preserves the matches of the attack traffic while the current step is a blackhole or
	// a scrubber, because such a step replaces the field Variants. It is empty at other steps.
	Matches []flowspec.Match
	// Blocked is the reason why the next step was refused when it was due. It is zero if the step
	// was not refused.
	Blocked reason.Reason
	// Pulses counts how often an attack resumed during the hold-down time. EndsAt is the end of the
	// hold-down time in phase Ending, and is never after Expires.
	Pulses int
	EndsAt time.Time
	// Services are the customer's allowed services, which the rules exempt. The list holds the
	// services at the start of the mitigation and those added since. A service stays in this list
	// when it is removed from the customer.
	Services []attack.Service
	// Reported holds the targets that detectors reported, if the field Targets was aggregated to
	// cover more addresses than those. Otherwise it is empty. It is a minimal list of at most
	// inventory.MaxTargets CIDRs.
	Reported []netip.Prefix
	// Awaits is the operation that awaits approval: either the start of a Pending mitigation, in
	// which case Expires is the approval deadline, or a change to an announced mitigation.
	// ApprovedBy and ApprovedAt describe the last approval.
	Awaits     PendingApproval
	ApprovedBy Principal
	ApprovedAt time.Time
	// BreakGlassUntil is the latest expiry time of a mitigation for which a required approval was
	// bypassed. It is zero if no approval was bypassed, or if an approver has lifted the limit.
	BreakGlassUntil time.Time
	// Capped is set if an approver rejected a stronger response to the attacks of this mitigation.
	// It holds the reason, and prevents approval for such a response from being requested again.
	Capped reason.Reason
	Canary Canary // set during a canary trial
	// End, EndedAt, EndedBy and EndNote are set only in phase Over.
	End     EndCause
	EndedAt time.Time
	EndedBy Principal
	EndNote string

	// Changed is the index of the last entry that changed the mitigation; State.Apply sets it.
	Changed Index

	// Replaces is the ID of an older mitigation that this one will replace, or 0 if there is none.
	// The replacement happens once this mitigation is approved and its rules may go to all its
	// routers.
	Replaces MitigationID `level:"3"`
	// Notices are the notifications that have yet to be mailed to the customer.
	Notices []Notice `level:"3"`
	// Edges names the edge routers of the upstreams that are asked to discard traffic. It is empty
	// if the mitigation uses no upstream.
	Edges []string `level:"3"`
	// Hold controls how long an upstream blackhole step stays in force before it is suspended to
	// test whether the attack continues.
	Hold Hold `level:"3"`

	// Overlaps records how the rules are composed with those of other mitigations. It is sorted by
	// destination.
	Overlaps []Overlap `level:"4"`
	// Kept lists the earlier escalation steps that stay in force alongside a blackhole step.
	Kept []KeptStep `level:"4"`
	// NarrowAt is the time at which the mitigation is narrowed to the targets and traffic of its
	// remaining attacks. It is zero unless one of its attacks has ended or moved to another
	// mitigation.
	NarrowAt time.Time `level:"4"`
	// Diversion is zero unless the mitigation redirects traffic to a scrubber or is waiting for
	// one.
	Diversion Diversion `level:"4"`

	// Uncomposed is true if the mitigation overlapped another one when the cluster was raised to
	// the level that composes overlapping mitigations (LevelDefence). Two such mitigations
	// keep their previous order of precedence, so that finalizing an upgrade changes no rule.
	Uncomposed bool `level:"5"`
	// FalseAlarm is true if the mitigation was withdrawn because its traffic was legitimate. It
	// remains set after the Exception that the withdrawal created has expired.
	FalseAlarm bool `level:"5"`

	// Offloads lists the providers that are asked to enforce the rules as well.
	Offloads []Offload `level:"6"`

	// Merged lists the merged rules that this mitigation holds for all victims of its flood.
	Merged []MergedRule `level:"8"`
}

// Reach returns the router groups that receive the routes of m, where an empty list means all
// groups. For an upstream blackhole, it returns the edge routers, each of which forms its own
// group.
func (m *Mitigation) Reach() []string {
	if m.Action.RouteKind() == wanted.Upstream {
		return m.Edges
	}
	return m.Groups
}

// Reaches reports whether the routes of m are meant for router r.
func (m *Mitigation) Reaches(r *inventory.Router) bool {
	return r.Hears(m.Action.RouteKind(), m.Reach(), space.FamilyOfFirst(m.Targets))
}

// Announced reports whether the routes of m are announced, that is, whether m is Active or Ending.
func (m *Mitigation) Announced() bool { return m.Phase == Active || m.Phase == Ending }

// Finish moves m to phase Over and records the cause. It modifies m, so m must be a copy that no
// State holds.
func (m *Mitigation) Finish(end EndCause, note string, at time.Time, by Principal) {
	m.Phase = Over
	m.End = end
	m.EndedAt = at
	m.EndedBy = by
	m.EndNote = note
}

// CustomerSourcePrefix is the prefix of Mitigation.Source for mitigations that a customer started.
// It cannot clash with a detector name, because those contain no slash.
const CustomerSourcePrefix = ident.CustomerPrefix

// IsCustomerSource reports whether source names a customer rather than a detector.
func IsCustomerSource(source string) bool { return strings.HasPrefix(source, CustomerSourcePrefix) }

// Precedence returns the origin by which m is ranked. A mitigation that a customer started ranks
// like one that a policy started, not like an operator's.
func (m *Mitigation) Precedence() Origin {
	if IsCustomerSource(m.Source) {
		return FromPolicy
	}
	return m.Origin
}

// Collateral returns the number of mitigated addresses that were not reported as targets, and their
// share of all mitigated addresses. Such addresses arise when many targets are aggregated into one
// prefix.
func (m *Mitigation) Collateral() (addresses, share float64) {
	if len(m.Reported) == 0 {
		return 0, 0
	}
	all := AddressCount(m.Cut.Pieces)
	addresses = all - AddressCount(space.Intersect(space.Fewest(m.Cut.Pieces), m.Reported))
	return addresses, addresses / max(all, 1)
}

// MatchAll returns a list with one match that covers all packets of family f. It is used for
// actions that depend only on the destination.
func MatchAll(f flowspec.Family) []flowspec.Match { return []flowspec.Match{{Family: f}} }

// EndedByPerson reports whether m was withdrawn or rejected.
func (m *Mitigation) EndedByPerson() bool { return m.End == EndWithdrawn || m.End == EndRejected }

// NearMiss describes a policy that would have handled a signal except for one condition.
type NearMiss struct {
	Policy string
	Why    string // the unmet condition, with its values
}

// AddressCount returns the number of distinct addresses in prefixes.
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

// maxDoublings limits how often the hold-down time of a mitigation (QuietTime) or of a scrubber is
// doubled. Each grows to at most eight times its base value.
const maxDoublings = 3

// QuietTime returns the hold-down time of m: how long it stays announced after its attack has
// ended. The policy's value doubles each time the attack resumes, to at most eight times the
// original value.
func (m *Mitigation) QuietTime() time.Duration { return m.Quiet << min(m.Pulses, maxDoublings) }

// Due returns the earliest time at which a timer of m fires. The timers are its expiry, the end of
// its hold-down time, the start or end of an upstream probe (see Hold), an approval or canary
// deadline, and a scheduled narrowing.
func (m *Mitigation) Due() time.Time {
	due := m.Expires
	if m.Phase == Ending && m.EndsAt.Before(due) {
		due = m.EndsAt
	}
	if (m.Held() || m.Idle()) && m.Hold.Until.Before(due) {
		due = m.Hold.Until
	}
	if m.Awaits.Kind != "" && m.Awaits.Until.Before(due) {
		due = m.Awaits.Until
	}
	if m.NarrowingDue(due) {
		due = m.NarrowAt
	}
	if m.CanaryUndecided(due) {
		due = m.Canary.Until
	}
	return due
}

// NarrowingDue reports whether m is due to be narrowed to its remaining attacks at the given time.
func (m *Mitigation) NarrowingDue(at time.Time) bool {
	return m.Phase == Active && !m.NarrowAt.IsZero() && !m.NarrowAt.After(at)
}

// Family returns the address family of the rules of m. Without rules, it uses the first target, and
// defaults to IPv4.
func (m *Mitigation) Family() flowspec.Family {
	if len(m.Rules) > 0 {
		return m.Rules[0].Match.Family
	}
	return cmp.Or(space.FamilyOfFirst(m.Targets), flowspec.IPv4)
}

// Audience is a comparable key for the recipients of a mitigation's routes. Mitigations with equal
// Audiences have the same Receivers in every State.
type Audience struct {
	kind           wanted.Kind
	family         flowspec.Family
	groups, canary string
}

// Audience returns the key that identifies the recipients of the routes of m.
func (m *Mitigation) Audience() Audience {
	return Audience{m.Action.RouteKind(), m.Family(), strings.Join(m.Reach(), " "), m.Canary.Router}
}
