package decide

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// budgetUtilization returns the utilization of the fullest budget that the draft needs, from 0
// (empty) to 1 (all that policies or the draft's detector may use).
func (p *draft) budgetUtilization(s *policy.State) float64 {
	sg := s.Safeguards()
	full := 0.0
	part := func(used, limit int) {
		if limit > 0 {
			full = max(full, float64(used)/float64(limit))
		}
	}
	shared := func(used, usedBySource, limit, reserve int, quota bool) {
		part(used, limit-sg.Kept(limit))
		if most, bounded := p.sourceShareOf(sg, limit, reserve, quota); bounded {
			part(usedBySource, most)
		}
	}
	budget := func(used, usedBySource, limit int) { shared(used, usedBySource, limit, 0, false) }
	quota := func(used, usedBySource, limit, reserve int) { shared(used, usedBySource, limit, reserve, true) }
	part(s.ActiveCountOfPolicy(p.policyName), p.selectedPolicy.MaxMitigations)

	started, startedRules := s.StartedBy(p.source)
	here, hereRules := s.StartedFor(p.customer.ID, p.source)
	budget(s.ActiveCount(), started, sg.MaxMitigations)
	budget(s.RulesActive(), startedRules, sg.MaxRules)
	quota(s.ActiveCountOf(p.customer.ID), here, p.customer.MaxMitigations, inventory.MitigationsOfAttack)
	quota(s.RulesOf(p.customer.ID), hereRules, p.customer.MaxRules, inventory.RulesOfAttack)

	k := p.action.RouteKind()
	for r := range s.RuleTables() {
		if r.Hears(k, p.groups, space.FamilyOf(p.targets[0])) {
			room := s.Room(r)
			shared(room.Routes, s.RoutesOfSource(p.source, r), room.RoutesStop, 0, p.soleDetector)
			shared(room.Entries, s.EntriesOfSource(p.source, r), room.EntriesStop, 0, p.soleDetector)
		}
	}

	for _, b := range [...]struct {
		scope policy.PaceScope
		limit int
	}{
		{policy.PaceAll, sg.MaxStartsPerMinute},
		{policy.PaceOfSource(p.source), sg.MaxStartsPerMinutePerSource},
		{policy.PaceRules, sg.MaxRulesPerMinute},
	} {
		part(s.Pace(b.scope), b.limit)
	}
	return min(full, 1)
}
