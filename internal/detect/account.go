package detect

import (
	"slices"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

// measureHarm finds the account of the site's line and the health of its usual traffic, and what they say about its capacity.
func (a *analysis) measureHarm() {
	s := a.site
	e := s.episode
	// A load above the capacity is not learned, so a line that has exceeded its stated capacity
	// from the start would never get a baseline.
	unlearned := !slices.ContainsFunc(s.zones, func(z *zone) bool { return !a.tooShort(z.baseline) })
	couldLearn := unlearned && !slices.ContainsFunc(s.attacks, (*incident).stopsLearning)
	if couldLearn && e.age > reportInterval && !s.outgrown() {
		// A flood of ACKs that has just begun proves nothing, so the load must have been there throughout.
		s.carried = min(responsiveLoad(a.window(longWindow)), e.leastLoad(len(e.batches)))
	}
	if s.port.Saturated > 0 && e.leastLoad(longWindow) > congestion.NearlyFull*s.port.Saturated { // the mean of pulses is no capacity
		s.measured = congestion.Capacity{Bits: s.port.Saturated, Source: congestion.ByCounters}
	}
	a.measureHealth()
	if a.account.Unharmed() && a.account.Source == congestion.ByProbes && e.sustained > congestion.CrowdMargin*s.Capacity { // the line was upgraded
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

// measureHealth sets the account and the health.
func (a *analysis) measureHealth() {
	s := a.site
	e := s.episode
	acting := s.acting()
	usual := a.worstTrend(e.age, func(*sample) bool { return true })
	if acting { // rules may hide their traffic
		e.tolerated = 0
		e.sustained = 0
	}
	if acting && !usual.fallen {
		a.renewReference()
	}
	if usual.load*congestion.SamplingTolerance < e.tolerated { // the new traffic has fallen too, so flows are missing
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
	case a.health == signature.Healthy && acting: // that may be owed to the rules
		a.health = signature.Pending
	}
}

// worstTrend is trend, but also looks at the full-sized packets alone. Acknowledgements hardly fall, and would dilute a fall.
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

// tolerate notes a load beside which the usual traffic is healthy. Acting says that rules may drop a part of it.
func (e *episode) tolerate(load float64, acting bool) {
	e.tolerated = max(e.tolerated, load)
	steady := e.age > longWindow && e.leastLoad(longWindow) > congestion.FallenShare*load // a burst must not raise the mean
	if steady && !acting {
		e.sustained = max(e.sustained, load)
	}
}

// confirm returns what a trend says about the line. A fall counts if it lasts under the present rules, without finished downloads.
func (a *analysis) confirm(all trend) trend {
	s := a.site
	e := s.episode
	if !all.fallen {
		e.collapse = suspicion{}
		return all
	}
	settled := s.settledFor()
	if s.limited() { // the line stays nearly full, so senders take longer to recover
		settled -= settleTime
	}
	usual := a.worstTrend(settled, a.unfinished())
	if !usual.fallen {
		e.collapse = suspicion{}
		return usual
	}
	// Flows that are held up on their way look like a fall too, and so does a download in its last seconds.
	if !e.collapse.lasts(e, shortWindow-1) {
		e.eagerUntil = max(e.eagerUntil, e.age+shortWindow)
		return trend{}
	}
	return usual
}

// judgeLine hears the witnesses about the time since the rules last changed.
func (a *analysis) judgeLine() congestion.Assessment {
	s := a.site
	e := s.episode
	w := congestion.Evidence{
		Port: s.port.Port, Usual: a.usual.condition(), Load: e.load.passing.Wire(), UsualLoad: e.reference.load.Wire(),
		Carried: max(s.peak.Carried(), congestion.CrowdMargin*e.sustained), Stated: s.capacity(), Measured: s.measured,
	}
	seconds := e.age
	if s.acting() {
		seconds = s.ruledFor() - 1 // a rule takes a moment to reach the routers, and a queue to drain
		if a.now.Sub(s.port.from).Seconds() > seconds {
			w.Port.IgnoreDiscards()
		}
	}
	w.Probes = e.signs(min(seconds, reportInterval))
	w.Brief = seconds < settleTime
	account := congestion.Judge(w)
	// A congestion that has just begun shows only in the last few probes.
	w.Probes = e.signs(min(seconds, shortWindow-1))
	w.Brief = true
	if latest := congestion.Judge(w); latest.Measures(congestion.Congested) && !account.Measures(congestion.Congested) {
		return latest
	}
	return account
}
