package inventory

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// Aggregate says when many targets in one prefix are answered by the prefix. A zero Aggregate says nothing: then the
// defaults hold, for vector carpet_bombing, and for others only where rules run out.
type Aggregate struct {
	MinTargets int // in a prefix
	// MinShare is how much of the prefix the targets are, in percent: of its addresses, in IPv6 of its /64s.
	MinShare               float64
	WidestIPv4, WidestIPv6 uint8 // shortest permitted length of the prefix
}

// DefaultAggregate returns what holds where a policy is silent.
func DefaultAggregate() Aggregate {
	return Aggregate{MinTargets: 8, MinShare: 25, WidestIPv4: 22, WidestIPv6: 48}
}

// Aggregates returns when the policy aggregates targets of a vector; false if only where rules run out.
func (d *Policy) Aggregates(v attack.Vector) (Aggregate, bool) {
	if d.Aggregate != (Aggregate{}) {
		return d.Aggregate, true
	}
	return DefaultAggregate(), v == attack.VectorCarpetBombing
}

// AsksAtStart reports whether each start by the policy awaits a second person.
func (d *Policy) AsksAtStart() bool { return d.Mode == ModeApprove || d.steps()[0].Mode == ModeApprove }

// LimitsCollateral reports whether a start awaits a second person if the rules take too much wanted traffic. They take some if a step does
// that no second person approves.
func (d *Policy) LimitsCollateral() bool {
	return d.MaxCollateral > 0 && !d.AsksAtStart() && slices.ContainsFunc(d.steps(), func(s Step) bool {
		return s.Mode != ModeApprove && s.Action.Holds() > attack.HoldNothing
	})
}

// AsksSomewhere reports whether any step of the policy asks for approval.
func (d *Policy) AsksSomewhere() bool {
	if d.Mode == ModeObserve {
		return false
	}
	return d.AsksAtStart() || d.LimitsCollateral() || slices.ContainsFunc(d.steps(), func(s Step) bool { return s.Mode == ModeApprove })
}

// SelectedVectors returns the vectors that the policy takes.
func (d *Policy) SelectedVectors() []attack.Vector {
	if len(d.Vectors) > 0 {
		return d.Vectors
	}
	return attack.AllVectors()
}

// OpenTo reports whether p may take a signal that d takes too, and does by itself what d asks for.
func (d *Policy) OpenTo(p *Policy) bool {
	return meet(p.Sources, d.Sources) && meet(p.Customers, d.Customers) && len(d.LoosenedBy(p)) > 0
}

// Guards returns, for each vector, the place of the first policy of all that takes each signal that d takes: none behind it is asked.
func (d *Policy) Guards(all []*Policy) func(attack.Vector) int {
	var places []int
	for i, p := range all {
		if p.SelectsAll(d) {
			places = append(places, i)
		}
	}
	return func(v attack.Vector) int {
		for _, i := range places {
			if Selects(all[i].Vectors, v) {
				return i
			}
		}
		return len(all)
	}
}

// meet reports whether two selectors may take the same.
func meet[T comparable](a, b []T) bool {
	return len(a) == 0 || len(b) == 0 || slices.ContainsFunc(a, func(v T) bool { return slices.Contains(b, v) })
}

// within reports whether a selector takes nothing that outer does not.
func within[T comparable](inner, outer []T) bool {
	return len(outer) == 0 || len(inner) > 0 && !slices.ContainsFunc(inner, func(v T) bool { return !slices.Contains(outer, v) })
}

// SelectsAll reports whether d takes each signal that other takes, vectors aside.
func (d *Policy) SelectsAll(other *Policy) bool {
	selectorsCover := within(other.Customers, d.Customers) && within(other.Sources, d.Sources) && within(other.Tags, d.Tags)
	thresholdsCover := d.MinRate <= other.MinRate && d.MinPackets <= other.MinPackets && d.MinConfidence <= other.MinConfidence
	conditionCovers := d.When == "" || d.When == other.When
	requirementCovers := d.Require == "" || d.Require == other.Require
	return selectorsCover && thresholdsCover && conditionCovers && requirementCovers
}

// Mode says what becomes of a signal that a policy takes.
type Mode string

