package incident

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// Count holds the rates that routers count at a mitigation's rules, in bits per second. The field
// Met is the traffic that matched the rules, and Passed is the part that the rules let through. If
// a router reports no rate for one of the rules, Passed is Unknown and Met is a lower bound.
type Count struct {
	Met, Passed float64
	// Routers is the number of routers that report a rate, possibly zero, for every rule.
	Routers int
}

// Known reports whether the rules match any traffic and the passed rate is known.
func (c Count) Known() bool { return c.Met > 0 && c.Passed >= 0 }

// Add returns the sum of c and o. Passed is Unknown if it is unknown in either.
func (c Count) Add(o Count) Count {
	sum := Count{c.Met + o.Met, c.Passed + o.Passed, c.Routers + o.Routers}
	if c.Passed < 0 || o.Passed < 0 {
		sum.Passed = Unknown
	}
	return sum
}

// RouterCounts returns the rates that routers counted at a mitigation's rules in the last step.
// Counts are stored only while this node is the leader.
func (store *Store) RouterCounts(id record.MitigationID) Count {
	if counts := store.counts.Load(); counts != nil {
		return (*counts)[id]
	}
	return Count{}
}

// RecordStep records the traffic of the step that has just ended, and returns the full update to send to
// the followers. The leader calls it once per step.
func (store *Store) RecordStep(s *policy.State, counts map[record.MitigationID]Count, now time.Time) Update {
	defer store.edits.Add(1)
	store.DropReportsAfterLeaderlessPeriod(s, now)
	store.counts.Store(&counts)
	attacks := store.Attacks(s, now)
	unreached := store.currentUndelivered()
	effects := store.Effects()
	sums := computeStepTraffic(s, ApportionRates(attacks), counts, effects, unreached, now)
	store.histories.recordStep(s, lastCompletedStep(now), sums, effects)
	store.curves.recordStep(s, lastCompletedStep(now), sums, store.cfg.MaxThrough, unreached)
	attacks = append(attacks, store.drillReports(now)...)
	ids := store.incidents.identitiesByKey()
	circuits := store.circuitsForFollowers()
	store.mu.Lock()
	defer store.mu.Unlock()
	store.asOf = now
	store.pendingChanges = nil
	maps.Copy(ids, store.changedNames)
	clear(store.changedNames)
	return Update{
		At: now, Full: true, Attacks: attacks, Sums: sums, Unreached: unreached.byID, Effects: effects, Incidents: ids, Circuits: circuits,
		Harms: store.Harms(), HarmCheckFailure: store.HarmCheckFailure(), MissingRules: store.missingRules.Load().Lacking,
	}
}

// inboundTraffic holds the arriving rate for one curve, and the estimate for the largest attack
// that contributes to it.
type inboundTraffic struct {
	bits   float64
	effect *Effect // nil if there is no estimate
}

// computeStepTraffic returns the traffic of one step for each mitigation and for each customer's
// unmitigated attacks. It combines flow estimates, detector reports and router counters.
func computeStepTraffic(s *policy.State, attacks []*SignalRecord, counts map[record.MitigationID]Count, effects Effects, unreached unreachedSnapshot, now time.Time) []Sum {
	arrives := sumReportedTraffic(s, attacks, effects, now)
	addUnreportedTraffic(s, arrives, attacks, effects)
	for id, c := range counts {
		m, ok := s.Mitigation(id)
		if !ok || !m.Announced() || !c.Known() {
			continue
		}
		k := curveKey{id, m.Customer}
		if _, known := arrives[k]; !known {
			// No detector reports this traffic: an operator started the mitigation, or the
			// detectors have ended the attack.
			arrives[k] = inboundTraffic{bits: Unknown}
		}
	}
	out := make([]Sum, 0, len(arrives))
	for k, in := range arrives {
		// Unmitigated traffic gets through in full.
		sum := Sum{Mitigation: k.mitigation, Customer: k.customer, Point: Point{in.bits, in.bits}}
		m, ok := s.Mitigation(k.mitigation)
		_, isUnreached := unreached.isPersistent(k.mitigation)
		announced := ok && hasActiveRules(m)
		e := in.effect
		if announced && !isUnreached {
			sum.Through = Unknown
		}
		if c := counts[k.mitigation]; announced && c.Known() {
			if in.bits < 0 {
				sum.Arrives = c.Met
			}
			if a := m.Action; a.Kind != attack.Redirect && (a.Kind != attack.RedirectIP || a.Copy) {
				// The traffic that a scrubber returns is not known.
				sum.Through = sum.Arrives * min(c.Passed/c.Met, 1)
			}
		}
		hasEstimate := e != nil && !e.Paused && e.Passed >= 0 && e.Bits > 0
		if hasEstimate && !isUnreached {
			// Router counters miss the traffic that no rule matches, so a leak overrides them.
			matchedByOtherRules := !announced && e.Matched > 0
			if sum.Through < 0 || e.Leaks || matchedByOtherRules {
				sum.Through = sum.Arrives * min(e.PassedBits/e.Bits, 1)
				sum.Estimated = true
			}
		}
		out = append(out, sum)
	}
	return out
}

