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

// Aggregate specifies when many targets within one prefix are mitigated as that whole prefix. If a
// policy's Aggregate is zero, DefaultAggregate applies: always for the vector carpet_bombing, and
// for other vectors only when rule capacity runs low.
type Aggregate struct {
	MinTargets int // minimum targets within the prefix
	// MinShare is the minimum percentage of the prefix that the targets must cover. It counts
	// addresses for IPv4 and /64s for IPv6.
	MinShare               float64
	WidestIPv4, WidestIPv6 uint8 // minimum length of the covering prefix
}

// DefaultAggregate returns the aggregation settings for a policy that specifies none.
func DefaultAggregate() Aggregate {
	return Aggregate{MinTargets: 8, MinShare: 25, WidestIPv4: 22, WidestIPv6: 48}
}

// Aggregates returns the policy's aggregation settings for vector v. The boolean is true if they
// always apply, and false if they apply only when rule capacity runs low.
func (d *Policy) Aggregates(v attack.Vector) (Aggregate, bool) {
	if d.Aggregate != (Aggregate{}) {
		return d.Aggregate, true
	}
	return DefaultAggregate(), v == attack.VectorCarpetBombing
}

// AsksAtStart reports whether every mitigation that the policy starts needs approval.
func (d *Policy) AsksAtStart() bool { return d.Mode == ModeApprove || d.steps()[0].Mode == ModeApprove }

// LimitsCollateral reports whether MaxCollateral can cause the start of a mitigation to wait for
// approval. This is the case if MaxCollateral is set, the start does not need approval anyway, and
// some step drops or diverts traffic without approval.
func (d *Policy) LimitsCollateral() bool {
	return d.MaxCollateral > 0 && !d.AsksAtStart() && slices.ContainsFunc(d.steps(), func(s Step) bool {
		return s.Mode != ModeApprove && s.Action.Holds() > attack.HoldNothing
	})
}

// AsksSomewhere reports whether the start or any escalation step of the policy may need approval.
func (d *Policy) AsksSomewhere() bool {
	if d.Mode == ModeObserve {
		return false
	}
	return d.AsksAtStart() || d.LimitsCollateral() || slices.ContainsFunc(d.steps(), func(s Step) bool { return s.Mode == ModeApprove })
}

// SelectedVectors returns the vectors that the policy matches, which are all vectors if it lists
// none.
func (d *Policy) SelectedVectors() []attack.Vector {
	if len(d.Vectors) > 0 {
		return d.Vectors
	}
	return attack.AllVectors()
}

// OpenTo reports whether the policy p could bypass an approval that the policy d requires. That is
// the case if their source and customer selectors overlap, and p acts automatically where d needs
// approval.
func (d *Policy) OpenTo(p *Policy) bool {
	return selectorsOverlap(p.Sources, d.Sources) && selectorsOverlap(p.Customers, d.Customers) && len(d.LoosenedBy(p)) > 0
}

// Guards returns a function that finds, for one vector, the policy after which no policy can
// receive the signals that d matches. The argument lists the policies in evaluation order. The
// function returns the index of the first policy that matches every signal of that vector that d
// matches, or the length of the list if there is none.
func (d *Policy) Guards(all []*Policy) func(attack.Vector) int {
	var indexes []int
	for i, p := range all {
		if p.SelectsAll(d) {
			indexes = append(indexes, i)
		}
	}
	return func(v attack.Vector) int {
		for _, i := range indexes {
			if Selects(all[i].Vectors, v) {
				return i
			}
		}
		return len(all)
	}
}

// selectorsOverlap reports whether some value matches both selectors. An empty selector matches
// every value.
func selectorsOverlap[T comparable](a, b []T) bool {
	return len(a) == 0 || len(b) == 0 || slices.ContainsFunc(a, func(v T) bool { return slices.Contains(b, v) })
}

// isSelectorSubset reports whether outer matches every value that inner matches. An empty selector
// matches every value.
func isSelectorSubset[T comparable](inner, outer []T) bool {
	return len(outer) == 0 || len(inner) > 0 && !slices.ContainsFunc(inner, func(v T) bool { return !slices.Contains(outer, v) })
}

// SelectsAll reports whether d is certain to match every signal that the other policy matches,
// ignoring the vectors of both.
func (d *Policy) SelectsAll(other *Policy) bool {
	selectorsCover := isSelectorSubset(other.Customers, d.Customers) && isSelectorSubset(other.Sources, d.Sources) && isSelectorSubset(other.Tags, d.Tags)
	thresholdsCover := d.MinRate <= other.MinRate && d.MinPackets <= other.MinPackets && d.MinConfidence <= other.MinConfidence
	conditionCovers := d.When == "" || d.When == other.When
	requirementCovers := d.Require == "" || d.Require == other.Require
	return selectorsCover && thresholdsCover && conditionCovers && requirementCovers
}

