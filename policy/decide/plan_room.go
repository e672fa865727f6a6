package decide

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
	"github.com/tidegate/tidegate/policy/space"
)

// isCapacityRefusal reports whether the code denotes an exhausted budget or quota, so that fewer
// mitigations or rules might be admitted.
func lacksRoom(c reason.Code) bool {
	return slices.Contains([]reason.Code{
		reason.RouterBudget, reason.RouterEntries, reason.CustomerQuota, reason.PolicyLimit, reason.MitigationLimit, reason.OperatorShare, reason.SourceShare,
		reason.UpstreamRoutes,
	}, c)
}

// admitOrAggregate returns the draft to start and its related mitigations, or a refusal. The draft
// is either p or an aggregate of p with neighbouring mitigations. If capacity is lacking, it also
// tries fewer destinations and merging with similar mitigations.
//
// unfitted is p before makeEnforceable, and found holds the mitigations related to p. An aggregate
// that would need approval is not used, because the neighbouring addresses would have to wait with
// it.
func (p *draft) findRoom(s *policy.State, plain *draft, found surveyed, current *policy.Mitigation, alone bool) (*draft, surveyed, reason.Reason) {
	if p.taken == nil || p.action.Kind == attack.RTBH || p.proposed {
		// An address must not be blackholed for its neighbours' sake.
		return p, found, found.admit(s, p)
	}
	j, full := plain.joiner(s), p.fullness(s)
	if _, always := p.taken.Aggregates(p.vector); always || full > inventory.HalfFull {
		j.how = j.how.Under(full)
		if wider, around := plain.gathering(s, &j, current, alone); wider != nil {
			return wider, around, reason.Reason{}
		}
	}
	r := found.admit(s, p)
	if !lacksRoom(r.Code) {
		return p, found, r
	}
	if least := p.withOneRule(); len(p.targets) > 1 && found.admit(s, least).Code == "" {
		if roomy, around := plain.joinTargets(s, current, alone); roomy != nil {
			return roomy, around, reason.Reason{}
		}
	}
	for _, how := range [...]inventory.Aggregate{j.how, p.taken.WidestAggregate()} {
		j = plain.joinerFor(s, how.Under(1))
		if wider, around := plain.gathering(s, &j, current, alone); wider != nil {
			return wider, around, reason.Reason{}
		}
		if joined, around := plain.joinMitigations(s, &j, current, alone, j.widest, r); joined != nil {
			return joined, around, reason.Reason{}
		}
	}
	if j.widest < p.targets[0].Addr().BitLen() { // The policy permits aggregating host addresses.
		if joined, around := plain.joinMitigations(s, &j, current, alone, 0, r); joined != nil {
			return joined, around, reason.Reason{}
		}
	}
	if r.Code == reason.SourceShare && p.doesLittleHarm() {
		p.extra = true
		if r = found.admit(s, p); r.Code == "" {
			p.notes = append(slices.Clip(p.notes), fmt.Sprintf("%s fills more than its share of a budget (source_share); this was started all the same, since it does little harm if that detector is wrong", p.source))
		}
	}
	return p, found, r
}

// isLowRisk reports whether the draft does little harm if its detector is wrong. No escalation step
// may be stronger than a rate limit, except for a discard of reflected responses and fragments to
// single addresses. Only such drafts may exceed their detector's share of a budget. They are
// typical of a wave of attacks on many customers, which cannot be aggregated.
func (p *draft) doesLittleHarm() bool {
	actions := []attack.Action{p.action}
	for _, step := range p.ladder {
		actions = append(actions, step.Action)
	}
	info, _ := attack.InfoOf(p.vector)
	answers := len(info.SourcePorts) > 0 &&
		!slices.ContainsFunc(p.cut.Pieces, func(at netip.Prefix) bool { return !at.IsSingleIP() }) &&
		!slices.ContainsFunc(p.variants, func(m flowspec.Match) bool {
			_, ports := m.Component(flowspec.SourcePort)
			return !ports && !onlyLaterFragments(&m)
		})
	return !slices.ContainsFunc(actions, func(a attack.Action) bool {
		return a.Holds() == attack.HoldAll && (a.Kind != attack.Discard || !answers)
	})
}

// tryAggregateWithNeighbours returns the result of aggregateWithNeighbours for the unfitted draft,
// and its related mitigations, if it can start immediately. Otherwise it returns nil.
func (p *draft) gathering(s *policy.State, j *joiner, current *policy.Mitigation, alone bool) (*draft, surveyed) {
	wider := p.gather(s, j, current)
	if wider == nil {
		return nil, surveyed{}
	}
	found, ok := wider.fitAndSurvey(s, current, alone)
	if !ok {
		return nil, surveyed{}
	}
	return wider, found
}

// withOneRule returns a copy of the draft with a single rule. If even that is refused, fewer
// destinations cannot help.
func (p *draft) withOneRule() *draft {
	cp := *p
	cp.parts = []attack.Part{{Pieces: p.cut.Pieces[:1], Matches: p.variants[:1]}}
	return &cp
}

