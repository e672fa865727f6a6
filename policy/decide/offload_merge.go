package decide

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// mergeRules starts, widens or restores a merged rule for each flood that has a share in the full
// circuit, and that either exceeds the provider's quota or keeps moving.
func (p *providerPlan) mergeRules(baselines []policy.BaselineCheck) {
	var overQuota map[policy.MitigationID]int // nil if it must be computed
	for _, f := range floodsAt(p.s, p.upstream) {
		if f.holder != nil && !f.previous.Suspended && !slices.Contains(p.current(f.holder).OffloadedTo(), p.upstream.Name) {
			continue // This decision ends the holder's hold, so the rule must be reviewed first.
		}
		if overQuota == nil {
			overQuota = p.quotaUse().overQuota
		}
		// The present victims are those whose traffic may be part of the measured load.
		present := slices.DeleteFunc(slices.Clone(f.victims), func(v victim) bool {
			m := p.current(v.mitigation)
			unfiltered := overQuota[m.ID] > 0 || offloadStillSettling(m, p.load)
			return m.Phase != policy.Active || !unfiltered || p.relief(v) == 0
		})
		exceedsQuota := slices.ContainsFunc(present, func(v victim) bool { return overQuota[v.mitigation.ID] > 0 })
		largeWaves := slices.DeleteFunc(f.waves(), func(wave []victim) bool { return !p.burdensCircuit(wave) })
		moving := f.previous.Moving || len(largeWaves) >= minWaves
		needed := exceedsQuota || moving || f.previous.Suspended
		if !needed || !p.burdensCircuit(present) {
			continue
		}
		r := p.bestMergedRule(f, moving, baselines)
		grows := space.SizeOf(r.Destinations) > space.SizeOf(f.previous.Destinations)
		if len(r.Destinations) > 0 && (grows || f.previous.Suspended) {
			p.storeMergedRule(f, r, present)
			overQuota = nil
		}
	}
}

// relief returns the rate that the rule of v is expected to remove from the circuit. It is 0 if the
// rule is not offloaded or the rate is unknown.
func (p *providerPlan) relief(v victim) flowspec.BytesPerSecond {
	o, _ := p.current(v.mitigation).OffloadTo(p.upstream.Name)
	if o.Lifted {
		return 0
	}
	return o.Relief / flowspec.BytesPerSecond(len(v.mitigation.OffloadableStep().Rules))
}

// burdensCircuit reports whether the attacks on the victims together are large enough to be a cause
// of the full circuit.
func (p *providerPlan) burdensCircuit(victims []victim) bool {
	var total flowspec.BytesPerSecond
	for _, v := range victims {
		total += p.relief(v)
	}
	return total >= minAttackShare*p.upstream.Capacity
}

// bestMergedRule returns the merged rule for the one of the flood's matches that may cover the most
// addresses. It skips the matches that the leader has not yet checked against the baselines. The
// rule has no destinations if nothing may be merged.
func (p *providerPlan) bestMergedRule(f *flood, moving bool, baselines []policy.BaselineCheck) (best policy.MergedRule) {
	blocks := f.blocks(p.s, moving)
	for _, match := range f.matches {
		customers, checked := f.checkedCustomers(match, customersIn(p.s, blocks), baselines)
		if !checked {
			continue
		}
		victims, _ := splitVictims(f.victims, match)
		r := policy.MergedRule{Upstream: p.upstream.Name, Match: match, Destinations: blocks, Customers: customers, Moving: moving}
		r.Excluded = slices.Concat(f.previous.Excluded, p.recentlyWithdrawn(match, victims))
		r = restrictMergedRule(p.s, r, victims, p.e.At)
		r.Excluded = f.previous.Excluded
		r = withDestinations(r, p.usefulDestinations(f, &r, victims))
		if space.SizeOf(r.Destinations) > space.SizeOf(best.Destinations) {
			best = r
		}
	}
	return best
}

// checkedCustomers returns the effect of the match on the baseline of each of the customers. The
// second result is false if the leader has not yet checked all of them.
func (f *flood) checkedCustomers(match flowspec.Match, ids []inventory.CustomerID, baselines []policy.BaselineCheck) ([]policy.Coverage, bool) {
	known := map[inventory.CustomerID]policy.Coverage{}
	for _, check := range baselines {
		if check.Match.Equal(match) {
			for _, c := range check.Customers {
				known[c.Customer] = c
			}
		}
	}
	for _, c := range f.previous.Customers {
		// A collector that fails during the attack must not shrink a rule that is in force.
		lostBaseline := c.Baseline == policy.BaselineSpared && known[c.Customer].Baseline == policy.BaselineUnknown
		if lostBaseline && !f.previous.Suspended && f.previous.Match.Equal(match) {
			known[c.Customer] = c
		}
	}
	var customers []policy.Coverage
	for _, id := range ids {
		c, ok := known[id]
		if !ok {
			return nil, false
		}
		customers = append(customers, c)
	}
	return customers, true
}

