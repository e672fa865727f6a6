package offload

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"sort"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// reportedWithin is the age up to which a report shows that a flood still reaches us.
const reportedWithin = 15 * time.Second

// providerPlan holds the tentative changes at the provider of one full circuit.
type providerPlan struct {
	s        *policy.State
	upstream *inventory.Upstream
	load     record.LinkLoad
	e        policy.Entry
	// changed holds unshared copies of the mitigations that the decision changes in any case.
	changed []*record.Mitigation
	// trials holds copies of further mitigations with a new offload. A trial is stored only if the
	// provider gets at least one of its rules. It overrides an entry of changed with the same ID.
	trials []*record.Mitigation
	// merging is true for the mitigations that gain or lose a merged rule, or on which one depends.
	merging map[record.MitigationID]bool
	// reportedAt holds the time of the latest report for each mitigation that has one.
	reportedAt map[record.MitigationID]time.Time
	// lastOffload is the time of the provider's latest offload before this decision.
	lastOffload time.Time
	// episode is the latest Episode of the provider's offloads before this decision.
	episode time.Time
}

// newProviderPlan returns a plan for the provider whose circuit the load fills. The argument
// changed holds the mitigations that the decision has changed so far.
func newProviderPlan(s *policy.State, load record.LinkLoad, reports []record.AttackReport, changed []*record.Mitigation, e policy.Entry) *providerPlan {
	u, _ := s.Upstream(load.Upstream)
	p := &providerPlan{
		s: s, upstream: load.Present(u), load: load, e: e, changed: changed,
		merging: map[record.MitigationID]bool{}, reportedAt: map[record.MitigationID]time.Time{},
	}
	for _, r := range reports {
		p.reportedAt[r.ID] = r.At
	}
	for m := range s.Offloaded() {
		o, _ := m.OffloadTo(u.Name)
		p.lastOffload = laterOf(p.lastOffload, o.Since)
		p.episode = laterOf(p.episode, o.Episode)
	}
	return p
}

