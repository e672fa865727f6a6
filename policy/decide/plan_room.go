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

// lacksRoom reports whether something is refused for want of room, so that fewer mitigations or rules may find it.
func lacksRoom(c reason.Code) bool {
	return slices.Contains([]reason.Code{
		reason.RouterBudget, reason.RouterEntries, reason.CustomerQuota, reason.PolicyLimit, reason.MitigationLimit, reason.OperatorShare, reason.SourceShare,
		reason.UpstreamRoutes,
	}, c)
}

// findRoom finds out whether p may begin, or in its place one that gathers what is around it, or, where there is no room,
// one with fewer destinations, or one together with its neighbours. Plain is p before it was fitted, found what stands around
// p. What would await a second person gathers nothing: the addresses around would wait with it.
func (p *draft) findRoom(s *policy.State, plain *draft, found surveyed, current *policy.Mitigation, alone bool) (*draft, surveyed, reason.Reason) {
	if p.taken == nil || p.action.Kind == attack.RTBH || p.proposed { // nobody is blackholed for the neighbours' sake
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
	if j.widest < p.targets[0].Addr().BitLen() { // the policy joins hosts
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

// doesLittleHarm reports whether it costs a customer little if the detector is wrong: at each step a rate limit, or a discard, to single
// addresses, of what the vector says are answers and of fragments. A detector that misbehaves gets no more than that beyond its share;
// a flood of attacks on many customers, of which nothing can be joined, looks like this.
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

// gathering is what the draft, not yet fitted, gathers if that may begin at once, and what stands around it then; else nil.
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

// withOneRule is the draft with one rule: what is refused even then is not helped by fewer destinations.
func (p *draft) withOneRule() *draft {
	cp := *p
	cp.parts = []attack.Part{{Pieces: p.cut.Pieces[:1], Matches: p.variants[:1]}}
	return &cp
}

// joinTargets is the draft, not yet fitted, with its targets joined further until there is room for it; nil if that does not help.
// Found is what stands around it then.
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

// fitAndSurvey fits the draft and reports whether it may begin at once, and what stands around it then.
func (p *draft) fitAndSurvey(s *policy.State, current *policy.Mitigation, alone bool) (surveyed, bool) {
	if !p.leaveOutExcepted(s) || p.fit(s).Code != "" || p.approval(s).Code != "" {
		return surveyed{}, false
	}
	found := findOverlaps(s, p, current, alone)
	return found, found.admit(s, p).Code == ""
}

// joinMitigations is the draft, not yet fitted, together with active mitigations of its kind within a prefix of so many bits, whose place it
// takes, so that there are fewer, and if need be fewer rules: with the nearest one, or with all, but no more than one mitigation may
// have destinations. It returns nil if that does not help.
func (p *draft) joinMitigations(s *policy.State, j *joiner, current *policy.Mitigation, alone bool, bits int, why reason.Reason) (*draft, surveyed) {
	around, err := p.targets[0].Addr().Prefix(min(bits, p.targets[0].Bits()))
	if err != nil {
		return nil, surveyed{}
	}
	var kin []*policy.Mitigation
	if bits == 0 { // all of the customer's
		for m := range s.ActiveOf(p.customer.ID) {
			if m != current && p.treatsAlike(m) && space.FamilyOf(m.Targets[0]) == space.FamilyOf(around) {
				kin = append(kin, m)
			}
		}
	} else {
		kin, _ = p.family(s, current, around)
	}
	kin = slices.DeleteFunc(kin, func(m *policy.Mitigation) bool { return len(m.Cut.Unprotected) > 0 }) // what it leaves alone stays alone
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

// joinWith is the draft for its targets and those of kin, joined as far as it takes.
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

// soleRules are the rules of mitigations that no other mitigation has as well: what routers hear no more without them. Those of another
// family, or that go to other sessions than the draft's, make no room for the draft.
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

// counted says how many addresses there are in words.
func counted(ps []netip.Prefix) string {
	n := policy.AddressCount(ps)
	return fmt.Sprintf("%.10g %s", n, reason.Choose(int(n), "address", "addresses"))
}
