package analyzer

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/line/ports"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// lineHistory holds the port readings and the peak load that the harm check has collected for a
// customer's line. It uses no data from the detector.
type lineHistory struct {
	port congestion.Port
	// intervalStart and intervalEnd delimit the period of the latest port reading.
	intervalStart, intervalEnd time.Time
	peak                       congestion.Peak
}

// updateLineHistory adds the latest port reading to the history of a customer's line, and returns
// that history. The argument surging is true if the customer has anomalous traffic.
func (h *harmCheck) updateLineHistory(id inventory.CustomerID, surging bool, now time.Time) *lineHistory {
	m := h.lines[id]
	if m == nil {
		m = &lineHistory{}
		h.lines[id] = m
	}
	if h.deps.Port == nil {
		return m
	}
	load := h.deps.Port(string(id))
	end := now.Add(-load.GetAge().AsDuration())
	interval := congestion.Calm
	c := h.suspects[id]
	if surging || (c != nil && c.surging) {
		interval = congestion.Surging
	}
	switch {
	case load == nil:
		m.port = congestion.Port{}
	case end.Sub(m.intervalEnd) > load.GetInterval().AsDuration()/2:
		// This reading has not been added yet.
		m.intervalStart = end.Add(-load.GetInterval().AsDuration())
		discards := func(r signature.Rule) bool { return !impact.IsRateLimit(r) }
		rulesChanged := c != nil && c.rules != nil && c.rules.Since.After(m.intervalStart)
		newDiscards := rulesChanged && slices.ContainsFunc(c.rules.Rules.Rules, discards)
		if newDiscards && m.port.Saturated == 0 {
			// New discard rules may have ended the congestion, so the mean load does not show the
			// capacity.
			interval = congestion.Mixed
		}
		m.port.Add(ports.ReadingFromLoad(load), interval)
		m.intervalEnd = end
	}
	return m
}

// recentProbeStats returns the probe statistics of the last checkInterval. It returns empty
// statistics if loss or delay began long before the anomalous traffic, because they then have
// another cause.
func (h *harmCheck) recentProbeStats(c *suspect, now time.Time) congestion.ProbeStats {
	if h.deps.Probes == nil {
		return congestion.ProbeStats{}
	}
	probes := h.deps.Probes(string(c.id))
	if probes.Troubled > now.Sub(c.since)+congestion.MaxAge {
		return congestion.ProbeStats{}
	}
	return probes.RecentStats(checkInterval)
}

// addLineMeasurements adds the port readings and probe statistics to the evidence, and corrects the
// line's capacity with them. A port that carries more than the configured capacity without loss
// disproves that capacity, unless loss behind the port would go unnoticed.
func (e *harmEvidence) addLineMeasurements(m *lineHistory, probes congestion.ProbeStats, rulesSince time.Time) {
	e.lineHistory = *m
	if m.intervalStart.Before(rulesSince) && e.Filtered.WireBits() > e.Unusual.WireBits() {
		// The rules may have ended the port's discards.
		e.lineHistory.port.IgnoreDiscards()
	}
	e.lineHistory.port.CheckDiscards(e.Unusual.Plus(e.Kept).WireBits(), e.baselineState())
	e.probes = probes
	capacity := &e.line.Capacity.Bits
	if e.Pulses { // The mean load of a pulsing flood does not show the capacity.
		e.lineHistory.port.Saturated = 0
	}
	*capacity = e.lineHistory.port.CorrectedCapacity(*capacity)
	lossless := m.port.Counted && m.port.Discards == 0
	if lossless && e.UsualTCP && m.port.Exceeds(*capacity) {
		*capacity = m.port.Speed
	}
}

// baselineState classifies the customer's baseline TCP traffic as evidence for the state of the
// line. The result is Collapsed, Fallen, Well (normal) or Unmeasured.
func (e *harmEvidence) baselineState() congestion.Usual {
	left := e.Left
	left.Share = min(left.Share, 1) // An apparent rise must not compensate for too few samples.
	notCollapsed := -left.StandardErrorsBelow(collapsedShare) > onlineStdErrors
	switch {
	case e.recentBaseline && e.baselineDroppedBelow(starvedShare):
		return congestion.Collapsed
	case e.recentBaseline && e.baselineDroppedBelow(collapsedShare), e.freshBaseline && e.baselineDroppedBelow(e.harmfulDropThreshold()):
		return congestion.Fallen
	case e.unrecovered:
		return congestion.Fallen
	case notCollapsed && e.baselineLooksNormal() && !e.Left.DNS:
		return congestion.Well
	}
	return congestion.Unmeasured
}

// baselineLooksNormal reports whether the estimated baseline traffic shows no drop, not even an
// unproven one. It is always true if the baseline is not fresh.
func (e *harmEvidence) baselineLooksNormal() bool {
	return e.Left.Share >= min(congestion.FallenShare, e.Left.Lull) || !e.freshBaseline
}