// recentlyWithdrawn returns the customers for which a person has withdrawn a mitigation of the
// match within the length of a hold, and whose policies have not started another one since.
func (p *providerPlan) recentlyWithdrawn(match flowspec.Match, victims []victim) []inventory.CustomerID {
	var ids []inventory.CustomerID
	for m := range p.s.Mitigations() {
		restarted := func(v victim) bool {
			return v.mitigation.Customer == m.Customer && v.mitigation.Created.After(m.EndedAt)
		}
		if p.e.At.Sub(m.EndedAt) < firstHold && withdrawsMatch(m, match) && !slices.ContainsFunc(victims, restarted) {
			ids = append(ids, m.Customer)
		}
	}
	return ids
}

// usefulDestinations chooses the destinations of r from the permitted ones that r holds. Unless the
// flood is moving, it shrinks each to the targets inside it, and drops those that would replace
// only one rule. If the safeguards permit only some destinations, those in force come first, and
// then those that remove the most traffic.
func (p *providerPlan) usefulDestinations(f *flood, r *policy.MergedRule, victims []victim) []netip.Prefix {
	type ranked struct {
		prefix  netip.Prefix
		inForce int // 1 if the previous rule covers some of the prefix
		relief  flowspec.BytesPerSecond
	}
	var all []ranked
	for _, prefix := range r.Destinations {
		one := ranked{prefix: prefix}
		targets := space.Intersect([]netip.Prefix{prefix}, space.Fewest(f.previous.Destinations))
		one.inForce = min(len(targets), 1)
		for _, v := range victims {
			if space.Inside(v.destination, prefix) {
				targets = append(targets, v.destination)
				one.relief += p.relief(v)
			}
		}
		switch {
		case r.Moving:
			all = append(all, one)
		case len(targets) > 1 || one.inForce > 0:
			one.prefix = commonPrefix(space.Outermost(targets))
			all = append(all, one)
		}
	}
	slices.SortStableFunc(all, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(b.inForce, a.inForce), cmp.Compare(b.relief, a.relief), cmp.Compare(a.prefix.Bits(), b.prefix.Bits()))
	})
	var destinations []netip.Prefix
	for _, one := range all {
		destinations = append(destinations, one.prefix)
	}
	return withinSafeguards(p.s.Safeguards(), destinations)
}

// storeMergedRule stores r in place of the flood's previous merged rule. A rule that is in force
// keeps its holder. Otherwise the newest present victim becomes the holder, and if the previous
// rule's probe has just failed, its hold is twice as long as the previous one.
func (p *providerPlan) storeMergedRule(f *flood, r policy.MergedRule, present []victim) {
	m := f.holder
	if m == nil || f.previous.Suspended {
		selected, _ := splitVictims(present, r.Match)
		if len(selected) == 0 {
			return
		}
		m = selected[len(selected)-1].mitigation
	}
	holder := p.modifiable(m)
	if f.previous.Suspended {
		probed, _ := f.holder.OffloadTo(r.Upstream)
		length := probed.Hold.For
		if probed.Lifted {
			length = nextHoldLength(length, p.s.Safeguards())
		}
		if o, _ := holder.OffloadTo(r.Upstream); length > o.Hold.For {
			o.Hold = policy.Hold{For: length, Until: p.e.At.Add(length)}
			putOffload(p.s, holder, o, p.e)
		}
	}
	if f.holder != nil {
		removeMergedRule(p.modifiable(f.holder), &f.previous)
		p.merging[f.holder.ID] = true
	}
	p.merging[holder.ID] = true
	putMergedRule(holder, r, r.String(), p.e)
}

// removeMergedRule removes the merged rule with the upstream and match of r from m, which must be
// an unshared copy.
func removeMergedRule(m *policy.Mitigation, r *policy.MergedRule) {
	var others []policy.MergedRule
	for _, other := range m.Merged {
		if other.Upstream != r.Upstream || !other.Match.Equal(r.Match) {
			others = append(others, other)
		}
	}
	m.Merged = others
}

// putMergedRule stores r in m, which must be an unshared copy, and adds the text to its history.
func putMergedRule(m *policy.Mitigation, r policy.MergedRule, text string, e policy.Entry) {
	removeMergedRule(m, &r)
	m.Merged = append(m.Merged, r)
	m.AddEvent(policy.Event{At: e.At, What: policy.EventOffloaded, By: e.By, Code: reason.Escalated, Text: text})
}
