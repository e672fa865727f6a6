package policy

import (
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// fullness says how much is in use of what the plan needs room in: 0 is nothing, 1 all that policies, or signals of its detector,
// may have. It is that of the fullest budget.
func (p *plan) fullness(s *State) float64 {
	sg, pace, full := s.Safeguards(), &s.pace.minute.counts, 0.0
	part := func(used, limit int) {
		if limit > 0 {
			full = max(full, float64(used)/float64(limit))
		}
	}
	shared := func(used, its, limit, reserve int, quota bool) {
		part(used, limit-sg.Kept(limit))
		if most, bounded := p.shareOf(sg, limit, reserve, quota); bounded {
			part(its, most)
		}
	}
	budget := func(used, its, limit int) { shared(used, its, limit, 0, false) }
	quota := func(used, its, limit, reserve int) { shared(used, its, limit, reserve, true) }
	of, _ := s.ofPolicy.Get([]byte(p.policy))
	part(of, p.taken.MaxMitigations)

	started, startedRules := s.StartedBy(p.source)
	here, hereRules := s.StartedFor(p.customer.ID, p.source)
	budget(s.ActiveCount(), started, sg.MaxMitigations)
	budget(s.RulesActive(), startedRules, sg.MaxRules)
	quota(s.ActiveCountOf(p.customer.ID), here, p.customer.MaxMitigations, inventory.MitigationsOfAttack)
	quota(s.RulesOf(p.customer.ID), hereRules, p.customer.MaxRules, inventory.RulesOfAttack)

	k := p.action.RouteKind()
	for r := range s.Holders() {
		if r.Hears(k, p.groups, space.FamilyOf(p.targets[0])) {
			room := s.Room(r)
			shared(room.Routes, s.routesOfSource(p.source, r), room.RoutesStop, 0, p.sole)
			shared(room.Entries, s.entriesOfSource(p.source, r), room.EntriesStop, 0, p.sole)
		}
	}

	for _, b := range [...]struct {
		scope paceScope
		limit int
	}{
		{paceAll, sg.MaxStartsPerMinute},
		{paceOfSource(p.source), sg.MaxStartsPerMinutePerSource},
		{paceRules, sg.MaxRulesPerMinute},
	} {
		used, _ := pace.Get([]byte(b.scope))
		part(used, b.limit)
	}
	return min(full, 1)
}
