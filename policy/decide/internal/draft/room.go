package draft

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// isCapacityRefusal reports whether the code denotes an exhausted budget or quota, so that fewer
// mitigations or rules might be admitted.
func isCapacityRefusal(c reason.Code) bool {
	return slices.Contains([]reason.Code{
		reason.RouterBudget, reason.RouterEntries, reason.CustomerQuota, reason.PolicyLimit, reason.MitigationLimit, reason.OperatorShare, reason.SourceShare,
		reason.UpstreamRoutes,
	}, c)
}

// AdmitOrAggregate returns the draft to start and its related mitigations, or a refusal. The draft
// is either p or an aggregate of p with neighbouring mitigations. If capacity is lacking, it also
// tries fewer destinations and merging with similar mitigations.
//
// The argument unfitted is p as it was before MakeEnforceable, and found holds the mitigations
// related to p. An aggregate that would need approval is not used, because the neighbouring
// addresses would then have to wait for that approval too.
func (p *Draft) AdmitOrAggregate(s *policy.State, unfitted *Draft, found RelatedMitigations, current *record.Mitigation, onlyCause bool) (*Draft, RelatedMitigations, reason.Reason) {
	if p.SelectedPolicy == nil || p.Action.Kind == attack.RTBH || p.Proposed {
		// A blackhole is never aggregated, because that would cut off addresses that are not
		// attacked.
		return p, found, found.CheckAdmission(s, p)
	}
	j, full := unfitted.NewAggregator(s), p.budgetUtilization(s)
	if _, always := p.SelectedPolicy.Aggregates(p.Vector); always || full > inventory.HalfFull {
		j.settings = j.settings.Under(full)
		if wider, around := unfitted.tryAggregateWithNeighbours(s, &j, current, onlyCause); wider != nil {
			return wider, around, reason.Reason{}
		}
	}
	r := found.CheckAdmission(s, p)
	if !isCapacityRefusal(r.Code) {
		return p, found, r
	}
	if least := p.withOneRule(); len(p.Targets) > 1 && found.CheckAdmission(s, least).Code == "" {
		if roomy, around := unfitted.tryAggregateTargets(s, current, onlyCause); roomy != nil {
			return roomy, around, reason.Reason{}
		}
	}
	for _, how := range [...]inventory.Aggregate{j.settings, p.SelectedPolicy.WidestAggregate()} {
		j = unfitted.newAggregatorWith(s, how.Under(1))
		if wider, around := unfitted.tryAggregateWithNeighbours(s, &j, current, onlyCause); wider != nil {
			return wider, around, reason.Reason{}
		}
		if joined, around := unfitted.tryMergeWithSimilar(s, &j, current, onlyCause, j.minPrefixLen, r); joined != nil {
			return joined, around, reason.Reason{}
		}
	}
	if j.minPrefixLen < p.Targets[0].Addr().BitLen() { // The policy permits aggregating host addresses.
		if joined, around := unfitted.tryMergeWithSimilar(s, &j, current, onlyCause, 0, r); joined != nil {
			return joined, around, reason.Reason{}
		}
	}
	if r.Code == reason.SourceShare && p.isLowRisk() {
		p.mayExceedSourceShare = true
		r = found.CheckAdmission(s, p)
		if r.Code == "" {
			p.Notes = append(slices.Clip(p.Notes), fmt.Sprintf("%s fills more than its share of a budget (source_share); this was started all the same, since it does little harm if that detector is wrong", p.Source))
		}
	}
	return p, found, r
}