func laterOf(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// plannedVersion returns m with the changes that are planned so far.
func (p *providerPlan) plannedVersion(m *record.Mitigation) *record.Mitigation {
	return latestVersion(p.trials, latestVersion(p.changed, m))
}

// isOffloaded reports whether the planned version of m has an offload in force at the provider.
func (p *providerPlan) isOffloaded(m *record.Mitigation) bool {
	return slices.Contains(p.plannedVersion(m).OffloadedTo(), p.upstream.Name)
}

// isReported reports whether a recent report shows that the flood of m still reaches us.
func (p *providerPlan) isReported(m *record.Mitigation) bool {
	return p.e.At.Sub(p.reportedAt[m.ID]) <= reportedWithin
}

// mutableCopy returns the planned version of m as an unshared copy.
func (p *providerPlan) mutableCopy(m *record.Mitigation) *record.Mitigation {
	if stored, _ := p.s.Mitigation(m.ID); p.plannedVersion(stored) == stored {
		p.changed = append(p.changed, new(*stored))
	}
	return p.plannedVersion(m)
}

// quotaUse describes how the rules of mitigations fit into the quotas of a provider's routers.
type quotaUse struct {
	placed    map[record.MitigationID]bool // true if a rule is sent, by itself or merged
	overQuota map[record.MitigationID]int  // number of own rules for which there is no room
	parts     []record.ProviderRule        // the parts of merged rules that are sent
	// unsupported is true if a profile cannot express one of the own rules, and nothing replaces it.
	unsupported map[record.MitigationID]bool
	// partsOverQuota is true for the holders of merged rules with a part for which there is no room.
	partsOverQuota map[record.MitigationID]bool
	room           int // the smallest of the routers' quotas
}

// quotaUse returns the use of the quota with the planned changes and the given further ones.
func (p *providerPlan) quotaUse(further ...*record.Mitigation) quotaUse {
	use := quotaUse{
		placed: map[record.MitigationID]bool{}, overQuota: map[record.MitigationID]int{},
		unsupported: map[record.MitigationID]bool{}, partsOverQuota: map[record.MitigationID]bool{}, room: math.MaxInt,
	}
	for _, router := range p.s.ProviderRouters(p.upstream) {
		use.room = min(use.room, p.s.Room(router).RoutesStop)
		for _, rule := range p.s.ProviderRules(router, slices.Concat(p.changed, p.trials, further)...) {
			for _, id := range rule.Replaces {
				use.placed[id] = true
			}
			if rule.Omitted == "" {
				use.placed[rule.Mitigation.ID] = true
			}
			if rule.Omitted == "" && rule.Merged != nil {
				use.parts = append(use.parts, rule)
			}
			switch {
			case rule.OverQuota && rule.Merged != nil:
				use.partsOverQuota[rule.Mitigation.ID] = true
			case rule.OverQuota:
				use.overQuota[rule.Mitigation.ID]++
			case rule.Unsupported && rule.Merged == nil:
				use.unsupported[rule.Mitigation.ID] = true
			}
		}
	}
	return use
}

// acceptedCandidates returns the trials that a changed merged rule needs, and further ones of which the
// provider gets at least one rule, until there are maxOffloads.
func (p *providerPlan) acceptedCandidates() []*record.Mitigation {
	if len(p.trials) == 0 {
		return nil
	}
	placed := p.quotaUse().placed
	var accepted []*record.Mitigation
	for _, m := range p.trials {
		if p.merging[m.ID] || (placed[m.ID] && len(accepted) < maxOffloads) {
			accepted = append(accepted, m)
		}
	}
	return accepted
}

// freeQuotaForNewVictims frees the quota that former victims occupy, as far as new victims need it.
// The provider's filter hides whether an earlier flood has ended, so its rules are only suspended
// for an early probe, the oldest first. If that flood continues, it returns and competes by rate.
func (p *providerPlan) freeQuotaForNewVictims() {
	var newest time.Time
	var hasRate bool
	// The other trials must not claim the freed quota, or a steady carpet-bombing attack would
	// exchange all of its rules whenever one more victim is detected.
	probes := p.formerVictims()
	if len(probes) == 0 {
		return
	}
	newcomers := *p
	newcomers.trials = p.newVictims(probes[0])
	for _, m := range newcomers.trials {
		o, _ := m.OffloadTo(p.upstream.Name)
		hasRate = hasRate || o.Relief > 0
		newest = laterOf(newest, latestAttackStart(m))
	}
	isFormer := map[record.MitigationID]bool{}
	for _, m := range probes {
		isFormer[m.ID] = true
	}
	probes = slices.DeleteFunc(probes, func(m *record.Mitigation) bool {
		o, _ := m.OffloadTo(p.upstream.Name)
		return !newest.After(o.Since.Add(waveLength)) || (o.Relief > 0 && !hasRate)
	})
	if len(probes) == 0 {
		return
	}
	probes = newcomers.sortMergedVictimsLast(probes)
	// Rules of former victims that have no room are no reason to displace other former victims.
	overflowAfter := func(n int) (rules int) {
		for id, count := range newcomers.quotaUse(probes[:n]...).overQuota {
			if !isFormer[id] {
				rules += count
			}
		}
		return rules
	}
	least := overflowAfter(len(probes))
	needed := sort.Search(len(probes), func(n int) bool { return overflowAfter(n) <= least })
	for _, probe := range newcomers.withRoomForMovingRules(probes[:needed], probes[needed:]) {
		*p.mutableCopy(probe) = *probe
	}
}

// newVictims returns the trials whose attacks began after the mitigation former was offloaded. It
// omits those of a flood that still hits an earlier victim, because that flood has not moved on.
func (p *providerPlan) newVictims(former *record.Mitigation) []*record.Mitigation {
	var floods floodIndex
	steady := map[int]bool{}
	for _, m := range p.trials {
		if p.isReported(m) && !p.attackBeganAfterOffload(m, former) && !p.returnsFromDisplacement(m) {
			steady[floods.of(m)] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(p.trials), func(m *record.Mitigation) bool {
		return !p.attackBeganAfterOffload(m, former) || (steady[floods.of(m)] && floods.of(m) == floods.of(former))
	})
}

// returnsFromDisplacement reports whether the trial's previous offload made room for a newer victim.
func (p *providerPlan) returnsFromDisplacement(trial *record.Mitigation) bool {
	stored, _ := p.s.Mitigation(trial.ID)
	before, _ := stored.OffloadTo(p.upstream.Name)
	return wasDisplaced(before)
}

// withRoomForMovingRules returns the chosen probes, and as many of the others as the merged rules of
// moving floods need to cover the most addresses. The narrow rules of former victims would otherwise
// take the quota from the wide parts in which the next victims are. A victim is spared if the
// circuit has not had room since its offload, or if its flood has returned in an earlier probe.
func (p *providerPlan) withRoomForMovingRules(chosen, others []*record.Mitigation) []*record.Mitigation {
	var moving []flowspec.Match
	for _, r := range p.s.MergedRules() {
		if r.Moving && r.Upstream == p.upstream.Name {
			moving = append(moving, r.Match)
		}
	}
	probes := slices.Clone(chosen)
	for _, m := range others {
		o, _ := m.OffloadTo(p.upstream.Name)
		isVictim := slices.ContainsFunc(moving, func(match flowspec.Match) bool { return isVictimOf(m, match) })
		isFirstHold := o.Hold.For <= lifecycle.NextHoldLength(0, p.s.Safeguards())
		if isVictim && isFirstHold && p.load.Relieved.After(o.Since) {
			probes = append(probes, m)
		}
	}
	if len(probes) == len(chosen) {
		return chosen
	}
	coveredAfter := func(n int) (addresses float64) {
		for _, part := range p.quotaUse(probes[:n]...).parts {
			if destination, _ := part.Rule.Match.Destination(); part.Merged.Moving {
				addresses += space.SizeOf([]netip.Prefix{destination})
			}
		}
		return addresses
	}
	most := coveredAfter(len(probes))
	further := sort.Search(len(probes)-len(chosen), func(n int) bool { return coveredAfter(len(chosen)+n) >= most })
	return probes[:len(chosen)+further]
}

// isVictimOf reports whether the match selects the flood that one of the rules of m acts on.
func isVictimOf(m *record.Mitigation, match flowspec.Match) bool {
	return slices.ContainsFunc(m.OffloadableRules(), func(r flowspec.Rule) bool { return record.MostlyCovers(match, r.Match) })
}

// sortMergedVictimsLast moves the victims of merged rules to the end of the probes, those of the
// narrowest part first. A part ranks by its offloaded victims, so it loses its place in the quota
// with them. If the plan's trials are only further victims of a flood that does not move, that
// flood evidently continues, and its merged victims are removed from the probes.
func (p *providerPlan) sortMergedVictimsLast(probes []*record.Mitigation) []*record.Mitigation {
	width := map[record.MitigationID]float64{}
	continues := map[record.MitigationID]bool{}
	for _, part := range p.quotaUse().parts {
		isOtherFlood := func(m *record.Mitigation) bool { return !isVictimOf(m, part.Merged.Match) }
		steady := !part.Merged.Moving && !slices.ContainsFunc(p.trials, isOtherFlood)
		destination, _ := part.Rule.Match.Destination()
		for _, id := range part.Replaces {
			width[id] = max(width[id], space.SizeOf([]netip.Prefix{destination}))
			continues[id] = continues[id] || steady
		}
	}
	probes = slices.DeleteFunc(probes, func(m *record.Mitigation) bool { return continues[m.ID] })
	slices.SortStableFunc(probes, func(a, b *record.Mitigation) int { return cmp.Compare(width[a.ID], width[b.ID]) })
	return probes
}

// probeStart returns the time at which the suspended offload o was withdrawn from the provider.
func probeStart(o record.Offload) time.Time { return o.Hold.Until.Add(-record.ProbeTime) }

// wasDisplaced reports whether o was suspended before the end of its hold, to make room for a newer
// victim.
func wasDisplaced(o record.Offload) bool {
	return o.Lifted && probeStart(o).Before(o.Since.Add(o.Hold.For))
}

// floodMayContinue reports whether there is a sign that the flood of the displaced mitigation m
// continues. One sign is a new report. Some detectors report an attack only once, so another is a
// circuit that stays full, unless a flood that has moved on explains that.
func (p *providerPlan) floodMayContinue(m *record.Mitigation) bool {
	o, _ := m.OffloadTo(p.upstream.Name)
	displacedAt := probeStart(o)
	if p.reportedAt[m.ID].After(displacedAt) {
		return true
	}
	staysFull := p.load.At.Sub(laterOf(displacedAt, p.load.Relieved)) >= reportedWithin
	relievedWithoutIt := p.load.Relieved.After(displacedAt)
	hasNewVictim := p.load.At.Sub(p.lastOffload) < reportedWithin
	return staysFull && (!relievedWithoutIt || !hasNewVictim)
}

// attackBeganAfterOffload reports whether the attack of the trial began after the mitigation former was
// offloaded. That is not the case for a flood that merely became visible again in a probe.
func (p *providerPlan) attackBeganAfterOffload(trial, former *record.Mitigation) bool {
	began := latestAttackStart(trial)
	stored, _ := p.s.Mitigation(trial.ID)
	if probe, ok := latestVersion(p.changed, stored).OffloadTo(p.upstream.Name); ok {
		if began.Before(probeStart(probe).Add(record.OffloadSettles)) {
			return false
		}
	}
	o, _ := former.OffloadTo(p.upstream.Name)
	return began.After(o.Since.Add(waveLength))
}

// formerVictims returns the automatic mitigations that are offloaded to the provider and whose
// attacks are no longer reported, the oldest offload first. Each is a copy in which the offload is
// suspended for a probe. The holder of a merged rule is omitted, because the probe would withdraw
// that rule too.
func (p *providerPlan) formerVictims() []*record.Mitigation {
	var probes []*record.Mitigation
	since := map[record.MitigationID]time.Time{}
	for stored := range p.s.Offloaded() {
		m := *p.plannedVersion(stored)
		o, offloaded := m.OffloadTo(p.upstream.Name)
		holdsMergedRule := slices.ContainsFunc(m.Merged, func(r record.MergedRule) bool { return r.Upstream == o.Upstream && !r.Suspended })
		if !offloaded || o.Lifted || !o.Since.Before(p.e.At) || m.Origin != record.FromPolicy || p.isReported(&m) || holdsMergedRule {
			continue
		}
		o.Lifted = true
		o.Hold.Until = p.e.At.Add(record.ProbeTime)
		putOffload(p.s, &m, o, p.e)
		text := fmt.Sprintf("the mitigation's rules are withdrawn from %s to free quota for a newer attack: they return if the earlier flood continues", o.Upstream)
		m.AddEvent(record.Event{At: p.e.At, What: record.EventOffloaded, By: p.e.By, Code: reason.Probe, Text: text})
		probes = append(probes, &m)
		since[m.ID] = o.Since
	}
	slices.SortStableFunc(probes, func(a, b *record.Mitigation) int { return since[a.ID].Compare(since[b.ID]) })
	return probes
}
