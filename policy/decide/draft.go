package decide

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// draft describes a proposed mitigation while it is built from a signal, a manual request or an
// existing mitigation, and checked against the routers and budgets.
type draft struct {
	observeOnly    bool            // the policy is in observe mode
	signal         *reportedAttack // nil unless built from a signal
	needsApproval  bool            // the policy requires approval
	selectedPolicy *inventory.Policy
	origin         policy.Origin
	policyName     string
	source         string // detector name or customer source
	// maxPerHour limits the mitigations that the policy may start per hour. Zero means no limit.
	maxPerHour int
	vector     attack.Vector
	customer   *inventory.Customer
	targets    []netip.Prefix // sorted and non-overlapping
	variants   []flowspec.Match
	action     attack.Action
	// ladder holds the escalation steps. It is nil if there is only one step.
	ladder   []inventory.Step
	groups   []string
	lifetime time.Duration
	// inheritsLifetime is true if lifetime is the remaining lifetime of the replaced mitigation.
	inheritsLifetime bool
	notes            []string
	cut              policy.Cut
	reason           reason.Reason
	// replacedRules holds the announced rules that the draft's rules replace, which frees capacity.
	replacedRules []flowspec.Rule
	// isNarrowing is true if the draft replaces its own mitigation with one for fewer addresses.
	isNarrowing bool
	// services holds the customer's declared services that the rules exempt.
	services []attack.Service
	// exemptsServices is true if the exemptions remove traffic that would otherwise be matched.
	exemptsServices bool
	// renumbered holds the addresses that are excluded because the customer moved its traffic there
	// from its link addresses.
	renumbered []netip.Prefix
	// excepted holds the prefixes at which the draft's matches would hit traffic that an exception
	// declares legitimate. They may lie outside the targets.
	excepted []netip.Prefix
	// parts holds the destinations and their matches after services are exempted. If it is nil,
	// every match in variants applies to every destination in cut.Pieces.
	parts []attack.Part
	// reported holds the reported targets if aggregation has widened them, and is nil otherwise.
	reported []netip.Prefix
	// fittedVariants holds the matches after makeEnforceable has adapted them to the routers. It is
	// set on a copy of the draft from before that adaptation, so that the copy can be compared with
	// active mitigations.
	fittedVariants []flowspec.Match
	// replaced holds the mitigations that end because the draft replaces them.
	replaced []*policy.Mitigation
	// mayExceedSourceShare permits the draft to exceed its detector's share of a budget.
	mayExceedSourceShare bool
	// proposed is true if the rules come from a detector's proposal. They drop some legitimate
	// traffic, so their targets are never aggregated.
	proposed bool
	// soleDetector is true if the draft's detector is the only one and has measured the effect of
	// the rules. The draft may then exceed that detector's usual share of the routers' tables.
	soleDetector bool
	holdDown     time.Duration
	relax        inventory.Relax
	// confidence is the joint confidence of all detectors. minConfidence is the minimum that the
	// first escalation step requires.
	confidence, minConfidence float64
	// atOnce is the user's reason for skipping the canary trial. If it is empty, an unusual match
	// first goes to a single canary router.
	atOnce string
	// originalMatches holds the matches that describe the attack, for an action whose own rules
	// match other packets, such as a blackhole. They are needed to check a provider's traffic
	// classes, and for a scrubber's fallback. It is nil if they are unneeded or unknown.
	originalMatches []flowspec.Match
	// edges holds the edge routers that forward blackhole routes to the providers.
	edges []string
	// fallback is the action to use while the scrubber is unavailable; see policy.Diversion.
	fallback attack.Action
	// limitShares divides a rate limit among the destinations. If it is empty, the limit is divided
	// by destination size.
	limitShares []attack.LimitShare
	// missingRules holds the notes about rules that some router cannot express.
	missingRules []string
}

// policySelection holds the customer, policy, action and matches that were selected for a signal.
type policySelection struct {
	targets  []netip.Prefix // sorted and non-overlapping
	customer *inventory.Customer
	policy   *inventory.Policy
	action   attack.Action // action of the first escalation step
	// proposed is true if variants come from the signal's proposal.
	proposed        bool
	variants        []flowspec.Match
	originalMatches []flowspec.Match // see draft.originalMatches
	notes           []string
	// signatures holds the signatures from which variants were built.
	signatures []attack.Signature
	// trusted is true if the matches use the detector's signatures or hints beyond the fields that
	// the policy's match_on lists.
	trusted bool
}

