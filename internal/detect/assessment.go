package detect

import (
	"slices"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

// assessLineAndCapacity assesses the customer's line and the health of its baseline traffic. It
// then updates the capacity estimates, and records whether the measurements contradict the
// settings.
func (a *analysis) assessLineAndCapacity() {
	s := a.customer
	e := s.anomaly
	// A load above the capacity is not learned, so a line that has exceeded its stated capacity
	// from the start would never get a baseline.
	unlearned := !slices.ContainsFunc(s.zones, func(z *zone) bool { return !a.network.isBaselineTooShort(z.baseline) })
	couldLearn := unlearned && !slices.ContainsFunc(s.attacks, (*attackState).stopsLearning)
	if couldLearn && e.age > minCarriedTime && !s.exceedsStatedCapacity() {
		// An ACK flood that has just begun proves nothing about the capacity, so the load must have
		// been present throughout the anomaly.
		s.carriedLoad = min(responsiveLoad(a.window(longWindow)), e.minLoad(len(e.batches)))
	}
	if s.port.Saturated > 0 && e.minLoad(longWindow) > congestion.NearlyFull*s.port.Saturated {
		// The load must have been steady, because the port's mean load during pulses is not its
		// capacity.
		s.measuredCapacity = congestion.Capacity{Bits: s.port.Saturated, Source: congestion.ByCounters}
	}
	a.assessHealth()
	if a.assessment.Unharmed() && a.assessment.Source == congestion.ByProbes && e.sustainedLoad > congestion.CrowdMargin*s.Capacity {
		// A harmless load well above the stated capacity means that the line was upgraded.
		s.carriedLoad = max(s.carriedLoad, e.sustainedLoad)
	}
	capacity := s.capacity()
	a.mayBeBurst = surgeDuration(s.surges, a.network.observedSeconds-a.current.Seconds, capacity) < longestBurst
	load := e.load.passing.Wire()
	a.contradiction = s.port.contradiction(s.Capacity)
	healthyAndConsistent := a.health == signature.Healthy && a.contradiction.kind == ""
	if healthyAndConsistent && capacity > 0 && load > congestion.TransferMargin*capacity {
		a.contradiction = contradiction{signature.CapacityTooLow, load}
	}
	if s.exceedsStatedCapacity() {
		a.contradiction = contradiction{signature.CapacityTooLow, s.carriedLoad}
	}
	a.searchCapacity()
}

// assessHealth measures the trend of the customer's reference traffic, and sets a.referenceTrend,
// a.assessment and a.health.
func (a *analysis) assessHealth() {
	s := a.customer
	e := s.anomaly
	hasRules := s.hasRules()
	usual := a.worstTrend(e.age, func(*sample) bool { return true })
	if hasRules {
		// Rules may drop a part of the sampled load, so that load no longer shows what the line
		// carries.
		e.toleratedLoad = 0
		e.sustainedLoad = 0
	}
	if hasRules && !usual.fallen {
		a.renewReference()
	}
	if usual.load*congestion.SamplingTolerance < e.toleratedLoad {
		// If the total load has dropped too, the cause is missing flows rather than congestion.
		usual.fallen = false
	}
	a.referenceTrend = a.confirmDrop(usual)
	a.assessment = a.assessLine()
	a.health = healthOf(usual, &a.assessment, s.port.disprovesOverload(s.Capacity), e.age)
	if a.health == signature.Healthy && usual.remainingShare >= congestion.FallenShare {
		e.recordHarmlessLoad(usual.load, hasRules)
	}
	switch {
	case a.health <= signature.Pending && !hasRules && isRising(s.surges):
		a.health = signature.Rising
	case a.health == signature.Healthy && hasRules:
		// The traffic may be healthy only because of the rules.
		a.health = signature.Pending
	}
}

// worstTrend is like measureTrend, but bases the finding of a drop on the full-sized packets alone
// if all packets together do not show one. The rate of acknowledgements hardly drops under
// congestion, and would dilute the drop.
func (a *analysis) worstTrend(seconds float64, selected func(*sample) bool) trend {
	all := a.measureTrend(seconds, selected)
	if all.fallen || all.remainingShare >= 1 {
		return all
	}
	data := a.measureTrend(seconds, func(s *sample) bool { return s.Length >= signature.FullDatagram && selected(s) })
	all.probablyFallen = all.probablyFallen || data.probablyFallen
	all.fallen = data.fallen && all.measured
	return all
}

// recordHarmlessLoad records a load, in bits per second on the wire, at which the baseline traffic
// is healthy. If hasRules is true, rules may drop a part of that load, so it does not count as
// sustained.
func (e *anomaly) recordHarmlessLoad(load float64, hasRules bool) {
	e.toleratedLoad = max(e.toleratedLoad, load)
	// The load must be steady, so that a mean that was raised by a burst does not count.
	steady := e.age > longWindow && e.minLoad(longWindow) > steadyLoadShare*load
	if steady && !hasRules {
		e.sustainedLoad = max(e.sustainedLoad, load)
	}
}

// confirmDrop checks a drop in the reference traffic, and returns the trend to use as evidence
// about the line. A drop counts if it persists under the current rules and is not explained by
// downloads that have finished. The result is the zero trend while a drop is too recent to count.
func (a *analysis) confirmDrop(all trend) trend {
	s := a.customer
	e := s.anomaly
	if !all.fallen {
		e.referenceDrop = debouncer{}
		return all
	}
	settled := s.settledFor()
	if s.hasRateLimit() {
		settled -= limitRecoveryTime
	}
	usual := a.worstTrend(settled, a.finishedDownloadFilter())
	if !usual.fallen {
		e.referenceDrop = debouncer{}
		return usual
	}
	if !e.referenceDrop.recordAndCheck(e, dropConfirmationTime) {
		e.frequentAnalysisUntil = max(e.frequentAnalysisUntil, e.age+shortWindow)
		return trend{}
	}
	return usual
}

// assessLine assesses the customer's line from probes, port counters and the reference traffic. If
// the customer has rules, it ignores probes and port discards from before the rules last changed.
func (a *analysis) assessLine() congestion.Assessment {
	s := a.customer
	e := s.anomaly
	evidence := congestion.Evidence{
		Port: s.port.Port, Usual: a.referenceTrend.condition(), Load: e.load.passing.Wire(), UsualLoad: e.reference.load.Wire(),
		Carried: max(s.peak.Carried(), congestion.CrowdMargin*e.sustainedLoad), Stated: s.capacity(), Measured: s.measuredCapacity,
	}
	seconds := e.age
	if s.hasRules() {
		seconds = s.rulesActiveFor() - drainTime
		if a.network.now.Sub(s.port.from).Seconds() > seconds {
			evidence.Port.IgnoreDiscards()
		}
	}
	evidence.Probes = e.probeStats(min(seconds, probeWindow))
	evidence.Brief = seconds < lastingTime
	assessment := congestion.Assess(evidence)
	// Congestion that has just begun shows only in the last few probes.
	evidence.Probes = e.probeStats(min(seconds, latestProbeWindow))
	evidence.Brief = true
	if latest := congestion.Assess(evidence); latest.MeasuredAs(congestion.Congested) && !assessment.MeasuredAs(congestion.Congested) {
		return latest
	}
	return assessment
}
