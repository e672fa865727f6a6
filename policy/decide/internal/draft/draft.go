// Package draft turns targets, matches and an action into rules. It excludes protected prefixes
// from the targets, which leaves the destinations (record.Cut.Pieces), and combines each
// destination with each match. The rules must suit the routers and fit the budgets before a Draft
// becomes a mitigation.
package draft

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// Draft describes a proposed mitigation while it is built from a signal, a manual request or an
// existing mitigation, and checked against the routers and budgets.
type Draft struct {
	ObserveOnly    bool                      // the policy is in observe mode
	Signal         *selection.ReportedAttack // nil unless built from a signal
	needsApproval  bool                      // the policy requires approval
	SelectedPolicy *inventory.Policy
	Origin         record.Origin
	PolicyName     string
	Source         string // detector name or customer source
	// MaxPerHour limits the mitigations that the policy may start per hour. Zero means no limit.
	MaxPerHour int
	Vector     attack.Vector
	Customer   *inventory.Customer
	Targets    []netip.Prefix // sorted and non-overlapping
	Variants   []flowspec.Match
	Action     attack.Action
	// Ladder holds the escalation steps. It is nil if there is only one step.
	Ladder   []inventory.Step
	Groups   []string
	Lifetime time.Duration
	// InheritsLifetime is true if lifetime is the remaining lifetime of the replaced mitigation.
	InheritsLifetime bool
	Notes            []string
	Cut              record.Cut
	Reason           reason.Reason
	// ReplacedRules holds the announced rules that the draft's rules replace, which frees capacity.
	ReplacedRules []flowspec.Rule
	// IsNarrowing is true if the draft replaces its own mitigation with one for fewer addresses.
	IsNarrowing bool
	// Services holds the customer's declared services that the rules exempt.
	Services []attack.Service
	// exemptsServices is true if the exemptions remove traffic that would otherwise be matched.
	exemptsServices bool
	// renumbered holds the addresses that are excluded because the customer moved its traffic there
	// from its link addresses.
	renumbered []netip.Prefix
	// Excepted holds the prefixes at which the draft's matches would hit traffic that an exception
	// declares legitimate. They may lie outside the targets.
	Excepted []netip.Prefix
	// parts holds the destinations and their matches after services are exempted. If it is nil,
	// every match in variants applies to every destination in cut.Pieces.
	parts []attack.Part
	// Reported holds the reported targets if aggregation has widened them, and is nil otherwise.
	Reported []netip.Prefix
	// FittedVariants holds the matches after MakeEnforceable has adapted them to the routers. It is
	// set on a copy of the draft from before that adaptation, so that the copy can be compared with
	// active mitigations.
	FittedVariants []flowspec.Match
	// Replaced holds the mitigations that end because the draft replaces them.
	Replaced []*record.Mitigation
	// mayExceedSourceShare permits the draft to exceed its detector's share of a budget.
	mayExceedSourceShare bool
	// Proposed is true if the rules come from a detector's proposal. They drop some legitimate
	// traffic, so their targets are never aggregated.
	Proposed bool
	// SoleDetector is true if the draft's detector is the only one and has measured the effect of
	// the rules. The draft may then exceed that detector's usual share of the routers' tables.
	SoleDetector bool
	holdDown     time.Duration
	relax        inventory.Relax
	// Confidence is the joint confidence of all detectors. MinConfidence is the minimum that the
	// first escalation step requires.
	Confidence, MinConfidence float64
	// AtOnce is the user's reason for skipping the canary trial. If it is empty, an unusual match
	// first goes to a single canary router.
	AtOnce string
	// OriginalMatches holds the matches that describe the attack, for an action whose own rules
	// match other packets, such as a blackhole. They are needed to check a provider's traffic
	// classes, and for a scrubber's fallback. It is nil if they are unneeded or unknown.
	OriginalMatches []flowspec.Match
	// Edges holds the edge routers that forward blackhole routes to the providers.
	Edges []string
	// fallback is the action to use while the scrubber is unavailable; see record.Diversion.
	fallback attack.Action
	// LimitShares divides a rate limit among the destinations. If it is empty, the limit is divided
	// by destination size.
	LimitShares []attack.LimitShare
	// MissingRules holds the notes about rules that some router cannot express.
	MissingRules []string
}