// newPolicySelection finds the customer that owns the signal's targets, the policy that selects the
// signal, and the matches. If the signal cannot be acted on, it returns the resulting decision and
// false.
func newPolicySelection(s *policy.State, sig *reportedAttack) (policySelection, Decision, bool) {
	c := policySelection{targets: space.Outermost(sig.Targets)}
	var r reason.Reason
	c.customer, r = customerOf(s, c.targets, s.Safeguards())
	if r.Code != "" {
		return c, refuse(sig.refineInfrastructureRefusal(s, r)), false
	}
	r = c.customer.OptedOut(sig.Vector)
	if r.Code != "" {
		return c, observeDecision(r), false
	}
	c.policy = policyFor(s, sig, c.customer)
	if c.policy == nil {
		return c, noPolicyDecision(s, sig, c.customer), false
	}
	c.action = c.policy.First().Action
	if sig.usesProposedAction(c.policy) {
		c.action = policy.ProposedActionFor(s, sig.Signal, c.policy.Groups)
	}
	action, family := c.action, space.FamilyOf(c.targets[0])
	if text := action.Mismatch(family); text != "" {
		return c, refuse(reason.ActionFamily.Textf("policy %s: %s", c.policy.Name, text)), false
	}
	r = c.chooseMatches(s, sig)
	if r.Code != "" {
		return c, refuse(r), false
	}
	if requestsTrafficClass(action) {
		c.originalMatches, _, r = matchesForSignal(c.policy.Narrowed(sig.Signal), attack.Action{Kind: attack.Discard}, family)
		if r.Code != "" {
			return c, refuse(r), false
		}
	}
	r = c.policy.TooMany(len(c.variants))
	if r.Code != "" {
		return c, refuse(r), false
	}
	return c, Decision{}, true
}

// newDraft builds the draft for the signal from the selection, and computes its destinations. On
// failure it returns nil and the refusal.
func (c *policySelection) newDraft(s *policy.State, sig *reportedAttack) (*draft, Decision) {
	pol, first := c.policy, c.policy.First()
	sg := s.Safeguards()
	p := &draft{
		observeOnly: pol.Mode == inventory.ModeObserve, needsApproval: pol.AsksAtStart(), signal: sig, selectedPolicy: pol,
		origin: policy.FromPolicy, policyName: pol.Name, source: sig.Source, maxPerHour: pol.MaxPerHour, vector: sig.Vector, customer: c.customer, targets: c.targets,
		variants: c.variants, originalMatches: c.originalMatches, action: c.action, groups: pol.Groups, lifetime: pol.LifetimeUnder(sg), notes: c.notes,
		confidence: sig.confidence, minConfidence: first.MinConfidence, holdDown: pol.Quiet, relax: pol.Relax,
	}
	p.proposed = c.proposed
	if p.proposed && p.action.Kind == attack.Discard {
		p.holdDown = min(p.holdDown, proposedDiscardHoldDown)
	}
	p.soleDetector = sig.MeasuresOutcome() && s.IsSoleDetector(sig.Source)
	for _, w := range sig.warnings {
		if !slices.Contains(p.notes, w) {
			p.notes = append(p.notes, w)
		}
	}
	p.ladder = withDiversionResolved(s, sig.escalationSteps(pol, c.action))
	if p.proposed {
		p.limitShares = sig.Proposal.Shares
	}
	if asked := cmp.Or(pol.Lifetime, sg.DefaultLifetime); asked > p.lifetime {
		p.notes = append(p.notes, fmt.Sprintf("policy %s asks for %s, the safeguards permit %s", pol.Name, reason.Span(asked), reason.Span(p.lifetime)))
	}
	if beyond := unownedSpaceNotes(s, c.targets); len(beyond) > 0 {
		p.notes = slices.Concat(p.notes, beyond)
	}
	if r := p.aggregateAndComputeDestinations(s); r.Code != "" {
		return nil, refuse(r)
	}
	return p, Decision{}
}

// startReason returns the reason why the mitigation is started. Most signals start no mitigation,
// so the text is built only on demand.
func (p *draft) startReason() reason.Reason {
	if p.signal == nil {
		return p.reason
	}
	return reason.Mitigated.Textf("policy %s: %s reports %s on %s of customer %s%s%s", p.policyName, p.source, p.vector,
		space.List(space.Outermost(p.signal.Targets)), p.customer.ID, measurementText(p.signal.Signal)+explanationText(p.signal.Signal), p.signal.agreementText(p.selectedPolicy))
}

