package detect

import (
	"slices"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// assessment is what one analysis has found out about a customer's line. Only assessLine builds it,
// and the later stages of the analysis only read it.
type assessment struct {
	congestion.Assessment
	// referenceTrend is the confirmed trend of the reference traffic, on which Assessment is based.
	referenceTrend trend
	health         signature.Health
	firewall       signature.Firewall
	mayBeBurst     bool // true if the load may be a short burst
	contradiction  contradiction
}

// lineHistory is what earlier assessments have shown about a line's capacity. It outlives
// anomalies.
type lineHistory struct {
	// carriedLoad is the load that the line is known to carry, in bits per second on the wire. It
	// is the normal TCP and QUIC load at the start of the last anomaly, or a higher load that
	// probes have since shown to be harmless.
	carriedLoad float64
	peak        congestion.Peak
	// measuredCapacity is the capacity that was measured during an earlier congestion.
	measuredCapacity congestion.Capacity
}

// harmHistory is what the earlier assessments of one anomaly have shown about the harm that its
// load does.
type harmHistory struct {
	// toleratedLoad is the highest load at which the baseline traffic was healthy, in bits per
	// second on the wire. It is reset while the customer has rules.
	toleratedLoad float64
	// sustainedLoad is like toleratedLoad, but for a load that lasted a whole longWindow without
	// rules, so that late flow records cannot hide a drop.
	sustainedLoad float64
	// clearLoad is the highest load without rules under which probes or port counters have shown
	// the line as clear. It becomes provenCapacity once they also show congestion, which proves that
	// the line's queueing does not spare them. Both are in bits per second on the wire.
	clearLoad, provenCapacity float64
	// referenceDrop tracks how long the reference traffic has been reduced.
	referenceDrop debouncer
}

// assessmentFeedback holds all that an assessment passes on to later assessments.
type assessmentFeedback struct {
	lineHistory
	harmHistory
	// mayRenewReference is true if the customer has rules and its reference traffic has not
	// dropped.
	mayRenewReference bool
	// dropUnconfirmed is true if the reference traffic has dropped, but too recently to count.
	dropUnconfirmed bool
}

// assessLine assesses the customer's line and the health of its baseline traffic, and checks
// whether the measurements contradict the settings. It does not modify the customer: the caller
// stores the feedback with applyAssessmentFeedback.
func (a *analysis) assessLine() (assessment, assessmentFeedback) {
	s := a.customer
	e := s.anomaly
	filtered := s.isFiltered()
	next := assessmentFeedback{lineHistory: a.updatedLineHistory(), harmHistory: e.harmHistory}
	if filtered {
		// Rules may drop a part of the sampled load, so that load no longer shows what the line
		// carries.
		next.toleratedLoad = 0
		next.sustainedLoad = 0
	}
	usual := a.worstTrend(e.age, func(*sample) bool { return true })
	next.mayRenewReference = s.hasRules() && !usual.fallen
	if usual.load*congestion.SamplingTolerance < next.toleratedLoad {
		// If the total load has dropped too, the cause is missing flows rather than congestion.
		usual.fallen = false
	}

	var line assessment
	line.referenceTrend, next.referenceDrop, next.dropUnconfirmed = a.confirmDrop(usual)
	line.Assessment = a.assessCongestion(line.referenceTrend, next.lineHistory, next.sustainedLoad)
	inferred := line.State == congestion.Congested && line.Source == congestion.ByUsualTraffic
	if inferred && a.transitFilledSinceReference() && !a.network.fillsTransit(s) {
		// The reference traffic may have been lost on a transit circuit that others fill.
		line.Assessment = line.AsSuspected()
	}
	if level, left := a.measureStarvation(&line.Assessment, next.carriedLoad); level != congestion.NotStarved {
		line.SetStarvation(level)
		if !line.referenceTrend.fallen {
			line.referenceTrend.remainingShare = left
		}
	}
	health := healthOf(usual, &line.Assessment, s.port.disprovesOverload(s.Capacity), e.age)
	if health == signature.Healthy && usual.remainingShare >= congestion.FallenShare {
		next.toleratedLoad = max(next.toleratedLoad, usual.load)
		// This load will be exempt from blame, so even a mild drop disqualifies it.
		if !filtered && !usual.probablyReduced && e.isSteady(usual.load) {
			next.sustainedLoad = max(next.sustainedLoad, usual.load)
		}
	}
	switch {
	case filtered:
	case line.Unharmed() && line.Lasting:
		// Probes lag behind the samples, so the load must have lasted for their whole window.
		next.clearLoad = max(next.clearLoad, min(e.load.passing.WireBits(), e.minLoad(probeWindow)))
	case line.IsMeasuredAs(congestion.Congested):
		next.provenCapacity = next.clearLoad
	}
	unharmedByProbes := line.Unharmed() && line.Source == congestion.ByProbes
	if unharmedByProbes && next.sustainedLoad > congestion.CrowdMargin*s.Capacity {
		// A harmless load well above the stated capacity means that the line was upgraded.
		next.carriedLoad = max(next.carriedLoad, next.sustainedLoad)
	}
	line.health = s.qualifyHealth(health)
	line.firewall = a.assessFirewall(&line.Assessment)
	windowStart := a.network.observedSeconds - a.current.Seconds
	line.mayBeBurst = surgeDuration(s.surges, windowStart, s.capacityForCarriedLoad(next.carriedLoad)) < longestBurst
	line.contradiction = s.findContradiction(line.health, next.carriedLoad)
	return line, next
}

// applyAssessmentFeedback stores the feedback of an assessment in the customer.
func (a *analysis) applyAssessmentFeedback(f assessmentFeedback) {
	e := a.customer.anomaly
	a.customer.lineHistory = f.lineHistory
	e.harmHistory = f.harmHistory
	if f.mayRenewReference {
		a.renewReference()
	}
	if f.dropUnconfirmed {
		e.frequentAnalysisUntil = max(e.frequentAnalysisUntil, e.age+shortWindow)
	}
}

// updatedLineHistory returns the history of the customer's line, with the capacities that its
// steady load proves.
func (a *analysis) updatedLineHistory() lineHistory {
	s := a.customer
	e := s.anomaly
	history := s.lineHistory
	// A load above the capacity is not learned, so a line that has exceeded its stated capacity
	// from the start would never get a baseline.
	unlearned := !slices.ContainsFunc(s.zones, func(z *zone) bool { return !a.network.isBaselineTooShort(z.baseline) })
	couldLearn := unlearned && !slices.ContainsFunc(s.attacks, (*attackState).stopsLearning)
	if couldLearn && e.age > minCarriedTime && !s.disprovesCapacity(s.carriedLoad) {
		// An ACK flood that has just begun proves nothing about the capacity, so the load must have
		// been present throughout the anomaly.
		history.carriedLoad = min(responsiveLoad(a.window(longWindow)), e.minLoad(len(e.batches)))
	}
	if s.port.Saturated > 0 && e.minLoad(longWindow) > congestion.NearlyFull*s.port.Saturated {
		// The load must have been steady, because the port's mean load during pulses is not its
		// capacity.
		history.measuredCapacity = congestion.Capacity{Bits: s.port.Saturated, Source: congestion.ByCounters}
	}
	return history
}

// isSteady reports whether a mean load, in bits per second on the wire, has been present throughout
// the last longWindow and was not raised by a burst.
func (e *anomaly) isSteady(load float64) bool {
	return e.age > longWindow && e.minLoad(longWindow) > steadyLoadShare*load
}

// confirmDrop checks a drop in the reference traffic, and returns the trend to use as evidence
// about the line and the next value of referenceDrop. A drop counts if it persists under the
// current rules and is not explained by downloads that have finished. While a drop is too recent to
// count, the returned trend is zero and the result unconfirmed is true. Under an untested rate limit,
// any probable drop counts at once.
func (a *analysis) confirmDrop(all trend) (confirmed trend, drop debouncer, unconfirmed bool) {
	s := a.customer
	settled := s.secondsSinceRulesSettled()
	if s.isRateLimited() {
		settled -= limitRecoveryTime
	}
	if s.hasUntestedLimit() {
		// Tightening this limit costs little, so weaker evidence is enough. A limit that is slightly
		// too high lets the traffic recover in part, which few samples cannot prove, and heavy loss
		// stalls a download as if it had finished.
		usual := a.worstTrend(settled, func(*sample) bool { return true })
		usual.fallen = usual.fallen || usual.isProbablyLow()
		return usual, debouncer{}, false
	}
	if !all.fallen {
		return all, debouncer{}, false
	}
	usual := a.worstTrend(settled, a.finishedDownloadFilter())
	if !usual.fallen {
		return usual, debouncer{}, false
	}
	drop = s.anomaly.referenceDrop
	if !drop.recordAndCheck(s.anomaly, dropConfirmationTime) {
		return trend{}, drop, true
	}
	return usual, drop, false
}

// assessCongestion assesses the customer's line from probes, port counters and the trend of the
// reference traffic. If the customer has rules, it ignores probes and port discards from before the
// rules last changed.
func (a *analysis) assessCongestion(reference trend, history lineHistory, sustainedLoad float64) congestion.Assessment {
	s := a.customer
	e := s.anomaly
	evidence := congestion.Evidence{
		Port:      s.port.Port,
		Usual:     reference.asEvidence(),
		Load:      e.load.passing.WireBits(),
		UsualLoad: e.reference.load.WireBits(),
		Carried:   max(history.peak.MinCapacity(), congestion.CrowdMargin*sustainedLoad),
		Stated:    s.capacityForCarriedLoad(history.carriedLoad),
		Measured:  history.measuredCapacity,
		Limited:   s.mayTightenWithoutMeasurement(),
	}
	seconds := e.age
	if s.isFiltered() {
		seconds = s.rulesActiveFor() - drainTime
		if a.network.now.Sub(s.port.from).Seconds() > seconds {
			evidence.Port.IgnoreDiscards()
		}
	}
	evidence.Probes = e.probeStats(min(seconds, probeWindow))
	evidence.Brief = seconds < lastingTime
	overall := congestion.Assess(evidence)
	// Congestion that has just begun shows only in the last few probes.
	evidence.Probes = e.probeStats(min(seconds, latestProbeWindow))
	evidence.Brief = true
	if latest := congestion.Assess(evidence); latest.IsMeasuredAs(congestion.Congested) && !overall.IsMeasuredAs(congestion.Congested) {
		return latest
	}
	return overall
}

// qualifyHealth returns the measured health of the baseline traffic, unless growing traffic or the
// customer's rules make that measurement provisional.
func (s *customerState) qualifyHealth(measured signature.Health) signature.Health {
	switch {
	case measured <= signature.Pending && !s.isFiltered() && isRising(s.surges):
		return signature.Rising
	case measured == signature.Healthy && s.isFiltered():
		// The traffic may be healthy only because of the rules.
		return signature.Pending
	}
	return measured
}

// findContradiction returns the setting that measurements contradict, or the zero value if there is
// none. It considers the load that the line is known to carry, the port's counters, and a current
// load that does no harm.
func (s *customerState) findContradiction(health signature.Health, carriedLoad float64) contradiction {
	if s.disprovesCapacity(carriedLoad) {
		return contradiction{signature.CapacityTooLow, carriedLoad}
	}
	if proven := s.provenCapacity(); proven > 0 {
		return contradiction{signature.CapacityTooLow, proven}
	}
	byCounters := s.port.contradiction(s.Capacity)
	capacity := s.capacityForCarriedLoad(carriedLoad)
	load := s.anomaly.load.passing.WireBits()
	healthyAndConsistent := health == signature.Healthy && byCounters.kind == ""
	if healthyAndConsistent && capacity > 0 && load > congestion.TransferMargin*capacity {
		return contradiction{signature.CapacityTooLow, load}
	}
	return byCounters
}
