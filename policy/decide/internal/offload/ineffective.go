package offload

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// withdrawIneffectiveParts withdraws the parts of merged rules whose floods have kept arriving over
// the full circuit for OffloadSettles, so that the victims' own rules return. A provider may reject a
// prefix that is wider than those it has registered, and BGP does not report that. A full circuit
// alone is no evidence, because other floods may fill it.
func (p *providerPlan) withdrawIneffectiveParts(checks []record.BaselineCheck, rates attackRates) {
	var use *quotaUse
	for holder, stored := range p.s.MergedRules() {
		if stored.Upstream != p.upstream.Name || p.merging[holder.ID] || !p.isOffloaded(holder) {
			continue
		}
		if use == nil {
			use = new(p.quotaUse())
		}
		r := *stored
		missed := func(since time.Time) []netip.Prefix {
			return p.partsWithArrivingFloods(&r, use, checks, func(m *record.Mitigation) bool {
				// Some of a flood may arrive over another circuit.
				return p.isReported(m) && p.reportedAt[m.ID].After(since) && rerankFactor*rates[m.ID] >= p.offloadOf(m).Relief
			})
		}
		switch {
		case len(missed(p.offloadOf(holder).Since)) == 0:
			r.ArrivingSince = time.Time{}
		case !r.ArrivingSince.After(p.load.Relieved):
			r.ArrivingSince = p.e.At
		default:
			if parts := missed(r.ArrivingSince.Add(record.OffloadSettles)); len(parts) > 0 {
				p.withdrawParts(holder, r, parts)
			}
		}
		if !r.ArrivingSince.Equal(stored.ArrivingSince) {
			next := p.mutableCopy(holder)
			removeMergedRule(next, &r)
			next.Merged = append(next.Merged, r)
		}
	}
}

// partsWithArrivingFloods returns the destinations of the parts of r that are sent, but whose floods
// still arrive. It returns nil if those floods are too small to matter. A flood arrives if the
// function isReported says so and the flow samples, if there are any, agree.
func (p *providerPlan) partsWithArrivingFloods(r *record.MergedRule, use *quotaUse, checks []record.BaselineCheck, isReported func(*record.Mitigation) bool) []netip.Prefix {
	sampledTargets, sampled := p.sampledTargets(r.Match, checks)
	var destinations []netip.Prefix
	var total flowspec.BytesPerSecond
	counted := map[record.MitigationID]bool{}
	for _, part := range use.parts {
		if !part.Merged.Match.Equal(r.Match) {
			continue
		}
		destination, _ := part.Rule.Match.Destination()
		for _, id := range part.Replaces {
			m, _ := p.s.Mitigation(id)
			// A wider rule is expected to miss some of its flood. An unfit one gains nothing from the
			// withdrawal of a part that is no wider than itself.
			isOutside := func(own flowspec.Rule) bool {
				ownDestination, _ := own.Match.Destination()
				return !own.Match.Inside(r.Match) || (space.Inside(destination, ownDestination) && !p.canTake(own))
			}
			isSampled := !sampled || slices.ContainsFunc(m.Cut.Pieces, func(piece netip.Prefix) bool { return slices.ContainsFunc(sampledTargets, piece.Overlaps) })
			if isReported(m) && isSampled && use.overQuota[id] == 0 && !slices.ContainsFunc(m.OffloadableRules(), isOutside) {
				destinations = append(destinations, destination)
				if !counted[id] {
					total += p.offloadOf(m).Relief
				}
				counted[id] = true
			}
		}
	}
	if total < lifecycle.MinAttackShare*p.upstream.Capacity {
		return nil
	}
	return space.Outermost(destinations)
}

// canTake reports whether the provider's profiles have all components of the rule.
func (p *providerPlan) canTake(rule flowspec.Rule) bool {
	return withSupportedComponents(providerProfiles(p.s, p.upstream), rule.Match).Equal(rule.Match)
}

// sampledTargets returns the prefixes toward which the flow samples show a flood of the match on this
// circuit. The second result is false if the samples do not account for the circuit's load.
func (p *providerPlan) sampledTargets(match flowspec.Match, checks []record.BaselineCheck) (targets []netip.Prefix, sampled bool) {
	for _, check := range checks {
		for _, arrival := range check.Arrivals {
			if arrival.Upstream == p.upstream.Name && check.Match.Equal(match) {
				targets = append(targets, arrival.Targets...)
				sampled = true
			}
		}
	}
	return targets, sampled
}

// withdrawParts removes the given destinations from the holder's merged rule r for good.
func (p *providerPlan) withdrawParts(holder *record.Mitigation, r record.MergedRule, parts []netip.Prefix) {
	r.ArrivingSince = time.Time{}
	r.Ineffective = space.Fewest(slices.Concat(r.Ineffective, parts))
	left := slices.DeleteFunc(slices.Clone(r.Destinations), func(d netip.Prefix) bool { return slices.ContainsFunc(parts, d.Overlaps) })
	if len(left) == 0 {
		r.Suspended = true
	} else {
		r = withDestinations(r, left)
	}
	text := fmt.Sprintf("the merged rule %q for %s is withdrawn from %s, because its flood still arrives: the victims' own rules return. "+
		"If the provider accepts only registered prefixes, list them as aggregates in a Network document", r.Match.String(), space.List(parts), r.Upstream)
	putMergedRule(p.mutableCopy(holder), r, text, p.e)
}