// The modes of a policy.
const (
	ModeAuto    Mode = ""        // it is mitigated
	ModeObserve Mode = "observe" // it is noted what would have been done, and nothing is done
	ModeApprove Mode = "approve" // it is mitigated when a second person approves it
)

// Requirement is the evidence that a policy needs that a signal's match spares legitimate traffic.
type Requirement string

// The requirements of a policy.
const (
	RequireCleanSignature Requirement = "clean_signature" // the detector measured it
	RequireDistinctHints  Requirement = "distinct_hints"  // the match is unlike common services
	RequireProposal       Requirement = "proposal"        // the detector proposes rules and an action that deliver more than none
)

// Hint is a part of a signal that narrows what a mitigation matches.
type Hint string

// The hints that a policy may use. Source prefixes are spoofed in most floods: a policy that uses them matches less than
// the attack as soon as the attacker moves on.
const (
	HintProtocols        Hint = "protocols"
	HintSourcePorts      Hint = "source_ports"
	HintDestinationPorts Hint = "destination_ports"
	HintLengths          Hint = "lengths"
	HintSources          Hint = "sources"
	HintNone             Hint = "none" // by itself: only what the vector says
)

// hints returns the known hints, in a fixed order.
func hints() []Hint {
	return []Hint{HintProtocols, HintSourcePorts, HintDestinationPorts, HintLengths, HintSources, HintNone}
}

// SelectsTags reports whether the customer has one of the policy's tags; a policy without tags takes all.
func (d *Policy) SelectsTags(c *Customer) bool {
	return len(d.Tags) == 0 || slices.ContainsFunc(d.Tags, func(t string) bool { return slices.Contains(c.Tags, t) })
}

// Selects reports whether a selector takes v; an empty one takes all.
func Selects[T comparable](selector []T, v T) bool {
	return len(selector) == 0 || slices.Contains(selector, v)
}

// Narrowed returns the signal with those hints only that the policy uses.
func (d *Policy) Narrowed(sig *attack.Signal) *attack.Signal {
	if len(d.MatchOn) == 0 {
		return sig
	}
	cp := *sig
	if !slices.Contains(d.MatchOn, HintProtocols) {
		cp.Protocols = nil
	}
	if !slices.Contains(d.MatchOn, HintSourcePorts) {
		cp.SourcePorts = nil
	}
	if !slices.Contains(d.MatchOn, HintDestinationPorts) {
		cp.DestinationPorts = nil
	}
	if !slices.Contains(d.MatchOn, HintLengths) {
		cp.PacketLengths = nil
	}
	if !slices.Contains(d.MatchOn, HintSources) {
		cp.SourcePrefixes = nil
	}
	// Port 0 stands for fragments, whichever of the two hints lists it.
	if cp.SourcePorts == nil && len(cp.DestinationPorts) > 0 && attack.HasPortZero(sig.SourcePorts) {
		cp.DestinationPorts = append(slices.Clip(cp.DestinationPorts), flowspec.One(0))
	}
	if cp.DestinationPorts == nil && len(cp.SourcePorts) > 0 && attack.HasPortZero(sig.DestinationPorts) {
		cp.SourcePorts = append(slices.Clip(cp.SourcePorts), flowspec.One(0))
	}
	return &cp
}

// TooMany refuses a signal for which the policy would need more matches, or more active mitigations, than it may have.
func (d *Policy) TooMany(matches int) reason.Reason {
	if d.MaxMatches > 0 && matches > d.MaxMatches {
		return reason.TooManyVariants.Textf("policy %s would need %d matches for each destination, its max_matches is %d: "+
			"use fewer hints of the signal (match_on), or raise it", d.Name, matches, d.MaxMatches)
	}
	return reason.Reason{}
}