// harmfulDropThreshold returns the share of the baseline traffic below which the customer counts as
// harmed. TCP byte rates understate harm: in a measurement with three quarters of the bytes
// remaining, half of the web pages failed. Any proven drop therefore counts during a large flood
// that does not resemble a download.
func (e *harmEvidence) harmfulDropThreshold() float64 {
	flood := e.Filtered
	if !e.FullSize && e.trafficKind() < congestion.Tunnel {
		flood = flood.Plus(e.Unusual)
	}
	if flood.WireBits() > congestion.UnconfirmedMargin*e.Usual.WireBits() {
		return congestion.FallenShare
	}
	return impairedShare
}

// assessLine assesses the state of the line under the traffic that the rules pass.
func (e *harmEvidence) assessLine() *congestion.Assessment {
	return e.assessLineWithLoad(e.Unusual.WireBits())
}

// assessLineWithLoad assesses the state of the line, assuming that the given rate of anomalous
// traffic (in bits per second) reaches it.
func (e *harmEvidence) assessLineWithLoad(unusual float64) *congestion.Assessment {
	return new(congestion.Assess(congestion.Evidence{
		Probes: e.probes, Port: e.lineHistory.port, Usual: e.baselineState(), Carried: e.lineHistory.peak.MinCapacity(), Stated: e.line.Capacity.Bits,
		Load: unusual + e.Kept.WireBits(), UsualLoad: e.Usual.WireBits(),
		TrafficContinues: e.Continuing.WireBits() > congestion.CollapsedShare*e.Usual.WireBits(),
	}))
}

// trafficKind classifies the anomalous traffic by how much it resembles legitimate use. The
// criteria are looser than those for starting a rule, because a page needs less proof. Rate-limited
// traffic counts as unresponsive, because the limit is meant to clear the line.
func (e *harmEvidence) trafficKind() congestion.Traffic {
	tcpTransfer := e.Transfer && e.TCP
	switch {
	case e.Limited:
		return congestion.Unresponsive
	case tcpTransfer && (e.FullSize || e.Partners):
		return congestion.Transfer
	case e.Transfer && e.FullSize:
		return congestion.Stream
	case e.Transfer && e.Partners:
		return congestion.Tunnel
	case e.Transfer || e.TCP || e.Familiar || !e.Baseline:
		return congestion.Crowd
	}
	return congestion.Unresponsive
}

// checkWithoutFlows checks a line using only its probes and port counters while the flow store does
// not respond, for example because the flood has overwhelmed the collector. The argument ongoing is
// true if the customer has an open incident.
func (h *harmCheck) checkWithoutFlows(s *policy.State, c *suspect, ongoing bool, now time.Time) {
	if !ongoing || now.Sub(c.lastChecked) < 2*h.intervalBetweenChecks() {
		c.lineFails = latch{}
		c.lineClear = latch{}
		c.withoutFlows = nil
		return
	}
	e := harmEvidence{Health: &impact.Health{}, lineHistory: *h.updateLineHistory(c.id, true, now), probes: h.recentProbeStats(c, now)}
	if customer, ok := s.Customer(c.id); ok {
		e.line = impact.CustomerVictim(s, customer).Line()
	}
	assessment := congestion.Assess(congestion.Evidence{Probes: e.probes, Port: e.lineHistory.port, Stated: e.line.Capacity.Bits})
	c.withoutFlows = &assessment
	text := ""
	switch {
	case assessment.IsMeasuredAs(congestion.Down):
		text = downUnderAttackText
	case assessment.IsMeasuredAs(congestion.Congested):
		text = e.describeCongestion() + " during an attack"
	}
	fails := text != "" && (h.isAttackBeingMitigated(slices.Collect(s.ActiveOf(c.id)), c) || slices.ContainsFunc(h.deps.Incidents.MergedAttacks(s, c.id, now), isLikelyRealAttack))
	lasts := c.lineFails.updateDebounced(fails, now)
	recovered := c.lineClear.updateDebounced(assessment.IsMeasuredAs(congestion.Clear), now)
	noActiveHarm := c.harm == nil || c.harm.GetRecovering()
	switch {
	case fails && lasts && noActiveHarm:
		c.harmSince = now.Add(-latchDelay)
		c.credit = minHarmDuration
		c.harm = &pb.Harm{Customer: string(c.id), Cause: pb.HarmCause_HARM_CAUSE_OVERLOAD, Text: text, Since: timestamppb.New(c.harmSince)}
	case recovered && c.harm.GetCause() == pb.HarmCause_HARM_CAUSE_OVERLOAD && c.harm.GetUnusualBitsPerSecond() == 0:
		// The finding does not rest on flow samples, so probes or port counters can clear it.
		c.credit = 0
		c.harm = nil
	}
}

// isLikelyRealAttack reports whether a reported attack is unlikely to be legitimate traffic.
func isLikelyRealAttack(row incident.MergedAttack) bool {
	return !row.Doubtful && row.Why.Code != reason.Excepted && row.Why.Code != reason.LegitimateSurge
}