// PolicySelection holds the customer, policy, action and matches that were selected for a signal.
type PolicySelection struct {
	targets  []netip.Prefix // sorted and non-overlapping
	Customer *inventory.Customer
	Policy   *inventory.Policy
	action   attack.Action // action of the first escalation step
	// Proposed is true if variants come from the signal's proposal.
	Proposed        bool
	Variants        []flowspec.Match
	originalMatches []flowspec.Match // see draft.originalMatches
	notes           []string
	// Signatures holds the signatures from which variants were built.
	Signatures []attack.Signature
	// Trusted is true if the matches use the detector's signatures or hints beyond the fields that
	// the policy's match_on lists.
	Trusted bool
}

// NewPolicySelection finds the customer that owns the signal's targets, the policy that selects the
// signal, and the matches. If the signal cannot be acted on, it returns the resulting decision and
// false.
func NewPolicySelection(s *policy.State, sig *selection.ReportedAttack) (PolicySelection, decision.Decision, bool) {
	c := PolicySelection{targets: space.Outermost(sig.Targets)}
	var r reason.Reason
	c.Customer, r = CustomerOf(s, c.targets, s.Safeguards())
	if r.Code != "" {
		return c, decision.Refuse(refineInfrastructureRefusal(sig, s, r)), false
	}
	r = c.Customer.OptedOut(sig.Vector)
	if r.Code != "" {
		return c, ObserveDecision(r), false
	}
	c.Policy = selection.PolicyFor(s, sig, c.Customer)
	if c.Policy == nil {
		return c, selection.NoPolicyDecision(s, sig, c.Customer), false
	}
	c.action = c.Policy.First().Action
	if UsesProposedAction(sig, c.Policy) {
		c.action = policy.ProposedActionFor(s, sig.Signal, c.Policy.Groups)
	}
	action, family := c.action, space.FamilyOf(c.targets[0])
	if text := action.Mismatch(family); text != "" {
		return c, decision.Refuse(reason.ActionFamily.Textf("policy %s: %s", c.Policy.Name, text)), false
	}
	r = c.chooseMatches(s, sig)
	if r.Code != "" {
		return c, decision.Refuse(r), false
	}
	if RequestsTrafficClass(action) {
		c.originalMatches, _, r = MatchesForSignal(c.Policy.Narrowed(sig.Signal), attack.Action{Kind: attack.Discard}, family)
		if r.Code != "" {
			return c, decision.Refuse(r), false
		}
	}
	r = c.Policy.TooMany(len(c.Variants))
	if r.Code != "" {
		return c, decision.Refuse(r), false
	}
	return c, decision.Decision{}, true
}

