package detect

import (
	"slices"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

// assessLineAndCapacity assesses the customer's line and the health of its baseline traffic. It
// then updates the capacity estimates, and records whether the measurements contradict the
// settings.
func (a *analysis) measureHarm() {
	s := a.site
	e := s.episode
	// A load above the capacity is not learned, so a line that has exceeded its stated capacity
	// from the start would never get a baseline.
	unlearned := !slices.ContainsFunc(s.zones, func(z *zone) bool { return !a.tooShort(z.baseline) })
	couldLearn := unlearned && !slices.ContainsFunc(s.attacks, (*incident).stopsLearning)
	if couldLearn && e.age > reportInterval && !s.outgrown() {
		// An ACK flood that has just begun proves nothing about the capacity, so the load must have
		// been present throughout the anomaly.
		s.carried = min(responsiveLoad(a.window(longWindow)), e.leastLoad(len(e.batches)))
	}
	if s.port.Saturated > 0 && e.leastLoad(longWindow) > congestion.NearlyFull*s.port.Saturated {
		// The load must have been steady, because the port's mean load during pulses is not its
		// capacity.
		s.measured = congestion.Capacity{Bits: s.port.Saturated, Source: congestion.ByCounters}
	}
	a.measureHealth()
	if a.account.Unharmed() && a.account.Source == congestion.ByProbes && e.sustained > congestion.CrowdMargin*s.Capacity {
		// A harmless load well above the stated capacity means that the line was upgraded.
		s.carried = max(s.carried, e.sustained)
	}
	capacity := s.capacity()
	a.brief = surgeTime(s.surges, a.observed-a.current.Seconds, capacity) < longestBurst
	load := e.load.passing.Wire()
	a.contradiction = s.port.contradiction(s.Capacity)
	healthyAndConsistent := a.health == signature.Healthy && a.contradiction.kind == ""
	if healthyAndConsistent && capacity > 0 && load > congestion.TransferMargin*capacity {
		a.contradiction = contradiction{signature.CapacityTooLow, load}
	}
	if s.outgrown() {
		a.contradiction = contradiction{signature.CapacityTooLow, s.carried}
	}
	a.searchCapacity()
}

// assessHealth measures the trend of the customer's reference traffic, and sets a.referenceTrend,
// a.assessment and a.health.
func (a *analysis) measureHealth() {
	s := a.site
	e := s.episode
	acting := s.acting()
	usual := a.worstTrend(e.age, func(*sample) bool { return true })
	if acting {
		// Rules may drop a part of the sampled load, so that load no longer shows what the line
		// carries.
		e.tolerated = 0
		e.sustained = 0
	}
	if acting && !usual.fallen {
		a.renewReference()
	}
	if usual.load*congestion.SamplingTolerance < e.tolerated {
		// If the total load has dropped too, the cause is missing flows rather than congestion.
		usual.fallen = false
	}
	a.usual = a.confirm(usual)
	a.account = a.judgeLine()
	a.health = healthOf(usual, &a.account, s.port.hasRoom(s.Capacity), e.age)
	if a.health == signature.Healthy && usual.left >= congestion.FallenShare {
		e.tolerate(usual.load, acting)
	}
	switch {
	case a.health <= signature.Pending && !acting && rising(s.surges):
		a.health = signature.Rising
	case a.health == signature.Healthy && acting:
		// The traffic may be healthy only because of the rules.
		a.health = signature.Pending
	}
}

// worstTrend is like measureTrend, but bases the finding of a drop on the full-sized packets alone
// if all packets together do not show one. The rate of acknowledgements hardly drops under
// congestion, and would dilute the drop.
func (a *analysis) worstTrend(seconds float64, selected func(*sample) bool) trend {
	all := a.trend(seconds, selected)
	if all.fallen || all.left >= 1 {
		return all
	}
	data := a.trend(seconds, func(s *sample) bool { return s.Length >= signature.FullDatagram && selected(s) })
	all.low = all.low || data.low
	all.fallen = data.fallen && all.measured
	return all
}

// recordHarmlessLoad records a load, in bits per second on the wire, at which the baseline traffic
// is healthy. If hasRules is true, rules may drop a part of that load, so it does not count as
// sustained.
func (e *episode) tolerate(load float64, acting bool) {
	e.tolerated = max(e.tolerated, load)
	// The load must be steady, so that a mean that was raised by a burst does not count.
	steady := e.age > longWindow && e.leastLoad(longWindow) > congestion.FallenShare*load
	if steady && !acting {
		e.sustained = max(e.sustained, load)
	}
}

// confirmDrop checks a drop in the reference traffic, and returns the trend to use as evidence
// about the line. A drop counts if it persists under the current rules and is not explained by
// downloads that have finished. The result is the zero trend while a drop is too recent to count.
func (a *analysis) confirm(all trend) trend {
	s := a.site
	e := s.episode
	if !all.fallen {
		e.collapse = suspicion{}
		return all
	}
	settled := s.settledFor()
	if s.limited() { // A rate limit keeps the line nearly full, so senders take longer to recover.
		settled -= settleTime
	}
	usual := a.worstTrend(settled, a.unfinished())
	if !usual.fallen {
		e.collapse = suspicion{}
		return usual
	}
	// Delayed flow records and the last seconds of a download also look like a drop, so the drop
	// must persist.
	if !e.collapse.lasts(e, shortWindow-1) {
		e.eagerUntil = max(e.eagerUntil, e.age+shortWindow)
		return trend{}
	}
	return usual
}

// assessLine assesses the customer's line from probes, port counters and the reference traffic. If
// the customer has rules, it ignores probes and port discards from before the rules last changed.
func (a *analysis) judgeLine() congestion.Assessment {
	s := a.site
	e := s.episode
	w := congestion.Evidence{
		Port: s.port.Port, Usual: a.usual.condition(), Load: e.load.passing.Wire(), UsualLoad: e.reference.load.Wire(),
		Carried: max(s.peak.Carried(), congestion.CrowdMargin*e.sustained), Stated: s.capacity(), Measured: s.measured,
	}
	seconds := e.age
	if s.acting() {
		// A rule takes a moment to reach the routers, and the queue takes a moment to drain.
		seconds = s.ruledFor() - 1
		if a.now.Sub(s.port.from).Seconds() > seconds {
			w.Port.IgnoreDiscards()
		}
	}
	w.Probes = e.signs(min(seconds, reportInterval))
	w.Brief = seconds < settleTime
	account := congestion.Judge(w)
	// Congestion that has just begun shows only in the last few probes.
	w.Probes = e.signs(min(seconds, shortWindow-1))
	w.Brief = true
	if latest := congestion.Judge(w); latest.Measures(congestion.Congested) && !account.Measures(congestion.Congested) {
		return latest
	}
	return account
}
