package incident

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// Count is what routers count at the rules of a mitigation, in bits per second: packets that met them, and those that they let pass.
// Passed is Unknown if a router gives no rate for one of the rules; Met is then a lower bound.
type Count struct {
	Met, Passed float64
	Routers     int // that give a rate for each of the rules, which may be zero
}

// Known reports whether the rules match traffic, and its rates are known.
func (c Count) Known() bool { return c.Met > 0 && c.Passed >= 0 }

// Add adds what other rules or routers count.
func (c Count) Add(o Count) Count {
	sum := Count{c.Met + o.Met, c.Passed + o.Passed, c.Routers + o.Routers}
	if c.Passed < 0 || o.Passed < 0 {
		sum.Passed = Unknown
	}
	return sum
}

// Counted returns what routers counted at the rules of a mitigation in the last step, on the leader.
func (store *Store) Counted(id policy.MitigationID) Count {
	if counts := store.counts.Load(); counts != nil {
		return (*counts)[id]
	}
	return Count{}
}

// Step sums up the step that has just ended, on the leader, and returns what the other members are to hear.
func (store *Store) Step(s *policy.State, counts map[policy.MitigationID]Count, now time.Time) Update {
	defer store.edits.Add(1)
	store.Lead(s, now)
	store.counts.Store(&counts)
	attacks := store.Attacks(s, now)
	no := store.notReached()
	effects := store.Effects()
	sums := sumsOf(s, Apportioned(attacks), counts, effects, no, now)
	store.histories.record(s, stepBefore(now), sums, effects)
	store.curves.record(s, stepBefore(now), sums, store.cfg.MaxThrough, no)
	ids := store.incidents.ids()
	store.mu.Lock()
	defer store.mu.Unlock()
	store.asOf = now
	store.news = nil
	maps.Copy(ids, store.opened)
	clear(store.opened)
	return Update{
		At: now, Whole: true, Attacks: attacks, Sums: sums, Unreached: no.of, Effects: effects, Incidents: ids,
		Harms: store.Harms(), Unchecked: store.Unchecked(), Lacking: store.lacking.Load().Lacking,
	}
}

// inbound is what arrives at a curve, and the estimate of its largest attack.
type inbound struct {
	bits   float64
	effect *Effect // nil: none
}

// sumsOf adds up what flow samples show, detectors report and routers count.
func sumsOf(s *policy.State, attacks []*SignalRecord, counts map[policy.MitigationID]Count, effects Effects, no unreached, now time.Time) []Sum {
	arrives := reportedSums(s, attacks, effects, now)
	addUnreported(s, arrives, attacks, effects)
	for id, c := range counts {
		m, ok := s.Mitigation(id)
		if !ok || !m.Announced() || !c.Known() {
			continue
		}
		k := curveKey{id, m.Customer}
		if _, known := arrives[k]; !known { // no detector reports it: an operator started it, or it is over for them
			arrives[k] = inbound{bits: Unknown}
		}
	}
	out := make([]Sum, 0, len(arrives))
	for k, in := range arrives {
		sum := Sum{Mitigation: k.mitigation, Customer: k.customer, Point: Point{in.bits, in.bits}} // what nothing holds gets through whole
		m, ok := s.Mitigation(k.mitigation)
		_, unreached := no.lasts(k.mitigation)
		announced := ok && acts(m)
		e := in.effect
		if announced && !unreached {
			sum.Through = Unknown
		}
		if c := counts[k.mitigation]; announced && c.Known() {
			if in.bits < 0 {
				sum.Arrives = c.Met
			}
			if a := m.Action; a.Kind != attack.Redirect && (a.Kind != attack.RedirectIP || a.Copy) { // what a scrubber gives back is not known
				sum.Through = sum.Arrives * min(c.Passed/c.Met, 1)
			}
		}
		hasEstimate := e != nil && !e.Paused && e.Passed >= 0 && e.Bits > 0
		if hasEstimate && !unreached {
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

// reportedSums adds up the attacks. Detectors that see the same attack state it once each, so of several at one mitigation, or at one
// customer, the greatest sum counts. An estimate is divided among the attacks that one detector reports on its targets.
func reportedSums(s *policy.State, attacks []*SignalRecord, effects Effects, now time.Time) map[curveKey]inbound {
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
	reported := make(map[seen]inbound)
	for _, a := range attacks {
		holds := a.status(s)
		if holds.State == Gone {
			continue
		}
		e := effects.Attacks[a.Key]
		bits := Unknown
		switch {
		case e != nil && e.Paused: // both the estimate and the report are about an earlier time
		case e != nil && e.Bits >= 0:
			bits = e.Bits * max(a.Bits, 1) / weights[estimate{e, a.Source}]
			if holds.State == Open || holds.State == Observed {
				holds.Mitigation = cmp.Or(e.stopper(s, a), holds.Mitigation)
			}
		case a.Bits > 0 && now.Sub(a.Measured) <= stillMeasured:
			bits = a.Bits
		}
		k := seen{keyOf(s, holds.Mitigation, a.Customer), a.Source}
		sum, known := reported[k]
		if !known || bits > sum.bits {
			sum.effect = e
		}
		if bits >= 0 || !known {
			sum.bits = max(sum.bits, 0) + bits
		}
		reported[k] = sum
	}
	arrives := make(map[curveKey]inbound)
	for k, in := range reported {
		if before, known := arrives[k.curveKey]; !known || in.bits > before.bits {
			arrives[k.curveKey] = in
		}
	}
	return arrives
}

// addUnreported adds the estimates of mitigations without a reported attack, unless their traffic is already counted.
func addUnreported(s *policy.State, arrives map[curveKey]inbound, attacks []*SignalRecord, effects Effects) {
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
		if !ok || !acts(m) {
			continue
		}
		if e.Bits < 0 && e.Lost <= 0 {
			continue
		}
		k := curveKey{id, m.Customer}
		if _, known := arrives[k]; !known && !impact.Overlap(m.Targets, counted[m.Customer]) {
			arrives[k] = inbound{e.Bits, e}
			if e.Paused {
				arrives[k] = inbound{Unknown, e}
			}
			counted[m.Customer] = append(counted[m.Customer], m.Targets...)
		}
	}
}