// NewDraft builds the draft for the signal from the selection, and computes its destinations. On
// failure it returns nil and the refusal.
func (c *PolicySelection) NewDraft(s *policy.State, sig *selection.ReportedAttack) (*Draft, decision.Decision) {
	pol, first := c.Policy, c.Policy.First()
	sg := s.Safeguards()
	p := &Draft{
		ObserveOnly: pol.Mode == inventory.ModeObserve, needsApproval: pol.AsksAtStart(), Signal: sig, SelectedPolicy: pol,
		Origin: record.FromPolicy, PolicyName: pol.Name, Source: sig.Source, MaxPerHour: pol.MaxPerHour, Vector: sig.Vector, Customer: c.Customer, Targets: c.targets,
		Variants: c.Variants, OriginalMatches: c.originalMatches, Action: c.action, Groups: pol.Groups, Lifetime: pol.LifetimeUnder(sg), Notes: c.notes,
		Confidence: sig.JointConfidence, MinConfidence: first.MinConfidence, holdDown: pol.Quiet, relax: pol.Relax,
	}
	p.Proposed = c.Proposed
	if p.Action.Kind == attack.Discard && (p.Proposed || c.hasUnwatchedWideSignature(sig.AttackID)) {
		p.holdDown = min(p.holdDown, costlyDiscardHoldDown)
	}
	p.SoleDetector = sig.MeasuresOutcome() && s.IsSoleDetector(sig.Source)
	for _, w := range sig.Warnings {
		if !slices.Contains(p.Notes, w) {
			p.Notes = append(p.Notes, w)
		}
	}
	p.Ladder = withDiversionResolved(s, EscalationSteps(sig, pol, c.action))
	if p.Proposed {
		p.LimitShares = sig.Proposal.Shares
	}
	if asked := cmp.Or(pol.Lifetime, sg.DefaultLifetime); asked > p.Lifetime {
		p.Notes = append(p.Notes, fmt.Sprintf("policy %s asks for %s, the safeguards permit %s", pol.Name, reason.Span(asked), reason.Span(p.Lifetime)))
	}
	if attack.IsBan(sig.AttackID) { // No report would renew the mitigation before the unban.
		p.Lifetime = sg.MaxLifetime
	}
	if beyond := UnownedSpaceNotes(s, c.targets); len(beyond) > 0 {
		p.Notes = slices.Concat(p.Notes, beyond)
	}
	if r := p.aggregateAndComputeDestinations(s); r.Code != "" {
		return nil, decision.Refuse(r)
	}
	return p, decision.Decision{}
}

// hasUnwatchedWideSignature reports whether one of the selected signatures could match any new
// service, and the attack is not one of the built-in detector, which ends such a discard itself. A
// signature for non-initial fragments does not count, because it accompanies an amplifier's port.
func (c *PolicySelection) hasUnwatchedWideSignature(attackID string) bool {
	isWide := func(g attack.Signature) bool { return attack.IsWide(g.Match) && !onlyNonInitialFragments(&g.Match) }
	return !strings.HasPrefix(attackID, attack.BuiltInPrefix) && slices.ContainsFunc(c.Signatures, isWide)
}

// startReason returns the reason why the mitigation is started. Most signals start no mitigation,
// so the text is built only on demand.
func (p *Draft) startReason() reason.Reason {
	if p.Signal == nil {
		return p.Reason
	}
	return reason.Mitigated.Textf("policy %s: %s reports %s on %s of customer %s%s%s", p.PolicyName, p.Source, p.Vector,
		space.List(space.Outermost(p.Signal.Targets)), p.Customer.ID, MeasurementText(p.Signal.Signal)+ExplanationText(p.Signal.Signal), p.Signal.AgreementText(p.SelectedPolicy))
}

// MatchesForSignal returns the matches, without a destination, for applying action a to the
// signal's vector, and notes about them.
func MatchesForSignal(sig *attack.Signal, a attack.Action, f flowspec.Family) ([]flowspec.Match, []string, reason.Reason) {
	switch a.RouteKind() {
	case wanted.RTBH:
		return record.MatchAll(f), []string{BlackholeNote}, reason.Reason{}
	case wanted.Upstream: // The notes depend on the upstreams; see UpstreamNotes.
		return record.MatchAll(f), nil, reason.Reason{}
	case wanted.FlowSpec:
	}
	info, _ := attack.InfoOf(sig.Vector)
	sh, r := attack.ShapeOf(&info, sig, f)
	if r.Code != "" {
		return nil, nil, r
	}
	variants, r := sh.Variants()
	return variants, sh.Notes, r
}

// IsSatisfiedBy reports whether the mitigation m belongs to the draft's policy and already does
// what the draft requires on all of its targets, or did so at its first escalation step.
func (p *Draft) IsSatisfiedBy(m *record.Mitigation) bool {
	samePolicy := m.Origin == record.FromPolicy && m.Policy == p.PolicyName
	if !samePolicy || !hasSameFirstStep(m, p.Action, p.Groups, p.attackMatches()) || !TargetsWithin(p.Targets, m.Targets) {
		return false
	}
	// later is true if the draft is a rate limit and m has since escalated to a blocking action,
	// which must exempt services.
	later := p.Action.Holds() == attack.HoldSome && m.Action.Holds() == attack.HoldAll
	if !later && !attack.SparesNoMore(m.Services, p.Services, p.Targets) {
		return false
	}
	// The destinations of m may have been split.
	return space.Covered(p.Cut.Pieces, m.Cut.Pieces) || space.Covered(p.Cut.Pieces, space.Fewest(m.Cut.Pieces))
}

