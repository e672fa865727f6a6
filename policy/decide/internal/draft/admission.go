package draft

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// RelatedMitigations describes the customer's active mitigations that affect a draft.
type RelatedMitigations struct {
	// RemainingActive is the number of the customer's mitigations that stay active.
	RemainingActive int
	// Leaving is the number of the customer's mitigations that the decision ends.
	Leaving int
	// Ending is the attack's current mitigation if the decision ends it, and nil otherwise.
	Ending *record.Mitigation
	// replacedCount is the number of mitigations that the draft replaces.
	replacedCount int
	// Covering is a mitigation that already does what the draft requires, or nil.
	Covering *record.Mitigation
	Notes    []string
	// Weaker holds the mitigations that the draft supersedes.
	Weaker []*record.Mitigation
}

// FindRelatedMitigations counts the customer's active mitigations, and examines those that overlap
// the draft. currentEnds specifies whether the decision ends the mitigation in the argument
// current.
//
// A mitigation can cover the draft, or be shadowed by it, only if one of its destinations contains
// one of the draft's. Mitigations with more specific destinations could shadow the draft, so they
// are examined only if the draft filters traffic by FlowSpec.
func FindRelatedMitigations(s *policy.State, p *Draft, current *record.Mitigation, currentEnds bool) RelatedMitigations {
	f := RelatedMitigations{RemainingActive: s.ActiveCountOf(p.Customer.ID)}
	if currentEnds {
		f.Ending = current
		if current.Customer == p.Customer.ID {
			f.Leaving = 1
			f.RemainingActive--
		}
	}
	f.RemainingActive -= len(p.Replaced)
	f.Leaving += len(p.Replaced)
	f.replacedCount = len(p.Replaced)
	inner := p.Action.Holds() > attack.HoldNothing && p.Action.RouteKind() == wanted.FlowSpec
	for m := range s.ActiveNear(p.Customer.ID, p.Cut.Pieces, inner) {
		if m == f.Ending || slices.Contains(p.Replaced, m) || p.ignoresMitigation(m) {
			continue
		}
		preferred := f.Covering == nil || f.Covering.Phase == record.Ending && m.Phase == record.Active
		if p.Origin == record.FromPolicy && preferred && p.IsSatisfiedBy(m) {
			f.Covering = m
		}
		if text := p.sharedBlackholeNote(m); text != "" && len(f.Notes) < reason.MaxListed {
			f.Notes = append(f.Notes, text)
		}
		// A blackhole is a unicast route, so FlowSpec rule order does not apply to it.
		if p.Action.RouteKind() == wanted.FlowSpec && m.Action.RouteKind() == wanted.FlowSpec {
			f.RecordComposedOverlap(p, m)
		}
	}
	f.Notes = append(f.Notes, p.CombinedRateNotes(s, f.Ending)...)
	if len(f.Weaker) > 0 {
		// Weaker mitigations keep running, so that they apply again when the draft ends. They are
		// ended only if the draft needs their quota.
		beside := f
		beside.Weaker = nil
		if beside.CheckBudgets(s, p).Code == "" && checkPolicyLimit(s, p.PolicyName, beside.endingCountOf(p.PolicyName)).Code == "" {
			return beside
		}
	}
	return f
}

// RecordComposedOverlap adds a note if the rules of the draft and m will be composed, and adds m to
// f.weaker if the draft supersedes it.
func (f *RelatedMitigations) RecordComposedOverlap(p *Draft, m *record.Mitigation) {
	draftScope, otherScope := p.ScopedAction(), ScopedActionOf(m)
	at, order := findShadowing(draftScope, otherScope)
	advice := ""
	if order != noShadowing && p.Precedence() == record.FromOperator && draftScope.IsCoveredBy(otherScope) {
		advice = fmt.Sprintf("; to relax M%d, use tidegate mitigation change M%d", m.ID, m.ID)
	}
	if order == noShadowing {
		at, order = findShadowing(otherScope, draftScope)
		if order == sortsBefore && isSupersededBy(m, draftScope) && !record.IsCustomerSource(p.Source) {
			f.Weaker = append(f.Weaker, m)
		}
	}
	if order != noShadowing && len(f.Notes) < reason.MaxListed {
		f.Notes = append(f.Notes, fmt.Sprintf("overlaps M%d (%s) at %s: while both are active, the stronger action applies to packets that match both%s",
			m.ID, m.Action, space.Text(at), advice))
	}
}

// ignoresMitigation reports whether the draft is evaluated as if m did not exist. A suspended
// mitigation has no rules. For a policy's draft, a mitigation on canary trial does not count
// either, because most routers have not received it.
func (p *Draft) ignoresMitigation(m *record.Mitigation) bool {
	return p.Origin == record.FromPolicy && m.Canary.Router != "" || m.Suspended()
}