// isLowRisk reports whether the draft does little harm if its detector is wrong. No escalation step
// may be stronger than a rate limit, except for a discard of reflected responses and fragments to
// single addresses. Only such drafts may exceed their detector's share of a budget. They are
// typical of a wave of attacks on many customers, which cannot be aggregated.
func (p *Draft) isLowRisk() bool {
	actions := []attack.Action{p.Action}
	for _, step := range p.Ladder {
		actions = append(actions, step.Action)
	}
	info, _ := attack.InfoOf(p.Vector)
	onlyReflected := len(info.SourcePorts) > 0 &&
		!slices.ContainsFunc(p.Cut.Pieces, func(at netip.Prefix) bool { return !at.IsSingleIP() }) &&
		!slices.ContainsFunc(p.Variants, func(m flowspec.Match) bool {
			_, ports := m.Component(flowspec.SourcePort)
			return !ports && !onlyNonInitialFragments(&m)
		})
	return !slices.ContainsFunc(actions, func(a attack.Action) bool {
		return a.Holds() == attack.HoldAll && (a.Kind != attack.Discard || !onlyReflected)
	})
}

// tryAggregateWithNeighbours returns the draft that aggregateWithNeighbours builds, and its related
// mitigations, if that draft can start without approval. Otherwise it returns nil.
func (p *Draft) tryAggregateWithNeighbours(s *policy.State, j *Aggregator, current *record.Mitigation, onlyCause bool) (*Draft, RelatedMitigations) {
	wider := p.aggregateWithNeighbours(s, j, current)
	if wider == nil {
		return nil, RelatedMitigations{}
	}
	found, ok := wider.makeEnforceableAndAdmit(s, current, onlyCause)
	if !ok {
		return nil, RelatedMitigations{}
	}
	return wider, found
}

// withOneRule returns a copy of the draft with a single rule. If even that is refused, fewer
// destinations cannot help.
func (p *Draft) withOneRule() *Draft {
	cp := *p
	cp.parts = []attack.Part{{Pieces: p.Cut.Pieces[:1], Matches: p.Variants[:1]}}
	return &cp
}

// tryAggregateTargets aggregates the draft's targets into ever fewer prefixes until it can start,
// and returns the resulting draft and its related mitigations. It returns nil if aggregation does
// not help. The draft must not have been adapted by MakeEnforceable yet.
func (p *Draft) tryAggregateTargets(s *policy.State, current *record.Mitigation, onlyCause bool) (*Draft, RelatedMitigations) {
	for n := len(p.Targets) / 2; n >= 1; n /= 2 {
		trial := *p
		if trial.Reported == nil {
			trial.Reported = p.Targets
		}
		if r := trial.aggregateToFit(s, n, reason.Reason{Code: reason.TooManyPieces}); r.Code != "" {
			continue
		}
		if found, ok := trial.makeEnforceableAndAdmit(s, current, onlyCause); ok {
			return &trial, found
		}
	}
	return nil, RelatedMitigations{}
}

// makeEnforceableAndAdmit makes the draft enforceable, and returns its related mitigations and
// whether it can start immediately, without approval.
func (p *Draft) makeEnforceableAndAdmit(s *policy.State, current *record.Mitigation, onlyCause bool) (RelatedMitigations, bool) {
	if !p.excludeExceptedTargets(s) || p.MakeEnforceable(s).Code != "" || p.ApprovalReason(s).Code != "" {
		return RelatedMitigations{}, false
	}
	found := FindRelatedMitigations(s, p, current, onlyCause)
	return found, found.CheckAdmission(s, p).Code == ""
}

