package decide

import (
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// reportedWithin is the age up to which a report shows that a flood still reaches us.
const reportedWithin = 15 * time.Second

// providerPlan holds the tentative changes at the provider of one full circuit.
type providerPlan struct {
	s        *policy.State
	upstream *inventory.Upstream
	load     policy.LinkLoad
	e        policy.Entry
	// changed holds unshared copies of the mitigations that the decision changes in any case.
	changed []*policy.Mitigation
	// trials holds copies of further mitigations with a new offload. A trial is stored only if the
	// provider gets at least one of its rules. It overrides an entry of changed with the same ID.
	trials []*policy.Mitigation
	// merging is true for the mitigations that gain or lose a merged rule.
	merging map[policy.MitigationID]bool
}

// current returns m with the changes that are planned so far.
func (p *providerPlan) current(m *policy.Mitigation) *policy.Mitigation {
	return latestVersion(p.trials, latestVersion(p.changed, m))
}

// modifiable returns the planned version of m as an unshared copy.
func (p *providerPlan) modifiable(m *policy.Mitigation) *policy.Mitigation {
	if stored, _ := p.s.Mitigation(m.ID); p.current(stored) == stored {
		p.changed = append(p.changed, new(*stored))
	}
	return p.current(m)
}

// quotaUse describes how the rules of mitigations fit into the quotas of a provider's routers.
type quotaUse struct {
	placed    map[policy.MitigationID]bool // true if a rule is sent, by itself or merged
	overQuota map[policy.MitigationID]int  // number of own rules for which there is no room
}

// quotaUse returns the use of the quota with the planned changes and the given further ones.
func (p *providerPlan) quotaUse(further ...*policy.Mitigation) quotaUse {
	use := quotaUse{placed: map[policy.MitigationID]bool{}, overQuota: map[policy.MitigationID]int{}}
	for _, router := range p.s.ProviderRouters(p.upstream) {
		for _, rule := range p.s.ProviderRules(router, slices.Concat(p.changed, p.trials, further)...) {
			for _, id := range rule.Replaces {
				use.placed[id] = true
			}
			if rule.Omitted == "" {
				use.placed[rule.Mitigation.ID] = true
			}
			if rule.OverQuota && rule.Merged == nil {
				use.overQuota[rule.Mitigation.ID]++
			}
		}
	}
	return use
}

// acceptedTrials returns the trials that change a merged rule, and up to maxOffloads further ones
// of which the provider gets at least one rule.
func (p *providerPlan) acceptedTrials() []*policy.Mitigation {
	if len(p.trials) == 0 {
		return nil
	}
	placed := p.quotaUse().placed
	var accepted []*policy.Mitigation
	for _, m := range p.trials {
		if p.merging[m.ID] || (placed[m.ID] && len(accepted) < maxOffloads) {
			accepted = append(accepted, m)
		}
	}
	return accepted
}

// makeRoomForNewVictims frees the quota that former victims occupy, as far as new victims need it.
// The provider's filter hides whether an earlier flood has ended, so its rules are only suspended
// for an early probe, the oldest first. If that flood continues, it returns and competes by rate.
func (p *providerPlan) makeRoomForNewVictims(reports []policy.AttackReport) {
	var newest time.Time
	var hasRate bool
	// The other trials must not claim the freed quota, or a steady carpet-bombing attack would
	// exchange all of its rules whenever one more victim is detected.
	probes := p.formerVictims(reports)
	newcomers := *p
	newcomers.trials = slices.DeleteFunc(slices.Clone(p.trials), func(m *policy.Mitigation) bool {
		return len(probes) == 0 || !p.beganAfter(m, probes[0])
	})
	for _, m := range newcomers.trials {
		o, _ := m.OffloadTo(p.upstream.Name)
		hasRate = hasRate || o.Relief > 0
		newest = slices.MaxFunc([]time.Time{newest, attackBegan(m)}, time.Time.Compare)
	}
	probes = slices.DeleteFunc(probes, func(m *policy.Mitigation) bool {
		o, _ := m.OffloadTo(p.upstream.Name)
		return !newest.After(o.Since.Add(waveLength)) || (o.Relief > 0 && !hasRate)
	})
	if len(probes) == 0 {
		return
	}
	overflowAfter := func(n int) (rules int) {
		for _, count := range newcomers.quotaUse(probes[:n]...).overQuota {
			rules += count
		}
		return rules
	}
	least := overflowAfter(len(probes))
	for _, probe := range probes[:sort.Search(len(probes), func(n int) bool { return overflowAfter(n) <= least })] {
		*p.modifiable(probe) = *probe
	}
}

// silentSinceDisplaced reports whether m has made room for a newer victim at the upstream, and its
// attack has not been reported since. The full circuit is then no sign that its flood continues.
func silentSinceDisplaced(m *policy.Mitigation, upstream string, reports []policy.AttackReport) bool {
	o, _ := m.OffloadTo(upstream)
	probeStart := o.Hold.Until.Add(-policy.ProbeTime)
	displaced := o.Lifted && probeStart.Before(o.Since.Add(o.Hold.For))
	return displaced && !slices.ContainsFunc(reports, func(r policy.AttackReport) bool { return r.ID == m.ID && r.At.After(probeStart) })
}

// beganAfter reports whether the attack of the trial began after the mitigation former was
// offloaded. That is not the case for a flood that merely became visible again in a probe.
func (p *providerPlan) beganAfter(trial, former *policy.Mitigation) bool {
	began := attackBegan(trial)
	stored, _ := p.s.Mitigation(trial.ID)
	if probe, ok := latestVersion(p.changed, stored).OffloadTo(p.upstream.Name); ok {
		probeStart := probe.Hold.Until.Add(-policy.ProbeTime)
		if began.Before(probeStart.Add(policy.OffloadSettles)) {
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
func (p *providerPlan) formerVictims(reports []policy.AttackReport) []*policy.Mitigation {
	reported := map[policy.MitigationID]bool{}
	for _, r := range reports {
		reported[r.ID] = p.e.At.Sub(r.At) <= reportedWithin
	}
	var probes []*policy.Mitigation
	since := map[policy.MitigationID]time.Time{}
	for stored := range p.s.Offloaded() {
		m := *p.current(stored)
		o, offloaded := m.OffloadTo(p.upstream.Name)
		holdsMergedRule := len(slices.Collect(m.MergedInForce)) > 0
		if !offloaded || o.Lifted || !o.Since.Before(p.e.At) || m.Origin != policy.FromPolicy || reported[m.ID] || holdsMergedRule {
			continue
		}
		o.Lifted = true
		o.Hold.Until = p.e.At.Add(policy.ProbeTime)
		putOffload(p.s, &m, o, p.e)
		text := fmt.Sprintf("its rules are withdrawn from %s to make room for a newer attack: if its flood continues, they return", o.Upstream)
		m.AddEvent(policy.Event{At: p.e.At, What: policy.EventOffloaded, By: p.e.By, Code: reason.Probe, Text: text})
		probes = append(probes, &m)
		since[m.ID] = o.Since
	}
	slices.SortStableFunc(probes, func(a, b *policy.Mitigation) int { return since[a.ID].Compare(since[b.ID]) })
	return probes
}