// CheckAdmission returns a refusal if the draft would exceed a budget or a router's capacity, or
// redirect to a forbidden address. It also refuses a policy's draft whose source prefix overlaps
// protected space.
func (f *RelatedMitigations) CheckAdmission(s *policy.State, p *Draft) reason.Reason {
	if !p.narrowsWithoutMoreRules() {
		if r := checkPolicyLimit(s, p.PolicyName, f.endingCountOf(p.PolicyName)); r.Code != "" {
			return r
		}
		if r := f.CheckBudgets(s, p); r.Code != "" {
			return r
		}
	}
	if r := f.checkUpstreams(s, p); r.Code != "" {
		return r
	}
	if r := CheckRedirectTarget(s, p.Action, p.Targets); r.Code != "" {
		return r
	}
	if r := CheckSources(s, p.Variants); r.Code != "" && p.Origin == record.FromPolicy {
		// A manual mitigation needs approval for this instead of being refused.
		return r
	}
	return p.withCapacityCreditFor(s, f.Ending).CheckRouterCapacity(s)
}

// withCapacityCreditFor returns a copy of the draft for which the rules of the replaced mitigation
// (old) count as free router capacity. Without this credit, a detector could not correct a rule on
// a full router or exchange it for a cheaper one.
//
// It returns p itself unless the detector has measured the effect of its rules, the old mitigation
// has the same detector and router groups, and the draft replaces nothing else.
func (p *Draft) withCapacityCreditFor(s *policy.State, old *record.Mitigation) *Draft {
	measuresOutcome := p.Signal != nil && p.Signal.MeasuresOutcome()
	if old == nil || !measuresOutcome || len(p.Replaced) > 0 {
		return p
	}
	if old.Source != p.Source || !slices.Equal(old.Groups, p.Groups) {
		return p
	}
	credited := *p
	credited.ReplacedRules = p.ExclusiveRules(s, []*record.Mitigation{old})
	return &credited
}

// narrowsWithoutMoreRules reports whether the draft narrows a mitigation without needing more
// rules. Such a draft is admitted even if a limit is exceeded, for example after it was lowered,
// because the mitigation would otherwise stay wide.
func (p *Draft) narrowsWithoutMoreRules() bool {
	return p.IsNarrowing && p.ruleCount() <= len(p.ReplacedRules)
}

// CheckRedirectTarget refuses a redirect to an IP address at which the attack would do harm: inside
// the attacked targets, or in a link or other protected space. Infrastructure blocks are permitted,
// because a scrubber may be located there.
func CheckRedirectTarget(s *policy.State, action attack.Action, targets []netip.Prefix) reason.Reason {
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

// CheckSources refuses matches whose source prefix overlaps protected space. Attack sources are
// spoofed, and such a rule would hit the real traffic from links and infrastructure.
func CheckSources(s *policy.State, variants []flowspec.Match) reason.Reason {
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
func findShadowing(weak, strong ScopedAction) (at netip.Prefix, order ruleOrder) {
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
func compareRuleOrder(a, b ScopedAction, relevant func(p, over netip.Prefix) bool) (at netip.Prefix, order ruleOrder) {
	if !GroupsOverlap(a.groups, b.groups) {
		return netip.Prefix{}, noShadowing
	}
	for _, p := range a.Pieces {
		over, found := space.Holding(b.Pieces, p)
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
func compareRuleOrderAt(a, b ScopedAction, p, over netip.Prefix) ruleOrder {
	order := noShadowing
	variants, others := a.MatchesAt(p), b.MatchesAt(over)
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

// GroupsOverlap reports whether two lists of router groups have a group in common. An empty list
// means all groups.
func GroupsOverlap(a, b []string) bool {
	return len(a) == 0 || len(b) == 0 || slices.ContainsFunc(a, func(g string) bool { return slices.Contains(b, g) })
}

// SourceNewlyProtected reports whether the source prefix of the match v overlaps protected space
// that is new in the later of the two states. An overlap that existed in the earlier state has
// already been approved.
func SourceNewlyProtected(before, after *policy.State, v flowspec.Match) bool {
	src, ok := v.Component(flowspec.SourcePrefix)
	if !ok {
		return false
	}
	known := before.ProtectedOverlapping(src.Prefix)
	return slices.ContainsFunc(after.ProtectedOverlapping(src.Prefix), func(e space.Exemption) bool { return !slices.Contains(known, e) })
}

// ScopedAction is the action of a mitigation or a draft, together with the packets and routers that
// it applies to.
type ScopedAction struct {
	action    attack.Action
	Pieces    []netip.Prefix // sorted, non-overlapping destinations
	MatchesAt func(piece netip.Prefix) []flowspec.Match
	// rateAt returns the rate that each rule for a destination lets through.
	rateAt func(piece netip.Prefix) float64
	groups []string
}

// endingCountOf returns the number of the policy's mitigations that the decision ends.
func (f *RelatedMitigations) endingCountOf(policy string) int {
	if f.Ending != nil && f.Ending.Policy == policy {
		return 1 + f.replacedCount
	}
	return f.replacedCount
}

// checkPolicyLimit returns a refusal if the named policy has reached its max_mitigations. ending is
// the number of its mitigations that the decision ends.
func checkPolicyLimit(s *policy.State, name string, ending int) reason.Reason {
	pol, ok := s.Policy(name)
	if !ok || pol.MaxMitigations == 0 {
		return reason.Reason{}
	}
	if n := s.ActiveCountOfPolicy(name) - ending; n >= pol.MaxMitigations {
		return reason.PolicyLimit.Textf("policy %s has %s of at most %d (max_mitigations): withdraw some that are over, or raise it in the policy",
			name, format.Plural(n, "active mitigation"), pol.MaxMitigations)
	}
	return reason.Reason{}
}
