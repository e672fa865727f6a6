package analyzer

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/space"
)

// minConfirmed is the part of what the samples show the rules to match that routers must confirm. Sampling error, and counters that a router
// refreshes slowly, explain less than a factor of two.
const minConfirmed = 0.5

// counted adds up what routers count at the rules. It is not complete unless every router that has a rule gives its rate: the attack may
// enter at any other.
func counted(r *impact.Acting, store *incident.Store) (sum incident.Count, complete bool) {
	seen := map[uint64]bool{}
	for _, rule := range r.Rules.Rules {
		if seen[rule.Owner] {
			continue
		}
		seen[rule.Owner] = true
		c := store.Counted(policy.MitigationID(rule.Owner))
		if c.Routers < max(rule.Routers, 1) || c.Passed < 0 {
			return sum, false
		}
		sum = sum.Add(c)
	}
	return sum, len(seen) > 0
}

// believeRouters replaces the shares of an estimate with those of the routers, if these have contradicted it for some time. An estimate rests
// on the same samples as the rule, so it cannot notice that an exporter reports lengths or flags that the packets do not have.
func (v *victim) believeRouters(out *incident.Effect, m *impact.Measurement, r *impact.Acting, store *incident.Store, now time.Time) {
	if out.Bits <= 0 || out.Matched <= 0 {
		v.contradicted.set(false, now)
		return
	}
	matched := out.Bits * out.Matched
	count, complete := counted(r, store)
	byCounters := complete && count.Met < minConfirmed*matched
	forwardedDespiteMatch := m.Escaped - (1 - m.Matched)
	byStatus := m.Status && forwardedDespiteMatch > minConfirmed*m.Matched
	if !v.contradicted.set(byCounters || byStatus, now) {
		return
	}
	switch {
	case byCounters:
		out.Contradiction = fmt.Sprintf("routers count %s at the rules, where flow samples show %s", format.Rate(count.Met), format.Rate(matched))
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
	out.Leaks = v.attacked()
	out.Stopped = false
}

// checkOverblocking notes in the estimate that routers have dropped far more for some time than the rules match in the samples. A router
// that ignores a component does so, and the samples cannot show it. One router's counters are enough, since others can only add to them.
func (v *victim) checkOverblocking(s *policy.State, m *impact.Measurement, r *impact.Acting, store *incident.Store, now time.Time) {
	var dropped, most float64
	var by policy.MitigationID
	for _, id := range slices.Sorted(maps.Keys(r.Deliberate)) {
		mitigation, ok := s.Mitigation(id)
		count := store.Counted(id)
		if !ok || !count.Known() || !space.Covered(mitigation.Targets, v.Targets) { // its counters include other targets
			continue
		}
		own := count.Met - count.Passed
		dropped += own
		if own > most {
			most = own
			by = id
		}
	}
	// Counters lag, and may include the framing, so they are compared with the peak on the wire.
	v.matched = max(v.matched, m.Dropped.Wire(), m.Attack.Wire()*m.Matched)
	samplesComplete := m.Gaps <= flow.MaxLost && len(m.Silent) == 0
	trusted := (v.beforeFilter || m.BeforeFilter) && samplesComplete
	// If routers count more than all traffic to the targets, the samples miss a part of the attack.
	explained := minConfirmed*(dropped-v.matched) <= max(m.Passing.Wire(), m.Kept.Wire())
	if !v.overblocks.set(trusted && explained && minConfirmed*dropped > v.matched, now) || by == 0 {
		return
	}
	out := v.effect
	out.Contradiction = fmt.Sprintf("routers drop %s, where the rules match %s in the flow samples", format.Rate(dropped), format.Rate(v.matched))
	out.Overblocks = true
	out.Harms = true
	out.HarmedBy = by
	out.DroppedBits = dropped
	out.Lost = incident.Unknown
	out.ServiceLost = incident.Unknown
	out.Service = ""
	out.NoLegitimate = "routers drop more than the rules should match"
}
