package offload

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// mergeRules starts, widens or restores a merged rule for each flood that has a share in the full
// circuit, and that exceeds the provider's quota, keeps moving, or has an unfit victim.
func (p *providerPlan) mergeRules(request *Request) {
	var use *quotaUse // nil if it must be computed
	for _, f := range mergeableFloods(p.s, p.upstream) {
		if f.holder != nil && !f.previous.Suspended && !p.isOffloaded(f.holder) {
			continue // This decision ends the holder's hold, so the rule must be reviewed first.
		}
		if use == nil {
			use = new(p.quotaUse())
		}
		present := p.presentVictims(f, use)
		largeWaves := slices.DeleteFunc(f.groupVictimsByStartTime(), func(wave []victim) bool {
			return !p.contributesToSaturation(slices.DeleteFunc(wave, p.wasOutdatedWhenOffloaded))
		})
		moving := p.upstream.MergeRules && (f.previous.Moving || len(largeWaves) >= minWaves)
		mayJoin := p.upstream.MergeRules && (!f.unfit || len(f.previous.Ineffective) == 0)
		joins := mayJoin && (p.exceedsQuota(f, present, use) || moving || (f.previous.Suspended && !f.unfit))
		if (!joins && !f.unfit) || !p.contributesToSaturation(present) || !p.carriesFlood(f, request) {
			continue
		}
		blocks := space.Outermost(f.targets())
		if joins {
			blocks = f.candidatePrefixes(p.s, moving)
		}
		r := p.bestMergedRule(f, blocks, moving, request.Baselines, use.parts)
		size, previousSize := space.SizeOf(r.Destinations), space.SizeOf(f.previous.Destinations)
		improves := size > previousSize || (size == previousSize && len(r.Destinations) < len(f.previous.Destinations))
		if len(r.Destinations) > 0 && (improves || f.previous.Suspended) {
			p.storeMergedRule(f, r, present)
			use = nil
		}
	}
}

// presentVictims returns the victims of the flood whose traffic may be part of the measured load.
func (p *providerPlan) presentVictims(f *flood, use *quotaUse) []victim {
	return slices.DeleteFunc(slices.Clone(f.victims), func(v victim) bool {
		m := p.plannedVersion(v.mitigation)
		unfiltered := use.overQuota[m.ID] > 0 || use.unsupported[m.ID] || lifecycle.OffloadStillSettling(m, p.load)
		return m.Phase != record.Active || !unfiltered || p.expectedLoadReduction(v) == 0 || p.isReportOutdated(m)
	})
}

// exceedsQuota reports whether the provider lacks room for one rule for each of the flood's victims.
func (p *providerPlan) exceedsQuota(f *flood, present []victim, use *quotaUse) bool {
	if slices.ContainsFunc(present, func(v victim) bool { return use.overQuota[v.mitigation.ID] > 0 }) {
		return true
	}
	// The rules of unfit victims take no quota, but the parts that replace them do.
	hasPartOverQuota := f.holder != nil && use.partsOverQuota[f.holder.ID]
	return f.unfit && (hasPartOverQuota || len(f.victims) > min(use.room, p.s.Safeguards().MaxPieces))
}

// carriesFlood reports whether the flood arrives over this circuit, which attack reports do not say.
// The circuit's own samples decide if there are any. Otherwise, if the flood may have filled another
// circuit, this one must have filled when an attack began.
func (p *providerPlan) carriesFlood(f *flood, request *Request) bool {
	name := p.upstream.Name
	for _, check := range request.Baselines {
		seen := slices.Contains(check.SeenAt, name)
		if check.Match.Equal(f.matches[0]) && (seen || slices.Contains(check.AbsentAt, name)) {
			return seen
		}
	}
	fillsAnother := func(l record.LinkLoad) bool { return l.Upstream != name && p.s.Fills(l) }
	offloadedElsewhere := func(v victim) bool {
		return slices.ContainsFunc(v.mitigation.Offloads, func(o record.Offload) bool { return o.Upstream != name })
	}
	hasOtherCircuit := slices.ContainsFunc(request.Loads, fillsAnother) || slices.ContainsFunc(f.victims, offloadedElsewhere)
	// The margin allows for the interval between two loads, and for the time that detection takes.
	margin := p.load.Over + record.LoadFreshness
	beganAsItFilled := func(v victim) bool { return latestAttackStart(v.mitigation).Sub(p.load.Relieved).Abs() <= margin }
	// A flood that has a merged rule at this provider has passed this test before.
	return f.holder != nil || !hasOtherCircuit || slices.ContainsFunc(f.victims, beganAsItFilled)
}

// lastReported returns the time at which an attack of m was last reported.
func (p *providerPlan) lastReported(m *record.Mitigation) time.Time {
	return laterOf(p.reportedAt[m.ID], latestAttackStart(m))
}

// isReportOutdated reports whether the last report for m says nothing about the present load, because it
// is old, or because the circuit was not full well after it. A mitigation outlasts its flood, and
// ordinary traffic can fill the circuit in that time.
func (p *providerPlan) isReportOutdated(m *record.Mitigation) bool {
	reported := p.lastReported(m)
	relievedSince := p.load.Relieved.Add(-p.load.Over).Sub(reported) > reportedWithin
	return relievedSince || p.e.At.Sub(reported) > record.EscalationFreshness
}