// Mode specifies whether a policy mitigates a matching signal automatically, after approval, or not
// at all.
type Mode string

// The modes of a policy.
const (
	ModeAuto    Mode = ""        // mitigate automatically
	ModeObserve Mode = "observe" // only record the intended action
	ModeApprove Mode = "approve" // mitigate after approval
)

// Requirement is the evidence that a policy demands to show that a signal's match leaves legitimate
// traffic alone.
type Requirement string

// The requirements of a policy.
const (
	// RequireCleanSignature demands that the detector has measured that the match leaves legitimate
	// traffic alone.
	RequireCleanSignature Requirement = "clean_signature"
	// RequireDistinctHints demands a match that does not resemble the traffic of common services.
	RequireDistinctHints Requirement = "distinct_hints"
	// RequireProposal demands that the detector proposes rules and an action that deliver more
	// legitimate traffic than no mitigation would.
	RequireProposal Requirement = "proposal"
)

// Hint identifies a field of a signal that can narrow the rules of a mitigation.
type Hint string

// The hints that a policy may use. Source addresses are spoofed in most floods, so rules that use
// HintSources miss part of the attack as soon as the attacker changes them.
const (
	HintProtocols        Hint = "protocols"
	HintSourcePorts      Hint = "source_ports"
	HintDestinationPorts Hint = "destination_ports"
	HintLengths          Hint = "lengths"
	HintSources          Hint = "sources"
	// HintNone makes the rules depend on the vector alone. It cannot be combined with other hints.
	HintNone Hint = "none"
)

// knownHints returns all Hint values in a fixed order.
func knownHints() []Hint {
	return []Hint{HintProtocols, HintSourcePorts, HintDestinationPorts, HintLengths, HintSources, HintNone}
}

// SelectsTags reports whether the customer has one of the policy's tags. A policy without tags
// matches every customer.
func (d *Policy) SelectsTags(c *Customer) bool {
	return len(d.Tags) == 0 || slices.ContainsFunc(d.Tags, func(t string) bool { return slices.Contains(c.Tags, t) })
}

// Selects reports whether selector contains v or is empty. An empty selector matches every value.
func Selects[T comparable](selector []T, v T) bool {
	return len(selector) == 0 || slices.Contains(selector, v)
}

// Narrowed returns a copy of sig without the hints that MatchOn omits. It returns sig itself if
// MatchOn is empty.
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
	// Port 0 in either port list indicates fragments, so preserve it when that list is dropped.
	if cp.SourcePorts == nil && len(cp.DestinationPorts) > 0 && attack.HasPortZero(sig.SourcePorts) {
		cp.DestinationPorts = append(slices.Clip(cp.DestinationPorts), flowspec.One(0))
	}
	if cp.DestinationPorts == nil && len(cp.SourcePorts) > 0 && attack.HasPortZero(sig.DestinationPorts) {
		cp.SourcePorts = append(slices.Clip(cp.SourcePorts), flowspec.One(0))
	}
	return &cp
}

// TooMany returns a refusal if the given number of matches per destination exceeds the policy's
// MaxMatches. Otherwise it returns the zero Reason.
func (d *Policy) TooMany(matches int) reason.Reason {
	if d.MaxMatches > 0 && matches > d.MaxMatches {
		return reason.TooManyVariants.Textf("policy %s would need %d matches for each destination, its max_matches is %d: "+
			"use fewer hints of the signal (match_on), or raise it", d.Name, matches, d.MaxMatches)
	}
	return reason.Reason{}
}

