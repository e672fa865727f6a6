package decide

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// This file holds the admission checks for new rules, whether they result from a signal, a manual
// request, an approval, an escalation step, an extension or the end of a canary trial. The new
// rules must not act on currently protected space, and must fit the budgets. withOverlapsResolved
// resolves overlaps afterwards.

// reevaluateMitigation evaluates m with the given action as if it were started now, without
// widening its destinations. The argument old is the mitigation that the result replaces: either m
// itself, or the mitigation that currently handles the attacks of m. oldEnds specifies whether that
// mitigation ends as a result.
func reevaluateMitigation(m *policy.Mitigation, s *policy.State, old *policy.Mitigation, oldEnds bool, action attack.Action) (*draft, relatedMitigations, reason.Reason) {
	p, refusal := draftFromMitigation(m, s, action)
	if refusal.Code == "" {
		refusal = p.customer.RefusesAll()
	}
	if refusal.Code != "" {
		return nil, relatedMitigations{}, refusal
	}
	if requestsTrafficClass(action) {
		p.originalMatches = knownAttackMatches(m)
	}
	itself := old != nil && old.ID == m.ID
	if step := m.StepOfKind(action.RouteKind()); itself && step != nil && action.Upstreams == step.Action.Upstreams {
		p.replacedRules = step.Rules
		if !slices.Equal(m.Targets, old.Targets) {
			// A rule that another mitigation also has frees no capacity.
			p.replacedRules, p.isNarrowing = p.exclusiveRules(s, []*policy.Mitigation{old}), true
		}
	}
	refusal = p.makeEnforceable(s)
	if refusal.Code != "" {
		return nil, relatedMitigations{}, refusal
	}
	found := findRelatedMitigations(s, p, old, oldEnds)
	if itself {
		// When a running mitigation is evaluated again, the weaker ones that it supersedes do not
		// count as freed capacity.
		found.weaker = nil
	}
	return p, found, found.checkAdmission(s, p)
}

// relatedMitigations describes the customer's active mitigations that affect a draft.
type relatedMitigations struct {
	// remainingActive is the number of the customer's mitigations that stay active.
	remainingActive int
	// leaving is the number of the customer's mitigations that the decision ends.
	leaving int
	// ending is the attack's current mitigation if the decision ends it, and nil otherwise.
	ending *policy.Mitigation
	// replacedCount is the number of mitigations that the draft replaces.
	replacedCount int
	// covering is a mitigation that already does what the draft requires, or nil.
	covering *policy.Mitigation
	notes    []string
	// weaker holds the mitigations that the draft supersedes.
	weaker []*policy.Mitigation
}

// findRelatedMitigations counts the customer's active mitigations, and examines those that overlap
// the draft. currentEnds specifies whether the decision ends the mitigation in the argument
// current.
//
// A mitigation can cover the draft, or be shadowed by it, only if one of its destinations contains
// one of the draft's. Mitigations with more specific destinations could shadow the draft, so they
// are examined only if the draft filters traffic by FlowSpec.
func findRelatedMitigations(s *policy.State, p *draft, current *policy.Mitigation, currentEnds bool) relatedMitigations {
	f := relatedMitigations{remainingActive: s.ActiveCountOf(p.customer.ID)}
	if currentEnds {
		f.ending = current
		if current.Customer == p.customer.ID {
			f.leaving = 1
			f.remainingActive--
		}
	}
	f.remainingActive -= len(p.replaced)
	f.leaving += len(p.replaced)
	f.replacedCount = len(p.replaced)
	inner := p.action.Holds() > attack.HoldNothing && p.action.RouteKind() == wanted.FlowSpec
	for m := range s.ActiveNear(p.customer.ID, p.cut.Pieces, inner) {
		if m == f.ending || slices.Contains(p.replaced, m) || p.ignoresMitigation(m) {
			continue
		}
		preferred := f.covering == nil || f.covering.Phase == policy.Ending && m.Phase == policy.Active
		if p.origin == policy.FromPolicy && preferred && p.isSatisfiedBy(m) {
			f.covering = m
		}
		if text := p.sharedBlackholeNote(m); text != "" && len(f.notes) < reason.MaxListed {
			f.notes = append(f.notes, text)
		}
		// A blackhole is a unicast route, so FlowSpec rule order does not apply to it.
		if p.action.RouteKind() == wanted.FlowSpec && m.Action.RouteKind() == wanted.FlowSpec {
			f.recordComposedOverlap(p, m)
		}
	}
	f.notes = append(f.notes, p.combinedRateNotes(s, f.ending)...)
	if len(f.weaker) > 0 {
		// Weaker mitigations keep running, so that they apply again when the draft ends. They are
		// ended only if the draft needs their quota.
		beside := f
		beside.weaker = nil
		if beside.checkBudgets(s, p).Code == "" && checkPolicyLimit(s, p.policyName, beside.endingCountOf(p.policyName)).Code == "" {
			return beside
		}
	}
	return f
}