// wasOutdatedWhenOffloaded reports whether the attack on v was no longer reported when the full
// circuit caused its offload, so that it is no evidence of a moving flood.
func (p *providerPlan) wasOutdatedWhenOffloaded(v victim) bool {
	o, _ := p.plannedVersion(v.mitigation).OffloadTo(p.upstream.Name)
	return o.Since.Sub(p.lastReported(v.mitigation)) > record.EscalationFreshness
}

// expectedLoadReduction returns the rate that the rule of v is expected to remove from the circuit. It is 0 if the
// rule is not offloaded or the rate is unknown.
func (p *providerPlan) expectedLoadReduction(v victim) flowspec.BytesPerSecond {
	o, _ := p.plannedVersion(v.mitigation).OffloadTo(p.upstream.Name)
	if o.Lifted {
		return 0
	}
	return o.Relief * flowspec.BytesPerSecond(v.share)
}

// contributesToSaturation reports whether the attacks on the victims together are large enough to be a cause
// of the full circuit.
func (p *providerPlan) contributesToSaturation(victims []victim) bool {
	var total flowspec.BytesPerSecond
	for _, v := range victims {
		total += p.expectedLoadReduction(v)
	}
	return total >= lifecycle.MinAttackShare*p.upstream.Capacity
}

// bestMergedRule returns the merged rule for the one of the flood's matches that may cover the most
// addresses in the blocks. It skips the matches that the leader has not yet checked against the
// baselines. The rule has no destinations if nothing may be merged. The argument sent holds the
// parts of merged rules that the provider has.
func (p *providerPlan) bestMergedRule(f *flood, blocks []netip.Prefix, moving bool, baselines []record.BaselineCheck, sent []record.ProviderRule) (best record.MergedRule) {
	// A review of the rule considers the victims of all floods, and must reach the same result.
	planned := offloadableVictims(p.s, p.upstream.Name)
	for i := range planned {
		planned[i].mitigation = p.plannedVersion(planned[i].mitigation)
	}
	for _, match := range f.matches {
		customers, checked := f.baselineEffects(match, customersIn(p.s, blocks), baselines)
		if !checked {
			continue
		}
		victims, _ := splitVictims(f.victims, match)
		r := record.MergedRule{Upstream: p.upstream.Name, Match: match, Destinations: blocks, Customers: customers, Moving: moving}
		r.Ineffective = f.previous.Ineffective
		r.Excluded = slices.Concat(f.previous.Excluded, p.customersWithRecentWithdrawal(match, victims))
		selected, _ := splitVictims(planned, match)
		r = restrictMergedRule(p.s, r, selected, p.e.At)
		r.Excluded = f.previous.Excluded
		r = withDestinations(r, p.chooseMergedDestinations(f, &r, victims, sent))
		if space.SizeOf(r.Destinations) > space.SizeOf(best.Destinations) {
			best = r
		}
	}
	return best
}

// baselineEffects returns the effect of the match on the baseline of each of the customers. The
// second result is false if the leader has not yet checked all of them.
func (f *flood) baselineEffects(match flowspec.Match, ids []inventory.CustomerID, baselines []record.BaselineCheck) ([]record.Coverage, bool) {
	known := map[inventory.CustomerID]record.Coverage{}
	for _, check := range baselines {
		if check.Match.Equal(match) {
			for _, c := range check.Customers {
				known[c.Customer] = c
			}
		}
	}
	for _, c := range f.previous.Customers {
		// A collector that fails during the attack must not shrink a rule that is in force.
		lostBaseline := c.Baseline == record.BaselineSpared && known[c.Customer].Baseline == record.BaselineUnknown
		if lostBaseline && !f.previous.Suspended && f.previous.Match.Equal(match) {
			known[c.Customer] = c
		}
	}
	var customers []record.Coverage
	for _, id := range ids {
		c, ok := known[id]
		if !ok {
			return nil, false
		}
		customers = append(customers, c)
	}
	return customers, true
}

// customersWithRecentWithdrawal returns the customers for which a person has withdrawn a mitigation of the
// match within the length of a hold, and whose policies have not started another one since.
func (p *providerPlan) customersWithRecentWithdrawal(match flowspec.Match, victims []victim) []inventory.CustomerID {
	var ids []inventory.CustomerID
	for m := range p.s.Mitigations() {
		restarted := func(v victim) bool {
			return v.mitigation.Customer == m.Customer && v.mitigation.Created.After(m.EndedAt)
		}
		if p.e.At.Sub(m.EndedAt) < lifecycle.FirstHold && wasWithdrawnForMatch(m, match) && !slices.ContainsFunc(victims, restarted) {
			ids = append(ids, m.Customer)
		}
	}
	return ids
}