// validateChoice checks what a policy says of the signals that it takes.
func (d *Policy) validateChoice(c *checker) {
	names(c, "tags", d.Tags)
	c.atLeast("min_rate", float64(d.MinRate), "write it with its unit, such as 500Mbps")
	c.atLeast("min_packets", float64(d.MinPackets), "write it with its unit, such as 100kpps")
	if v := d.MinConfidence; !(v >= 0 && v <= 1) {
		c.add("min_confidence", fmt.Sprintf("%v is not from 0 to 1", v), "write a number such as 0.8")
	}
	if d.Mode != ModeAuto && d.Mode != ModeObserve && d.Mode != ModeApprove {
		c.add("mode", fmt.Sprintf("%q is not a mode", Clip(string(d.Mode))), "write auto, observe or approve")
	}
	if d.When != "" {
		if _, err := CompileCondition(d.When); err != nil {
			c.add("when", fmt.Sprintf("the condition cannot be used: %v", err), "tidegate policy variables lists what a condition may speak of")
		}
	}
	d.validateHints(c)
	d.validatePrecision(c)
	if d.Require == RequireProposal {
		c.between("max_matches", d.MaxMatches, 0, attack.MaxProposed)
	} else {
		c.between("max_matches", d.MaxMatches, 0, attack.MaxVariants)
	}
	c.between("max_mitigations", d.MaxMitigations, 0, maxCount)
	c.between("max_per_hour", d.MaxPerHour, 0, maxCount)
	c.aggregate(d.Aggregate)
	if v := d.MaxCollateral; !(v >= 0 && v <= 100) { // NaN is refused too
		c.add("max_collateral", fmt.Sprintf("%v is no percentage", v), "write one such as 1%, or leave it out")
	}
	c.between("quorum", d.Quorum, 0, MaxQuorum)
	if n := len(d.Sources); n > 0 && d.Quorum > n {
		c.add("quorum", fmt.Sprintf("%d detectors are asked for, and it listens to %d", d.Quorum, n), "name more sources, or a smaller number")
	}
}

func (d *Policy) validatePrecision(c *checker) {
	switch {
	case d.Require == "":
	case d.Require != RequireCleanSignature && d.Require != RequireDistinctHints && d.Require != RequireProposal:
		c.add("require", fmt.Sprintf("%q is not a requirement", Clip(string(d.Require))), "write clean_signature, distinct_hints or proposal")
	case len(d.MatchOn) > 0:
		c.add("match_on", "it would widen the match that require has checked", "remove one of the two")
	}
	if v := d.TrustHints; !(v >= 0 && v <= 1) {
		c.add("trust_hints", fmt.Sprintf("%v is not from 0 to 1", v), "write a confidence such as 0.8")
	}
	if v := d.CapacityShare; !(v >= 0 && v <= 100) {
		c.add("capacity_share", fmt.Sprintf("%v is not a percentage", v), "write one such as 5%")
	}
}

// TakesDoubtful reports whether the policy opts in to doubtful signals, which it does by naming them in its condition.
func (d *Policy) TakesDoubtful() bool { return strings.Contains(d.When, "signal.doubtful") }

// Scales reports whether the policy's first step is a rate limit that follows capacity and baseline.
func (d *Policy) Scales() bool {
	return d.CapacityShare > 0 && d.First().Action.Kind == attack.RateLimit
}

// Diverts reports whether the policy reaches a scrubber or a blackhole without discarding first.
func (d *Policy) Diverts() bool {
	for _, step := range d.steps() {
		if step.Action.Diverts() || step.Action.Kind == attack.Discard && !d.Scales() {
			return step.Action.Diverts()
		}
	}
	return false
}

func (d *Policy) validateHints(c *checker) {
	seen := make(map[Hint]bool)
	for i, h := range d.MatchOn {
		switch {
		case !slices.Contains(hints(), h):
			c.add(item("match_on", i), fmt.Sprintf("%q is not a hint", Clip(string(h))),
				"write "+reason.List(hints(), func(h Hint) string { return string(h) }))
		case seen[h]:
			c.add(item("match_on", i), fmt.Sprintf("%q is listed twice", h), "remove one of the two")
		case h == HintNone && len(d.MatchOn) > 1:
			c.add(item("match_on", i), "none stands beside other hints", "write it alone, or leave it out")
		}
		seen[h] = true
	}
}

// maxThreshold is more than any network carries, in bytes or packets per second.
const maxThreshold = 1e15

const (
	// MaxQuorum bounds how many detectors a policy may ask for.
	MaxQuorum = 16
)

// HalfFull is how much of a budget may be in use before targets are joined that are less dense than usual.
const HalfFull = 0.5