// recordComposedOverlap adds a note if the rules of the draft and m will be composed, and adds m to
// f.weaker if the draft supersedes it.
func (f *relatedMitigations) recordComposedOverlap(p *draft, m *policy.Mitigation) {
	draftScope, otherScope := p.scopedAction(), scopedActionOf(m)
	at, order := findShadowing(draftScope, otherScope)
	advice := ""
	if order != noShadowing && p.precedence() == policy.FromOperator && draftScope.isCoveredBy(otherScope) {
		advice = fmt.Sprintf("; to relax M%d, use tidegate mitigation change M%d", m.ID, m.ID)
	}
	if order == noShadowing {
		at, order = findShadowing(otherScope, draftScope)
		if order == sortsBefore && isSupersededBy(m, draftScope) && !policy.IsCustomerSource(p.source) {
			f.weaker = append(f.weaker, m)
		}
	}
	if order != noShadowing && len(f.notes) < reason.MaxListed {
		f.notes = append(f.notes, fmt.Sprintf("overlaps M%d (%s) at %s: while both are active, the stronger action applies to packets that match both%s",
			m.ID, m.Action, space.Text(at), advice))
	}
}

// ignoresMitigation reports whether the draft is evaluated as if m did not exist. A suspended
// mitigation has no rules. For a policy's draft, a mitigation on canary trial does not count
// either, because most routers have not received it.
func (p *draft) ignoresMitigation(m *policy.Mitigation) bool {
	return p.origin == policy.FromPolicy && m.Canary.Router != "" || m.Suspended()
}

// checkAdmission returns a refusal if the draft would exceed a budget or a router's capacity, or
// redirect to a forbidden address. It also refuses a policy's draft whose source prefix overlaps
// protected space.
func (f *relatedMitigations) checkAdmission(s *policy.State, p *draft) reason.Reason {
	if !p.narrowsWithoutMoreRules() {
		if r := checkPolicyLimit(s, p.policyName, f.endingCountOf(p.policyName)); r.Code != "" {
			return r
		}
		if r := f.checkBudgets(s, p); r.Code != "" {
			return r
		}
	}
	if r := f.checkUpstreams(s, p); r.Code != "" {
		return r
	}
	if r := checkRedirectTarget(s, p.action, p.targets); r.Code != "" {
		return r
	}
	if r := checkSources(s, p.variants); r.Code != "" && p.origin == policy.FromPolicy {
		// A manual mitigation needs approval for this instead of being refused.
		return r
	}
	return p.withCapacityCreditFor(s, f.ending).checkRouterCapacity(s)
}

// withCapacityCreditFor returns a copy of the draft for which the rules of the replaced mitigation
// (old) count as free router capacity. Without this credit, a detector could not correct a rule on
// a full router or exchange it for a cheaper one.
//
// It returns p itself unless the detector has measured the effect of its rules, the old mitigation
// has the same detector and router groups, and the draft replaces nothing else.
func (p *draft) withCapacityCreditFor(s *policy.State, old *policy.Mitigation) *draft {
	measuresOutcome := p.signal != nil && p.signal.MeasuresOutcome()
	if old == nil || !measuresOutcome || len(p.replaced) > 0 {
		return p
	}
	if old.Source != p.source || !slices.Equal(old.Groups, p.groups) {
		return p
	}
	credited := *p
	credited.replacedRules = p.exclusiveRules(s, []*policy.Mitigation{old})
	return &credited
}

// narrowsWithoutMoreRules reports whether the draft narrows a mitigation without needing more
// rules. Such a draft is admitted even if a limit is exceeded, for example after it was lowered,
// because the mitigation would otherwise stay wide.
func (p *draft) narrowsWithoutMoreRules() bool {
	return p.isNarrowing && p.ruleCount() <= len(p.replacedRules)
}

// checkRedirectTarget refuses a redirect to an IP address at which the attack would do harm: inside
// the attacked targets, or in a link or other protected space. Infrastructure blocks are permitted,
// because a scrubber may be located there.
func checkRedirectTarget(s *policy.State, action attack.Action, targets []netip.Prefix) reason.Reason {
	if action.Kind != attack.RedirectIP {
		return reason.Reason{}
	}
	a := action.Address
	for _, t := range targets {
		if t.Contains(a) {
			return reason.RedirectTarget.Textf("%s is inside the target %s: the packets would come back; name the address of the scrubber", a, space.Text(t))
		}
	}
	for _, over := range s.ProtectedOverlapping(netip.PrefixFrom(a, a.BitLen())) {
		if b, ok := s.Block(over.Name); ok && over.Kind == space.ExemptBlock && b.Kind == inventory.BlockInfrastructure {
			continue
		}
		return reason.RedirectTarget.Textf("%s is protected: %s; the attack would be sent there: name the address of the scrubber", a, space.ExemptList([]space.Exemption{over}))
	}
	return reason.Reason{}
}

