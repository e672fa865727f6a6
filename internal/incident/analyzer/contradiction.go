package analyzer

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// minConfirmedShare is the share of the traffic that matches the rules in the flow samples that
// router counters must also count. Sampling error and slowly refreshed counters account for a
// difference of less than a factor of two.
const minConfirmedShare = 0.5

// sumRouterCounts adds up the router counters of all mitigations in r. The sum is reported as
// complete only if every router that has a rule reports its rate, because the attack may enter at a
// router that reports none.
func sumRouterCounts(r *impact.ActiveRules, store *incident.Store) (sum incident.Count, complete bool) {
	seen := map[uint64]bool{}
	for _, rule := range r.Rules.Rules {
		if seen[rule.Owner] {
			continue
		}
		seen[rule.Owner] = true
		c := store.RouterCounts(record.MitigationID(rule.Owner))
		if c.Routers < max(rule.Routers, 1) || c.Passed < 0 {
			return sum, false
		}
		sum = sum.Add(c)
	}
	return sum, len(seen) > 0
}

// correctEstimateFromRouters corrects the estimate once router counters or the exported forwarding
// status have contradicted it for latchDelay. This check is needed because the rule and the
// estimate derive from the same flow samples, so the estimate cannot reveal an exporter that
// reports wrong packet lengths or flags.
func (v *victim) correctEstimateFromRouters(out *incident.Effect, m *impact.Measurement, r *impact.ActiveRules, store *incident.Store, now time.Time) {
	if out.Bits <= 0 || out.Matched <= 0 {
		v.contradicted.updateDebounced(false, now)
		return
	}
	matched := out.Bits * out.Matched
	count, complete := sumRouterCounts(r, store)
	byCounters := complete && count.Met < minConfirmedShare*matched
	forwardedDespiteMatch := m.Escaped - (1 - m.Matched)
	byStatus := m.Status && forwardedDespiteMatch > minConfirmedShare*m.Matched
	if !v.contradicted.updateDebounced(byCounters || byStatus, now) {
		return
	}
	switch {
	case byCounters:
		out.Contradiction = fmt.Sprintf("routers count %s matching the rules, but flow samples show %s",
			format.Rate(count.Met), format.Rate(matched))
		out.Matched = count.Met / out.Bits
		out.PassedBits = out.Bits - (count.Met - count.Passed)
		out.Passed = out.PassedBits / out.Bits
		out.DroppedBits = count.Met - count.Passed
		out.Doubtful = min(out.Doubtful, out.DroppedBits)
	case byStatus:
		out.Contradiction = "routers forward traffic that the rules match in the flow samples"
	default:
		return
	}
	out.Leaks = v.isAttacked()
	out.Stopped = false
}

// checkOverblocking sets the field Overblocks in the estimate if, for the duration of latchDelay,
// routers drop far more traffic than the rules match in the samples. This happens when a router
// ignores a FlowSpec component, which the samples cannot show. The counters of one router are
// sufficient, because other routers can only add to them.
func (v *victim) checkOverblocking(s *policy.State, m *impact.Measurement, r *impact.ActiveRules, store *incident.Store, now time.Time) {
	var dropped, most float64
	var by record.MitigationID
	for _, id := range slices.Sorted(maps.Keys(r.Deliberate)) {
		mitigation, ok := s.Mitigation(id)
		count := store.RouterCounts(id)
		if !ok || !count.Known() || !space.Covered(mitigation.Targets, v.Targets) {
			// The counters of a wider mitigation include traffic to other targets.
			continue
		}
		own := count.Met - count.Passed
		dropped += own
		if own > most {
			most = own
			by = id
		}
	}
	// Counters lag and may include the Ethernet framing, so they are compared with the peak wire
	// rate.
	v.matched = max(v.matched, m.Dropped.WireBits(), m.Attack.WireBits()*m.Matched)
	samplesComplete := m.Gaps <= flow.MaxLost && len(m.Silent) == 0
	trusted := (v.samplesBeforeFilter || m.BeforeFilter) && samplesComplete
	// If routers count more than all traffic to the targets, the samples miss a part of the attack.
	explained := minConfirmedShare*(dropped-v.matched) <= max(m.Passing.WireBits(), m.Kept.WireBits())
	if !v.overblocks.updateDebounced(trusted && explained && minConfirmedShare*dropped > v.matched, now) || by == 0 {
		return
	}
	out := v.effect
	out.Contradiction = fmt.Sprintf("routers drop %s, but the rules match only %s in the flow samples",
		format.Rate(dropped), format.Rate(v.matched))
	out.Overblocks = true
	out.Harms = true
	out.HarmedBy = by
	out.DroppedBits = dropped
	out.Lost = incident.Unknown
	out.ServiceLost = incident.Unknown
	out.Service = ""
	out.NoLegitimate = "routers drop more than the rules should match"
}