// validateSignalHandling checks the policy's tags, thresholds, mode, condition, hints, limits,
// aggregation and quorum.
func (d *Policy) validateSignalHandling(c *documentValidator) {
	validateNames(c, "tags", d.Tags)
	c.validateThreshold("min_rate", float64(d.MinRate), "write a rate with its unit, such as 500Mbps")
	c.validateThreshold("min_packets", float64(d.MinPackets), "write a rate with its unit, such as 100kpps")
	if v := d.MinConfidence; !(v >= 0 && v <= 1) {
		c.addViolation("min_confidence", fmt.Sprintf("%v is not between 0 and 1", v), "write a number such as 0.8")
	}
	if d.Mode != ModeAuto && d.Mode != ModeObserve && d.Mode != ModeApprove {
		c.addViolation("mode", fmt.Sprintf("%q is not a valid mode", Clip(string(d.Mode))), "set mode to auto, observe or approve")
	}
	if d.When != "" {
		if _, err := CompileCondition(d.When); err != nil {
			c.addViolation("when", fmt.Sprintf("the condition cannot be used: %v", err),
				"tidegate policy variables lists the variables that a condition can use")
		}
	}
	d.validateHints(c)
	d.validateRequireTrustAndCapacity(c)
	if d.Require == RequireProposal {
		c.validateRange("max_matches", d.MaxMatches, 0, attack.MaxProposed)
	} else {
		c.validateRange("max_matches", d.MaxMatches, 0, attack.MaxVariants)
	}
	c.validateRange("max_mitigations", d.MaxMitigations, 0, maxCount)
	c.validateRange("max_per_hour", d.MaxPerHour, 0, maxCount)
	c.validateAggregate(d.Aggregate)
	if v := d.MaxCollateral; !(v >= 0 && v <= 100) { // The negated comparison also rejects NaN.
		c.addViolation("max_collateral", fmt.Sprintf("%v is not a valid percentage", v), "write a percentage such as 1%, or omit max_collateral")
	}
	c.validateRange("quorum", d.Quorum, 0, MaxQuorum)
	if n := len(d.Sources); n > 0 && d.Quorum > n {
		c.addViolation("quorum", fmt.Sprintf("%d detectors are required, but sources lists only %d", d.Quorum, n),
			"add more sources, or lower the quorum")
	}
}

// validateRequireTrustAndCapacity checks the policy's Require, TrustHints and CapacityShare fields.
func (d *Policy) validateRequireTrustAndCapacity(c *documentValidator) {
	switch {
	case d.Require == "":
	case d.Require != RequireCleanSignature && d.Require != RequireDistinctHints && d.Require != RequireProposal:
		c.addViolation("require", fmt.Sprintf("%q is not a valid requirement", Clip(string(d.Require))),
			"set require to clean_signature, distinct_hints or proposal")
	case len(d.MatchOn) > 0:
		c.addViolation("match_on", "match_on cannot be combined with require, because it would widen the checked match", "remove match_on or require")
	}
	if v := d.TrustHints; !(v >= 0 && v <= 1) {
		c.addViolation("trust_hints", fmt.Sprintf("%v is not between 0 and 1", v), "write a confidence such as 0.8")
	}
	if v := d.CapacityShare; !(v >= 0 && v <= 100) {
		c.addViolation("capacity_share", fmt.Sprintf("%v is not a percentage", v), "write a percentage such as 5%")
	}
}

// TakesDoubtful reports whether the policy accepts signals for traffic that may be legitimate. A
// policy opts in by mentioning signal.doubtful in its condition.
func (d *Policy) TakesDoubtful() bool { return strings.Contains(d.When, "signal.doubtful") }

// Scales reports whether the policy's first step is a rate limit that is derived from the
// customer's capacity and baseline traffic.
func (d *Policy) Scales() bool {
	return d.CapacityShare > 0 && d.First().Action.Kind == attack.RateLimit
}

// Diverts reports whether the policy's escalation steps reach a redirect, a scrubber or a blackhole
// without an earlier discard step. A discard step is ignored if the policy starts with a rate limit
// derived from the customer's capacity (see Scales).
func (d *Policy) Diverts() bool {
	for _, step := range d.steps() {
		if step.Action.Diverts() || step.Action.Kind == attack.Discard && !d.Scales() {
			return step.Action.Diverts()
		}
	}
	return false
}

func (d *Policy) validateHints(c *documentValidator) {
	seen := make(map[Hint]bool)
	for i, h := range d.MatchOn {
		switch {
		case !slices.Contains(knownHints(), h):
			c.addViolation(indexedField("match_on", i), fmt.Sprintf("%q is not a valid hint", Clip(string(h))),
				"write "+reason.List(knownHints(), func(h Hint) string { return string(h) }))
		case seen[h]:
			c.addViolation(indexedField("match_on", i), fmt.Sprintf("%q is listed twice", h), "remove the duplicate")
		case h == HintNone && len(d.MatchOn) > 1:
			c.addViolation(indexedField("match_on", i), "the value none cannot be combined with other hints", "list either none or other hints")
		}
		seen[h] = true
	}
}

// maxThreshold is the upper bound for configured rates, in bytes or packets per second. It exceeds
// the capacity of any network.
const maxThreshold = 1e15

const (
	// MaxQuorum is the maximum value of Policy.Quorum.
	MaxQuorum = 16
)

// HalfFull is the used fraction of a budget above which targets are aggregated more readily, by
// lowering Aggregate.MinShare. See Aggregate.Under.
const HalfFull = 0.5

// Under returns the aggregation settings to use when the given fraction of a budget is in use.
// Above HalfFull, MinShare falls quadratically and reaches zero when the budget is full. The
// quadratic curve aggregates early enough to leave capacity for an isolated target.
func (a Aggregate) Under(fullness float64) Aggregate {
	if fullness > HalfFull {
		left := (1 - fullness) / (1 - HalfFull)
		a.MinShare *= left * left
	}
	return a
}