// checkSources refuses matches whose source prefix overlaps protected space. Attack sources are
// spoofed, and such a rule would hit the real traffic from links and infrastructure.
func checkSources(s *policy.State, variants []flowspec.Match) reason.Reason {
	for _, v := range variants {
		src, ok := v.Component(flowspec.SourcePrefix)
		if !ok {
			continue
		}
		if over := s.ProtectedOverlapping(src.Prefix); len(over) > 0 {
			return reason.SourceProtected.Textf("source %s overlaps protected space: %s; sources are spoofed, and the rule would "+
				"take what is really sent from there", src.Prefix, space.ExemptList(over))
		}
	}
	return reason.Reason{}
}

// ruleOrder describes how a router orders the rules of one mitigation relative to those of another
// that matches some of the same packets.
type ruleOrder uint8

const (
	// noShadowing means that the other mitigation's rules sort first, or no packet matches both.
	noShadowing ruleOrder = iota
	// sameKey means that both have the same NLRI, so one route carries only one of the actions.
	sameKey
	// sortsBefore means that the rules sort first and match packets of the other mitigation.
	sortsBefore
)

// findShadowing looks for a destination at which the rules of the first action may block less than
// those of the second, yet sort before them or have the same NLRI. It returns that destination and
// the rule order there, preferring sortsBefore to sameKey. Between a byte rate and a packet rate,
// either one may block less, depending on the packet size.
func findShadowing(weak, strong scopedAction) (at netip.Prefix, order ruleOrder) {
	a, b := weak.action, strong.action
	switch {
	case a.Holds() < b.Holds(), a.Scrubber != "" && b.SparesServices():
		return compareRuleOrder(weak, strong, anyRate)
	case a.Holds() != attack.HoldSome || b.Holds() != attack.HoldSome:
		return netip.Prefix{}, noShadowing
	case a.Kind != b.Kind:
		return compareRuleOrder(weak, strong, anyRate)
	}
	return compareRuleOrder(weak, strong, func(p, over netip.Prefix) bool { return weak.rateAt(p) > strong.rateAt(over) })
}

func anyRate(_, _ netip.Prefix) bool { return true }

// compareRuleOrder returns the order of the rules of a relative to those of b, and a destination at
// which it applies. It considers only the pairs of destinations for which relevant returns true.
func compareRuleOrder(a, b scopedAction, relevant func(p, over netip.Prefix) bool) (at netip.Prefix, order ruleOrder) {
	if !groupsOverlap(a.groups, b.groups) {
		return netip.Prefix{}, noShadowing
	}
	for _, p := range a.pieces {
		over, found := space.Holding(b.pieces, p)
		if !found || !relevant(p, over) {
			continue
		}
		switch compareRuleOrderAt(a, b, p, over) {
		case sortsBefore:
			return p, sortsBefore
		case sameKey:
			if order == noShadowing {
				at, order = p, sameKey
			}
		case noShadowing:
		}
	}
	return at, order
}

// compareRuleOrderAt is like compareRuleOrder for one pair of destinations: p belongs to the first
// action, and lies within the second action's destination (the argument over).
func compareRuleOrderAt(a, b scopedAction, p, over netip.Prefix) ruleOrder {
	order := noShadowing
	variants, others := a.matchesAt(p), b.matchesAt(over)
	for i := range variants {
		for j := range others {
			switch {
			case p == over && variants[i].Equal(others[j]):
				order = sameKey
			case p == over && flowspec.Compare(variants[i], others[j]) > 0:
			case !variants[i].Disjoint(others[j]):
				return sortsBefore
			}
		}
	}
	return order
}

// groupsOverlap reports whether two lists of router groups have a group in common. An empty list
// means all groups.
func groupsOverlap(a, b []string) bool {
	return len(a) == 0 || len(b) == 0 || slices.ContainsFunc(a, func(g string) bool { return slices.Contains(b, g) })
}

// sourceNewlyProtected reports whether the source prefix of the match v overlaps protected space
// that is new in the later of the two states. An overlap that existed in the earlier state has
// already been approved.
func sourceNewlyProtected(before, after *policy.State, v flowspec.Match) bool {
	src, ok := v.Component(flowspec.SourcePrefix)
	if !ok {
		return false
	}
	known := before.ProtectedOverlapping(src.Prefix)
	return slices.ContainsFunc(after.ProtectedOverlapping(src.Prefix), func(e space.Exemption) bool { return !slices.Contains(known, e) })
}

// scopedAction is the action of a mitigation or a draft, together with the packets and routers that
// it applies to.
type scopedAction struct {
	action    attack.Action
	pieces    []netip.Prefix // sorted, non-overlapping destinations
	matchesAt func(piece netip.Prefix) []flowspec.Match
	// rateAt returns the rate that each rule for a destination lets through.
	rateAt func(piece netip.Prefix) float64
	groups []string
}