// tryMergeWithSimilar merges the draft with similar active mitigations inside the enclosing prefix
// whose length is bits. The merged draft replaces them, which saves mitigations and, if necessary,
// rules. It tries the nearest mitigation first, and then all of them, up to the number of
// destinations that a mitigation may have. It returns nil if merging does not help.
func (p *Draft) tryMergeWithSimilar(s *policy.State, j *Aggregator, current *record.Mitigation, onlyCause bool, bits int, refusal reason.Reason) (*Draft, RelatedMitigations) {
	around, err := p.Targets[0].Addr().Prefix(min(bits, p.Targets[0].Bits()))
	if err != nil {
		return nil, RelatedMitigations{}
	}
	var similar []*record.Mitigation
	if bits == 0 { // Consider all mitigations of the customer.
		for m := range s.ActiveOf(p.Customer.ID) {
			if m != current && p.isSimilarTo(m) && space.FamilyOf(m.Targets[0]) == space.FamilyOf(around) {
				similar = append(similar, m)
			}
		}
	} else {
		similar, _ = p.similarMitigations(s, current, around)
	}
	// Merging must not cover addresses that a mitigation leaves unprotected.
	similar = slices.DeleteFunc(similar, func(m *record.Mitigation) bool { return len(m.Cut.Unprotected) > 0 })
	if len(similar) == 0 {
		return nil, RelatedMitigations{}
	}
	at := p.Targets[0].Addr()
	slices.SortStableFunc(similar, func(a, b *record.Mitigation) int {
		return cmp.Compare(space.CommonBits(at, b.Targets[0].Addr()), space.CommonBits(at, a.Targets[0].Addr()))
	})
	similar = similar[:min(len(similar), max(1, s.Safeguards().MaxPieces))]
	for _, n := range [...]int{1, len(similar)} {
		if joined, found := p.tryMergeWith(s, j, similar[:n], current, onlyCause, refusal); joined != nil {
			return joined, found
		}
	}
	return nil, RelatedMitigations{}
}

// tryMergeWith returns a draft for the targets of p and of the similar mitigations, aggregated as
// far as is necessary for it to start. It returns nil if that is impossible. refusal is the reason
// why p could not start alone.
func (p *Draft) tryMergeWith(s *policy.State, j *Aggregator, similar []*record.Mitigation, current *record.Mitigation, onlyCause bool, refusal reason.Reason) (*Draft, RelatedMitigations) {
	next := *p
	next.Replaced, next.ReplacedRules = similar, next.ExclusiveRules(s, similar)
	next.Notes = append(slices.Clip(next.Notes), fmt.Sprintf("put together with what is near, for want of room (%s): %s", refusal.Code, refusal.Text))
	targets, reported := slices.Clone(p.Targets), slices.Clone(p.ReportedTargets())
	for _, m := range similar {
		targets, reported = append(targets, m.Targets...), append(reported, ReportedTargetsOf(m)...)
		next.Services = attack.WithServices(next.Services, m.Services)
	}
	targets, reported = space.Outermost(targets), space.Outermost(reported)
	for n := len(targets); n >= 1; n /= 2 {
		trial := next
		trial.Targets = targets
		if n < len(targets) {
			trial.Targets = j.aggregateToAtMost(targets, n)
		}
		if len(trial.Targets) > n {
			break
		}
		trial.Reported = nil
		if !slices.Equal(trial.Targets, reported) {
			trial.Reported = reported
		}
		var r reason.Reason
		trial.Cut, r = CutTarget(s, p.Customer.ID, trial.Targets, s.Safeguards())
		if r.Code != "" || trial.Cut.Rounded {
			continue
		}
		if found, ok := trial.makeEnforceableAndAdmit(s, current, onlyCause); ok {
			return &trial, found
		}
	}
	return nil, RelatedMitigations{}
}

// ExclusiveRules returns the rules of the given mitigations that no other mitigation shares, and
// that are therefore withdrawn when they end. It omits rules whose address family or BGP sessions
// differ from the draft's, because they free no capacity for the draft.
func (p *Draft) ExclusiveRules(s *policy.State, ms []*record.Mitigation) []flowspec.Rule {
	var out []flowspec.Rule
	for _, m := range ms {
		if m.Action.RouteKind() != p.Action.RouteKind() || m.Action.Upstreams != p.Action.Upstreams ||
			space.FamilyOfFirst(m.Targets) != space.FamilyOfFirst(p.Targets) {
			continue
		}
		for i := range m.Rules {
			if claims := s.Claims(m.Action.Key(&m.Rules[i])); len(claims) == 1 && claims[0].Mitigation.ID == m.ID {
				out = append(out, m.Rules[i])
			}
		}
	}
	return out
}

// AddressCountText formats the number of addresses in ps, for example "4 addresses".
func AddressCountText(ps []netip.Prefix) string {
	n := record.AddressCount(ps)
	return fmt.Sprintf("%.10g %s", n, reason.Choose(int(n), "address", "addresses"))
}
