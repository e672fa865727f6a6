package offload

import (
	"slices"
	"sort"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/record"
)

// The provider's quota goes to the rules with the most relief. This file corrects that order where
// the stored rates mislead: a flood that the provider hides keeps its last rate after it has ended,
// and one that it does not filter is measured higher the more it filters of the others.

// floodIndex numbers the floods of mitigations. Its zero value is ready for use.
type floodIndex struct {
	matches []flowspec.Match // the first match of each flood
	numbers map[flowspec.Key]int
}

// of returns the number of the flood that the first offloadable rule of m acts on, or -1 if m has no
// such rule.
func (x *floodIndex) of(m *record.Mitigation) int {
	step := m.OffloadableStep()
	if step == nil || len(step.Rules) == 0 {
		return -1
	}
	match := draft.WithoutDestination(step.Rules[0].Match)
	key := match.Key()
	if n, known := x.numbers[key]; known {
		return n
	}
	n := slices.IndexFunc(x.matches, func(other flowspec.Match) bool {
		return record.MostlyCovers(other, match) || record.MostlyCovers(match, other)
	})
	if n < 0 {
		n = len(x.matches)
		x.matches = append(x.matches, match)
	}
	if x.numbers == nil {
		x.numbers = map[flowspec.Key]int{}
	}
	x.numbers[key] = n
	return n
}

// offloadOf returns the planned offload of m to the provider.
func (p *providerPlan) offloadOf(m *record.Mitigation) record.Offload {
	o, _ := p.plannedVersion(m).OffloadTo(p.upstream.Name)
	return o
}

// offloadedBefore returns the planned versions of the mitigations whose offloads to the provider are
// older than this decision, and stay in force.
func (p *providerPlan) offloadedBefore() []*record.Mitigation {
	var all []*record.Mitigation
	for m := range p.s.Offloaded() {
		if p.isOffloaded(m) && p.offloadOf(m).Since.Before(p.e.At) {
			all = append(all, p.plannedVersion(m))
		}
	}
	return all
}

// preferRunningFloods moves the floods that have been seen since the circuit last had room into a new
// episode, if that finds room for more of their rules. A flood that thereby loses its rules, but
// continues, is reported again and joins that episode.
func (p *providerPlan) preferRunningFloods() {
	episode := laterOf(p.episode, p.load.Relieved)
	all := slices.Concat(p.offloadedBefore(), p.trials)
	var floods floodIndex
	running := map[int]bool{}
	var reported []*record.Mitigation
	for _, m := range all {
		isSeen := p.isReported(m) && !p.isReportOutdated(m)
		if isSeen {
			reported = append(reported, m)
		}
		if isSeen || p.offloadOf(m).Since.After(episode) {
			running[floods.of(m)] = true
		}
	}
	var promoted []*record.Mitigation
	for _, m := range all {
		if o := p.offloadOf(m); running[floods.of(m)] && o.Episode.Before(episode) {
			o.Episode = episode
			next := *m
			putOffload(p.s, &next, o, p.e)
			promoted = append(promoted, &next)
		}
	}
	if len(promoted) == 0 || len(promoted) == len(all) {
		return // The order would stay the same.
	}
	unfiltered := func(use quotaUse) (rate flowspec.BytesPerSecond) {
		for _, m := range reported {
			if use.overQuota[m.ID] > 0 {
				rate += p.offloadOf(m).Relief
			}
		}
		return rate
	}
	least := lifecycle.MinAttackShare * p.upstream.Capacity
	if before := unfiltered(p.quotaUse()); before < least || before-unfiltered(p.quotaUse(promoted...)) < least {
		return
	}
	for _, m := range promoted {
		*p.mutableCopy(m) = *m
	}
}

// dropTrialsThatDisplaceEquals removes the trials that would only take the place of other victims of
// their own flood. Such an exchange brings no relief, and the displaced victims would return in turn.
func (p *providerPlan) dropTrialsThatDisplaceEquals() {
	var floods floodIndex
	incumbents := p.offloadedBefore()
	equals := p.trialsWithoutPrecedence(&floods, incumbents)
	if len(equals) == 0 {
		return
	}
	contested := map[int]bool{}
	for _, m := range equals {
		contested[floods.of(m)] = true
	}
	p.trials = slices.DeleteFunc(p.trials, func(m *record.Mitigation) bool { return slices.Contains(equals, m) })
	before := p.quotaUse().overQuota
	displaces := func(n int) bool {
		after := p.quotaUse(equals[:n+1]...).overQuota
		return slices.ContainsFunc(incumbents, func(m *record.Mitigation) bool { return contested[floods.of(m)] && after[m.ID] > before[m.ID] })
	}
	// Each test allocates the whole quota, so the two cases of a steady flood are tried first.
	switch {
	case displaces(0):
	case !displaces(len(equals) - 1):
		p.trials = append(p.trials, equals...)
	default:
		p.trials = append(p.trials, equals[:sort.Search(len(equals), displaces)]...)
	}
}

// trialsWithoutPrecedence returns the trials that have no better claim to the quota than the
// incumbents of their flood. A trial has one if its flood has moved on to it, or if its attack stands
// out, both from an incumbent's and from those of the other trials, which are measured at the same time.
func (p *providerPlan) trialsWithoutPrecedence(floods *floodIndex, incumbents []*record.Mitigation) []*record.Mitigation {
	weakest := map[int]flowspec.BytesPerSecond{}
	for _, m := range incumbents {
		relief := p.offloadOf(m).Relief
		if least, known := weakest[floods.of(m)]; !known || relief < least {
			weakest[floods.of(m)] = relief
		}
	}
	rivals := map[int][]flowspec.BytesPerSecond{} // descending, like the trials
	for _, m := range p.trials {
		rivals[floods.of(m)] = append(rivals[floods.of(m)], p.offloadOf(m).Relief)
	}
	var newcomers []*record.Mitigation
	if former := p.formerVictims(); len(former) > 0 {
		newcomers = p.newVictims(former[0])
	}
	var equals []*record.Mitigation
	for _, m := range p.trials {
		usual, contested := weakest[floods.of(m)]
		if rates := rivals[floods.of(m)]; len(rates) > 1 {
			usual = max(usual, rates[len(rates)/2])
		}
		standsOut := p.offloadOf(m).Relief > rerankFactor*usual
		if contested && !standsOut && !p.merging[m.ID] && !p.returnsFromDisplacement(m) && !slices.Contains(newcomers, m) {
			equals = append(equals, m)
		}
	}
	return equals
}