// attackMatches returns the matches that describe the attack, like Mitigation.AttackMatches.
func (p *Draft) attackMatches() []flowspec.Match {
	if len(p.OriginalMatches) > 0 {
		return p.OriginalMatches
	}
	return p.Variants
}

// TargetsWithin reports whether every prefix in targets lies within outer. It treats outer as a set
// of addresses, so two adjacent halves cover their parent prefix.
func TargetsWithin(targets, outer []netip.Prefix) bool {
	return space.Covered(targets, outer) || len(outer) > 1 && space.Covered(space.Fewest(targets), space.Fewest(outer))
}

// hasSameFirstStep reports whether the first escalation step of m has the given action, router
// groups and matches. Destinations are not compared.
func hasSameFirstStep(m *record.Mitigation, a attack.Action, groups []string, variants []flowspec.Match) bool {
	return FirstAction(m).Stated() == a.Stated() && slices.Equal(m.Groups, groups) && SameMatches(m.AttackMatches(), variants)
}

// SameMatches reports whether both lists contain equivalent matches. The matches of a mitigation
// that an older version started may not be canonical, and may therefore be in a different order.
func SameMatches(had, now []flowspec.Match) bool {
	if slices.EqualFunc(had, now, flowspec.Match.Equal) {
		return true
	}
	if len(had) != len(now) {
		return false
	}
	return !slices.ContainsFunc(had, func(m flowspec.Match) bool {
		m = m.Canonical()
		return !slices.ContainsFunc(now, func(n flowspec.Match) bool { return m.Equal(n.Canonical()) })
	})
}

// NewMitigation builds the rules of the draft, and returns the record of a new active mitigation.
func (p *Draft) NewMitigation(s *policy.State, e policy.Entry) (*record.Mitigation, reason.Reason) {
	rules, r := MakeRules(p.RuleParts(), p.Action, p.LimitShares)
	if r.Code != "" {
		return nil, r
	}
	var near []record.NearMiss
	if p.Signal != nil {
		near = selection.NearMisses(s, p.Signal, p.Customer, p.SelectedPolicy)
	}
	m := &record.Mitigation{
		NearMisses: near,
		ID:         s.NextID(), Customer: p.Customer.ID, Origin: p.Origin, Source: p.Source,
		Targets: slices.Clone(p.Targets), Variants: p.Variants, Matches: p.OriginalMatches, Cut: p.Cut, Rules: rules,
		Notes: slices.Concat(p.UpstreamNotes(s), p.Notes), Edges: p.Edges,
		Lifetime: p.Lifetime, Created: e.At, Expires: e.At.Add(p.Lifetime), By: e.By, Reason: p.startReason(), Phase: record.Active,
		Policy: p.PolicyName, Vector: p.Vector, Groups: slices.Clone(p.Groups), Action: p.Action,
		Ladder: slices.Clone(p.Ladder), Quiet: p.holdDown, Relax: p.relax, Diversion: p.diversion(),
	}
	m.Services, m.Reported = p.Services, MergeReported(nil, p.Reported)
	if len(p.Ladder) > 0 {
		m.StepSince = e.At
	}
	if p.Signal != nil {
		RecordRevision(m, p.Signal.Revision, e)
	}
	return m, reason.Reason{}
}

// ObserveDecision returns a decision with the verdict Observed, the reason r and no changes.
func ObserveDecision(r reason.Reason) decision.Decision {
	return decision.Decision{Verdict: record.Verdict{Kind: record.Observed, Reason: r}}
}