// sumReportedTraffic returns the arriving rate of the reported attacks for each curve. Several
// detectors may report the same attack, so it sums per detector and uses the highest sum. A flow
// estimate is divided among the attacks that one detector reports on the estimate's targets.
func sumReportedTraffic(s *policy.State, attacks []*SignalRecord, effects Effects, now time.Time) map[curveKey]inboundTraffic {
	type seen struct {
		curveKey
		source string
	}
	type estimate struct {
		*Effect
		source string
	}
	weights := make(map[estimate]float64)
	for _, a := range attacks {
		if e := effects.Attacks[a.Key]; e != nil {
			weights[estimate{e, a.Source}] += max(a.Bits, 1)
		}
	}
	reported := make(map[seen]inboundTraffic)
	for _, a := range attacks {
		status := a.statusFromPolicyState(s)
		if status.State == Gone {
			continue
		}
		e := effects.Attacks[a.Key]
		bits := Unknown
		switch {
		case e != nil && e.Paused:
			// The attack has paused, so both the estimate and the report are out of date.
		case e != nil && e.Bits >= 0:
			bits = e.Bits * max(a.Bits, 1) / weights[estimate{e, a.Source}]
			if status.State == Open || status.State == Observed {
				status.Mitigation = cmp.Or(e.stoppingMitigation(s, a), status.Mitigation)
			}
		case a.Bits > 0 && now.Sub(a.Measured) <= rateValidity:
			bits = a.Bits
		}
		k := seen{curveKeyFor(s, status.Mitigation, a.Customer), a.Source}
		sum, known := reported[k]
		if !known || bits > sum.bits {
			sum.effect = e
		}
		if bits >= 0 || !known {
			sum.bits = max(sum.bits, 0) + bits
		}
		reported[k] = sum
	}
	arrives := make(map[curveKey]inboundTraffic)
	for k, in := range reported {
		if before, known := arrives[k.curveKey]; !known || in.bits > before.bits {
			arrives[k.curveKey] = in
		}
	}
	return arrives
}

// addUnreportedTraffic adds the estimated traffic of mitigations that have no reported attack,
// unless the traffic to their targets is already counted.
func addUnreportedTraffic(s *policy.State, arrives map[curveKey]inboundTraffic, attacks []*SignalRecord, effects Effects) {
	if len(effects.Mitigations) == 0 {
		return
	}
	counted := make(map[inventory.CustomerID][]netip.Prefix)
	for _, a := range attacks {
		counted[a.Customer] = append(counted[a.Customer], a.Targets...)
	}
	for _, id := range slices.Sorted(maps.Keys(effects.Mitigations)) {
		m, ok := s.Mitigation(id)
		e := effects.Mitigations[id]
		if !ok || !hasActiveRules(m) {
			continue
		}
		if e.Bits < 0 && e.Lost <= 0 {
			continue
		}
		k := curveKey{id, m.Customer}
		if _, known := arrives[k]; !known && !impact.Overlap(m.Targets, counted[m.Customer]) {
			arrives[k] = inboundTraffic{e.Bits, e}
			if e.Paused {
				arrives[k] = inboundTraffic{Unknown, e}
			}
			counted[m.Customer] = append(counted[m.Customer], m.Targets...)
		}
	}
}