// Under is how targets are aggregated when so much of the room is in use: beyond half of it the less dense they need be, the
// fuller it is. The square joins them early enough that a prefix without any neighbours finds room.
func (a Aggregate) Under(fullness float64) Aggregate {
	if fullness > HalfFull {
		left := (1 - fullness) / (1 - HalfFull)
		a.MinShare *= left * left
	}
	return a
}

// WidestAggregate is how the policy aggregates where an attack would be refused otherwise: if it does not say how wide a prefix may
// be, only the safeguards do.
func (d *Policy) WidestAggregate() Aggregate {
	if d.Aggregate != (Aggregate{}) {
		return d.Aggregate
	}
	how := DefaultAggregate()
	how.WidestIPv4, how.WidestIPv6 = 0, 0
	return how
}

// LifetimeUnder is how long a mitigation of the policy lives under the safeguards.
func (d *Policy) LifetimeUnder(sg *Safeguards) time.Duration {
	return min(cmp.Or(d.Lifetime, sg.DefaultLifetime), sg.MaxLifetime)
}

// Step is one step of a policy's ladder: what is done when the attack has lasted for so long.
type Step struct {
	Action attack.Action
	// After is counted from the first step, whose own is 0.
	After time.Duration
	// MinConfidence is what the last signal must state at least for the step to be taken; 0: any signal will do.
	MinConfidence float64
	// Mode is ModeApprove if a second person must approve the step, or of the first one the start; else ModeAuto.
	Mode Mode
}

// MaxSteps bounds the steps of a ladder.
const MaxSteps = 8

// steps returns the steps of the policy: an action alone is a ladder of one step.
func (d *Policy) steps() []Step {
	if len(d.Ladder) > 0 {
		return d.Ladder
	}
	return []Step{d.First()}
}

// First is the first of the steps. A policy that takes its action from a proposal counts as the most that it may do, a discard.
func (d *Policy) First() Step {
	if len(d.Ladder) > 0 {
		return d.Ladder[0]
	}
	if d.Require == RequireProposal {
		return Step{Action: attack.Action{Kind: attack.Discard}}
	}
	return Step{Action: d.Action}
}

// LoosenedBy says what the policy asks a second person for, and next, of the same name, does by itself.
func (d *Policy) LoosenedBy(next *Policy) []string {
	if next.Mode == ModeObserve { // it does nothing
		return nil
	}
	var why []string
	if d.AsksAtStart() && !next.AsksAtStart() {
		why = append(why, fmt.Sprintf("policy %s would start without approval", d.Name))
	}
	gated := false // what comes after a step that asks is reached by a second person only
	for i, step := range next.steps() {
		gated = gated || i > 0 && step.Mode == ModeApprove
		approvedAtStart := i == 0 && next.AsksAtStart()
		if !approvedAtStart && !gated && d.asksFor(step.Action) {
			why = append(why, fmt.Sprintf("policy %s would take step %d (%s) without approval", d.Name, i+1, step.Action))
		}
	}
	collateralRaised := next.MaxCollateral == 0 || next.MaxCollateral > d.MaxCollateral
	if d.LimitsCollateral() && !next.AsksAtStart() && collateralRaised {
		why = append(why, fmt.Sprintf("policy %s would match more legitimate traffic without approval (max_collateral)", d.Name))
	}
	if d.Relax == RelaxApprove && next.Relax == RelaxAuto {
		why = append(why, fmt.Sprintf("policy %s would relax without approval", d.Name))
	}
	return why
}

// asksFor reports whether a later step of the policy awaits a second person for as much as a, or for less.
func (d *Policy) asksFor(a attack.Action) bool {
	for i, step := range d.steps() {
		if i > 0 && step.Mode == ModeApprove && !step.Action.MoreSevere(a) {
			return true
		}
	}
	return false
}

// Relax says whether a mitigation whose attack is over goes down its ladder step by step.
type Relax string

// The ways to end a mitigation that is beyond its first step.
const (
	RelaxNever Relax = ""     // it ends from the step that it is at
	RelaxAuto  Relax = "auto" // it goes one step down for another quiet time, to see whether it is over
	// RelaxApprove is RelaxAuto if a second person approves it within the quiet time, else RelaxNever.
	RelaxApprove Relax = "approve"
)