// matchesForSignal returns the matches, without a destination, for applying action a to the
// signal's vector, and notes about them.
func matchesForSignal(sig *attack.Signal, a attack.Action, f flowspec.Family) ([]flowspec.Match, []string, reason.Reason) {
	switch a.RouteKind() {
	case wanted.RTBH:
		return policy.MatchAll(f), []string{blackholeNote}, reason.Reason{}
	case wanted.Upstream: // The notes depend on the upstreams; see upstreamNotes.
		return policy.MatchAll(f), nil, reason.Reason{}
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

// isSatisfiedBy reports whether the mitigation m belongs to the draft's policy and already does
// what the draft requires on all of its targets, or did so at its first escalation step.
func (p *draft) isSatisfiedBy(m *policy.Mitigation) bool {
	samePolicy := m.Origin == policy.FromPolicy && m.Policy == p.policyName
	if !samePolicy || !hasSameFirstStep(m, p.action, p.groups, p.attackMatches()) || !targetsWithin(p.targets, m.Targets) {
		return false
	}
	// later is true if the draft is a rate limit and m has since escalated to a blocking action,
	// which must exempt services.
	later := p.action.Holds() == attack.HoldSome && m.Action.Holds() == attack.HoldAll
	if !later && !attack.SparesNoMore(m.Services, p.services, p.targets) {
		return false
	}
	// The destinations of m may have been split.
	return space.Covered(p.cut.Pieces, m.Cut.Pieces) || space.Covered(p.cut.Pieces, space.Fewest(m.Cut.Pieces))
}

// attackMatches returns the matches that describe the attack, like Mitigation.AttackMatches.
func (p *draft) attackMatches() []flowspec.Match {
	if len(p.originalMatches) > 0 {
		return p.originalMatches
	}
	return p.variants
}

// targetsWithin reports whether every prefix in targets lies within outer. It treats outer as a set
// of addresses, so two adjacent halves cover their parent prefix.
func targetsWithin(targets, outer []netip.Prefix) bool {
	return space.Covered(targets, outer) || len(outer) > 1 && space.Covered(space.Fewest(targets), space.Fewest(outer))
}

// hasSameFirstStep reports whether the first escalation step of m has the given action, router
// groups and matches. Destinations are not compared.
func hasSameFirstStep(m *policy.Mitigation, a attack.Action, groups []string, variants []flowspec.Match) bool {
	return firstAction(m).Stated() == a.Stated() && slices.Equal(m.Groups, groups) && sameMatches(m.AttackMatches(), variants)
}

// sameMatches reports whether both lists contain equivalent matches. The matches of a mitigation
// that an older version started may not be canonical, and may therefore be in a different order.
func sameMatches(had, now []flowspec.Match) bool {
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

// newMitigation builds the rules of the draft, and returns the record of a new active mitigation.
func (p *draft) newMitigation(s *policy.State, e policy.Entry) (*policy.Mitigation, reason.Reason) {
	rules, r := makeRules(p.ruleParts(), p.action, p.limitShares)
	if r.Code != "" {
		return nil, r
	}
	var near []policy.NearMiss
	if p.signal != nil {
		near = nearMisses(s, p.signal, p.customer, p.selectedPolicy)
	}
	m := &policy.Mitigation{
		NearMisses: near,
		ID:         s.NextID(), Customer: p.customer.ID, Origin: p.origin, Source: p.source,
		Targets: slices.Clone(p.targets), Variants: p.variants, Matches: p.originalMatches, Cut: p.cut, Rules: rules,
		Notes: slices.Concat(p.upstreamNotes(s), p.notes), Edges: p.edges,
		Lifetime: p.lifetime, Created: e.At, Expires: e.At.Add(p.lifetime), By: e.By, Reason: p.startReason(), Phase: policy.Active,
		Policy: p.policyName, Vector: p.vector, Groups: slices.Clone(p.groups), Action: p.action,
		Ladder: slices.Clone(p.ladder), Quiet: p.holdDown, Relax: p.relax, Diversion: p.diversion(),
	}
	m.Services, m.Reported = p.services, mergeReported(nil, p.reported)
	if len(p.ladder) > 0 {
		m.StepSince = e.At
	}
	if p.signal != nil {
		recordRevision(m, p.signal.Revision, e)
	}
	return m, reason.Reason{}
}