// chooseMergedDestinations chooses the destinations of r from the permitted ones that r holds. Unless the
// flood is moving, it shrinks each to the targets inside it, and drops those that would replace
// only one rule that the provider can take. If the safeguards permit only some destinations, those
// that the provider already has come first, and then those that remove the most traffic.
func (p *providerPlan) chooseMergedDestinations(f *flood, r *record.MergedRule, victims []victim, sent []record.ProviderRule) []netip.Prefix {
	type ranked struct {
		prefix netip.Prefix
		sent   int // 1 if the provider has a part of the previous rule in the prefix
		relief flowspec.BytesPerSecond
	}
	var all []ranked
	for _, prefix := range r.Destinations {
		one := ranked{prefix: prefix}
		isInPrefix := func(part record.ProviderRule) bool {
			return part.Rule.Match.Reaches(prefix) && part.Merged.Match.Equal(f.previous.Match)
		}
		if slices.ContainsFunc(sent, isInPrefix) {
			one.sent = 1
		}
		targets := space.Intersect([]netip.Prefix{prefix}, space.Fewest(f.previous.Destinations))
		isNeeded := len(targets) > 0
		for _, v := range victims {
			switch {
			case space.Inside(v.destination, prefix):
				targets = append(targets, v.destination)
				one.relief += p.expectedLoadReduction(v)
				isNeeded = isNeeded || v.unfit
			case v.unfit && space.Inside(prefix, v.destination):
				targets = append(targets, prefix)
				isNeeded = true
			}
		}
		switch {
		case r.Moving:
			all = append(all, one)
		case len(targets) > 1 || isNeeded:
			one.prefix = draft.CommonPrefix(space.Outermost(targets))
			all = append(all, one)
		}
	}
	slices.SortStableFunc(all, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(b.sent, a.sent), cmp.Compare(b.relief, a.relief), cmp.Compare(a.prefix.Bits(), b.prefix.Bits()))
	})
	var destinations []netip.Prefix
	for _, one := range all {
		destinations = append(destinations, one.prefix)
	}
	return truncateToSafeguards(p.s.Safeguards(), destinations)
}

// storeMergedRule stores r in place of the flood's previous merged rule. A rule that is in force
// keeps its holder. Otherwise the newest present victim becomes the holder, and a hold begins.
func (p *providerPlan) storeMergedRule(f *flood, r record.MergedRule, present []victim) {
	m := f.holder
	starts := m == nil || f.previous.Suspended
	if starts {
		selected, _ := splitVictims(present, r.Match)
		if len(selected) == 0 {
			return
		}
		m = selected[len(selected)-1].mitigation
	}
	holder := p.mutableCopy(m)
	selected, _ := splitVictims(f.victims, r.Match)
	for _, v := range selected {
		covered := slices.ContainsFunc(r.Customers, func(c record.Coverage) bool { return c.Customer == v.mitigation.Customer })
		if !covered && v.mitigation.ID != holder.ID {
			continue
		}
		p.merging[v.mitigation.ID] = true
		if starts {
			p.extendHold(v.mitigation, p.holdLength(f))
		}
	}
	if f.holder != nil {
		removeMergedRule(p.mutableCopy(f.holder), &f.previous)
		p.merging[f.holder.ID] = true
	}
	p.merging[holder.ID] = true
	putMergedRule(holder, r, r.String(), p.e)
}

// holdLength returns the length of the hold for a merged rule that starts for the flood. It is
// twice the previous length if the previous rule's probe has just failed.
func (p *providerPlan) holdLength(f *flood) time.Duration {
	first := lifecycle.NextHoldLength(0, p.s.Safeguards())
	if f.holder == nil {
		return first
	}
	previous, _ := f.holder.OffloadTo(p.upstream.Name)
	if previous.Lifted {
		return lifecycle.NextHoldLength(previous.Hold.For, p.s.Safeguards())
	}
	return max(previous.Hold.For, first)
}

// extendHold extends the hold of m, if it is offloaded, so that it lasts for the given time from
// now. A merged rule would otherwise shrink or end with holds that began long before it.
func (p *providerPlan) extendHold(m *record.Mitigation, length time.Duration) {
	o, offloaded := p.plannedVersion(m).OffloadTo(p.upstream.Name)
	if until := p.e.At.Add(length); offloaded && !o.Lifted && o.Hold.Until.Before(until) {
		o.Hold = record.Hold{For: max(o.Hold.For, length), Until: until}
		putOffload(p.s, p.mutableCopy(m), o, p.e)
	}
}

// removeMergedRule removes the merged rule with the upstream and match of r from m, which must be
// an unshared copy.
func removeMergedRule(m *record.Mitigation, r *record.MergedRule) {
	var others []record.MergedRule
	for _, other := range m.Merged {
		if other.Upstream != r.Upstream || !other.Match.Equal(r.Match) {
			others = append(others, other)
		}
	}
	m.Merged = others
}

// putMergedRule stores r in m, which must be an unshared copy, and adds the text to its history.
func putMergedRule(m *record.Mitigation, r record.MergedRule, text string, e policy.Entry) {
	removeMergedRule(m, &r)
	m.Merged = append(m.Merged, r)
	m.AddEvent(record.Event{At: e.At, What: record.EventOffloaded, By: e.By, Code: reason.Escalated, Text: text})
}