// WidestAggregate returns the aggregation settings to use as a last resort, before an attack is
// refused for lack of capacity. If the policy has no settings of its own, only the safeguards limit
// the prefix length.
func (d *Policy) WidestAggregate() Aggregate {
	if d.Aggregate != (Aggregate{}) {
		return d.Aggregate
	}
	aggregate := DefaultAggregate()
	aggregate.WidestIPv4, aggregate.WidestIPv6 = 0, 0
	return aggregate
}

// LifetimeUnder returns the lifetime of the policy's mitigations, after applying the default and
// the maximum of the safeguards sg.
func (d *Policy) LifetimeUnder(sg *Safeguards) time.Duration {
	return min(cmp.Or(d.Lifetime, sg.DefaultLifetime), sg.MaxLifetime)
}

// Step is one escalation step of a policy. Its action applies once the attack has lasted long
// enough.
type Step struct {
	Action attack.Action
	// The field After is the delay between the first step and this one. It is 0 for the first step.
	After time.Duration
	// MinConfidence is the confidence that the latest signal must report for this step to apply.
	// Zero accepts any signal.
	MinConfidence float64
	// Mode is ModeApprove if the step needs approval, and otherwise ModeAuto. For the first step,
	// the approval applies to the start of the mitigation.
	Mode Mode
}

// MaxSteps is the maximum number of escalation steps in a policy.
const MaxSteps = 8

// steps returns the policy's escalation steps. A policy without a ladder has a single step.
func (d *Policy) steps() []Step {
	if len(d.Ladder) > 0 {
		return d.Ladder
	}
	return []Step{d.First()}
}

// First returns the policy's first escalation step. For a policy that uses the action proposed by
// the detector, it returns a discard, which is the most severe action that such a policy can apply.
func (d *Policy) First() Step {
	if len(d.Ladder) > 0 {
		return d.Ladder[0]
	}
	if d.Require == RequireProposal {
		return Step{Action: attack.Action{Kind: attack.Discard}}
	}
	return Step{Action: d.Action}
}

// LoosenedBy compares d with the policy next that replaces it. It returns a description of each
// action that needs approval under d but would become automatic.
func (d *Policy) LoosenedBy(next *Policy) []string {
	if next.Mode == ModeObserve { // An observing policy never acts.
		return nil
	}
	var loosened []string
	if d.AsksAtStart() && !next.AsksAtStart() {
		loosened = append(loosened, fmt.Sprintf("policy %s would start without approval", d.Name))
	}
	// Steps from the first one that needs approval onward cannot be reached automatically.
	gated := false
	for i, step := range next.steps() {
		gated = gated || i > 0 && step.Mode == ModeApprove
		approvedAtStart := i == 0 && next.AsksAtStart()
		if !approvedAtStart && !gated && d.requiresApprovalFor(step.Action) {
			loosened = append(loosened, fmt.Sprintf("policy %s would take step %d (%s) without approval", d.Name, i+1, step.Action))
		}
	}
	collateralRaised := next.MaxCollateral == 0 || next.MaxCollateral > d.MaxCollateral
	if d.LimitsCollateral() && !next.AsksAtStart() && collateralRaised {
		loosened = append(loosened, fmt.Sprintf("policy %s would match more legitimate traffic without approval (max_collateral)", d.Name))
	}
	if d.Relax == RelaxApprove && next.Relax == RelaxAuto {
		loosened = append(loosened, fmt.Sprintf("policy %s would de-escalate (relax) without approval", d.Name))
	}
	return loosened
}

// requiresApprovalFor reports whether the policy requires approval to escalate to the given action.
// This is the case if a step after the first needs approval and is no more severe than that action.
func (d *Policy) requiresApprovalFor(a attack.Action) bool {
	for i, step := range d.steps() {
		if i > 0 && step.Mode == ModeApprove && !step.Action.MoreSevere(a) {
			return true
		}
	}
	return false
}

// Relax specifies whether a mitigation de-escalates step by step after its attack has ended.
type Relax string

// The values of Relax. They affect only a mitigation that has escalated beyond its first step.
const (
	// RelaxNever ends the mitigation at its current step.
	RelaxNever Relax = ""
	// RelaxAuto moves the mitigation down one step for another hold-down time, to test whether the
	// attack has ended.
	RelaxAuto Relax = "auto"
	// RelaxApprove acts like RelaxAuto if the de-escalation is approved within the hold-down time,
	// and otherwise like RelaxNever.
	RelaxApprove Relax = "approve"
)