// tryAggregateTargets aggregates the targets of the unfitted draft until it can start, and returns
// the resulting draft and its related mitigations. It returns nil if aggregation does not help.
func (p *draft) joinTargets(s *policy.State, current *policy.Mitigation, alone bool) (*draft, surveyed) {
	for n := len(p.targets) / 2; n >= 1; n /= 2 {
		trial := *p
		if trial.reported == nil {
			trial.reported = p.targets
		}
		if r := trial.squeeze(s, n, reason.Reason{Code: reason.TooManyPieces}); r.Code != "" {
			continue
		}
		if found, ok := trial.fitAndSurvey(s, current, alone); ok {
			return &trial, found
		}
	}
	return nil, surveyed{}
}

// fitAndAdmit makes the draft enforceable, and returns its related mitigations and whether it can
// start immediately, without approval.
func (p *draft) fitAndSurvey(s *policy.State, current *policy.Mitigation, alone bool) (surveyed, bool) {
	if !p.leaveOutExcepted(s) || p.fit(s).Code != "" || p.approval(s).Code != "" {
		return surveyed{}, false
	}
	found := findOverlaps(s, p, current, alone)
	return found, found.admit(s, p).Code == ""
}

// tryMergeWithSimilar merges the unfitted draft with similar active mitigations within the
// enclosing prefix of length bits. The result replaces them, which saves mitigations and, if
// necessary, rules. It first tries the nearest one, and then all of them, up to the number of
// destinations that a mitigation may have. It returns nil if merging does not help.
func (p *draft) joinMitigations(s *policy.State, j *joiner, current *policy.Mitigation, alone bool, bits int, why reason.Reason) (*draft, surveyed) {
	around, err := p.targets[0].Addr().Prefix(min(bits, p.targets[0].Bits()))
	if err != nil {
		return nil, surveyed{}
	}
	var kin []*policy.Mitigation
	if bits == 0 { // Consider all mitigations of the customer.
		for m := range s.ActiveOf(p.customer.ID) {
			if m != current && p.treatsAlike(m) && space.FamilyOf(m.Targets[0]) == space.FamilyOf(around) {
				kin = append(kin, m)
			}
		}
	} else {
		kin, _ = p.family(s, current, around)
	}
	// Merging must not cover addresses that a mitigation leaves unprotected.
	kin = slices.DeleteFunc(kin, func(m *policy.Mitigation) bool { return len(m.Cut.Unprotected) > 0 })
	if len(kin) == 0 {
		return nil, surveyed{}
	}
	at := p.targets[0].Addr()
	slices.SortStableFunc(kin, func(a, b *policy.Mitigation) int {
		return cmp.Compare(space.CommonBits(at, b.Targets[0].Addr()), space.CommonBits(at, a.Targets[0].Addr()))
	})
	kin = kin[:min(len(kin), max(1, s.Safeguards().MaxPieces))]
	for _, n := range [...]int{1, len(kin)} {
		if joined, found := p.joinWith(s, j, kin[:n], current, alone, why); joined != nil {
			return joined, found
		}
	}
	return nil, surveyed{}
}

// tryMergeWith returns a draft for the targets of p and of the similar mitigations, aggregated as
// far as is necessary for it to start. It returns nil if that is impossible. refusal is the reason
// why p could not start alone.
func (p *draft) joinWith(s *policy.State, j *joiner, kin []*policy.Mitigation, current *policy.Mitigation, alone bool, why reason.Reason) (*draft, surveyed) {
	next := *p
	next.gathered, next.has = kin, next.soleRules(s, kin)
	next.notes = append(slices.Clip(next.notes), fmt.Sprintf("put together with what is near, for want of room (%s): %s", why.Code, why.Text))
	targets, reported := slices.Clone(p.targets), slices.Clone(p.extent())
	for _, m := range kin {
		targets, reported = append(targets, m.Targets...), append(reported, reportedExtent(m)...)
		next.services = attack.WithServices(next.services, m.Services)
	}
	targets, reported = space.Outermost(targets), space.Outermost(reported)
	for n := len(targets); n >= 1; n /= 2 {
		trial := next
		if trial.targets = targets; n < len(targets) {
			trial.targets = j.fewer(targets, n)
		}
		if len(trial.targets) > n {
			break
		}
		trial.reported = nil
		if !slices.Equal(trial.targets, reported) {
			trial.reported = reported
		}
		var r reason.Reason
		if trial.cut, r = CutTarget(s, p.customer.ID, trial.targets, s.Safeguards()); r.Code != "" || trial.cut.Rounded {
			continue
		}
		if found, ok := trial.fitAndSurvey(s, current, alone); ok {
			return &trial, found
		}
	}
	return nil, surveyed{}
}

// exclusiveRules returns the rules of ms that no other mitigation shares, and that are therefore
// withdrawn when ms end. It omits rules of another address family or for other BGP sessions than
// the draft's, because they free no capacity for the draft.
func (p *draft) soleRules(s *policy.State, ms []*policy.Mitigation) []flowspec.Rule {
	var out []flowspec.Rule
	for _, m := range ms {
		if m.Action.RouteKind() != p.action.RouteKind() || m.Action.Upstreams != p.action.Upstreams ||
			space.FamilyOfFirst(m.Targets) != space.FamilyOfFirst(p.targets) {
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

// addressCountText formats the number of addresses in ps, for example "4 addresses".
func counted(ps []netip.Prefix) string {
	n := policy.AddressCount(ps)
	return fmt.Sprintf("%.10g %s", n, reason.Choose(int(n), "address", "addresses"))
}
