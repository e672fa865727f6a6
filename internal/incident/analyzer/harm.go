package analyzer

import (
	"fmt"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These are the thresholds of the harm check. A load is a multiple of the capacity, and includes
// the baseline traffic in full.
const (
	// floodLoad is the load above which traffic that does not back off causes harm. The margin
	// above 1 allows for sampling error.
	floodLoad = 1.05
	// busyLoad is the load above which harm is assumed even for traffic that is expected to fill a
	// line, namely TCP from many clients and traffic that a rate limit passes.
	busyLoad = 1.25

	// These thresholds are the shares of the baseline TCP traffic that remain during an anomaly.
	// The more the anomalous traffic resembles a bulk transfer, the lower the threshold that
	// applies. In measurements, only a sixth of the web pages loaded under a real flood that left
	// 60% of the baseline, and parallel transfers left 40% to 52%.
	impairedShare  = 2.0 / 3
	collapsedShare = 0.5
	starvedShare   = 1.0 / 3
	// provenDropShare is an additional condition for each of the thresholds above: the samples must
	// prove statistically that the traffic is below this share of its baseline. Steady traffic
	// varies by a tenth within minutes.
	provenDropShare = 0.85
	// dropStdErrors is the number of standard errors by which the traffic must be below
	// provenDropShare. It is high because each check is another chance of a false positive. On an
	// overloaded line a drop is expected, so dropStdErrorsWhenFull is sufficient.
	dropStdErrors         = 2.5
	dropStdErrorsWhenFull = 1.5
	// baselineTolerance is the share by which traffic may differ from its baseline and still count
	// as normal.
	baselineTolerance = 0.25

	// minCauseShare is the share of a bottleneck's capacity that anomalous traffic must reach to
	// count as the cause of its load.
	minCauseShare = 0.1
)

// harmEvidence holds all inputs of one harm check of a customer.
type harmEvidence struct {
	*impact.Health
	// line is the customer's access line, and circuit is its shared circuit. circuit.Elsewhere is
	// the load of the other customers on that circuit.
	line, circuit signature.Bottleneck
	// defended is true if the customer has active rules against an attack.
	defended      bool
	alreadyHarmed bool // alreadyHarmed is true if the customer counted as harmed before this check.
	// recentBaseline is true if the baseline was valid until recently, and recentRules is true if
	// the rules changed recently. Normal traffic also drops in the evening, so a drop counts only
	// against a recent baseline, and is attributed only to recent rules.
	recentBaseline, recentRules bool
	// freshBaseline is true if the baseline is only minutes old, so that even a slight drop counts.
	freshBaseline bool
	// transitLoss is true if the baseline traffic has dropped while a transit circuit was full.
	transitLoss bool
	// unrecovered is true if the long connections are slow or stalled beside a flood that the rules
	// should discard.
	unrecovered bool

	lineHistory lineHistory
	probes      congestion.ProbeStats
}

// bottleneckUtilization returns the load on the fuller of the line and the shared circuit, as a
// multiple of its capacity, from the anomalous traffic alone and from all traffic. It ignores a
// bottleneck on which the anomalous traffic is below minCauseShare.
func (e *harmEvidence) bottleneckUtilization() (unusual, all float64) {
	for _, line := range []signature.Bottleneck{e.line, e.circuit} {
		understated := e.Baseline && line.Utilization(e.Usual) > busyLoad
		if understated && e.TCP {
			// The configured capacity is wrong, so only displaced baseline traffic can show that
			// these senders cause harm.
			continue
		}
		if understated && e.UsualTCP && line.Utilization(e.Kept) > busyLoad {
			// TCP could not sustain this load on a line of the configured capacity.
			unknown := signature.Bottleneck{Capacity: signature.Rate{Bits: e.lineHistory.port.Speed}, Usual: e.Kept, Elsewhere: line.Elsewhere}
			line = unknown.WithAssumedCapacity()
		}
		own := line.Utilization(e.Unusual)
		if total := line.Utilization(e.Unusual, e.Kept, line.Elsewhere); own >= minCauseShare && total > all {
			unusual = own
			all = total
		}
	}
	return unusual, all
}

// baselineDroppedBelow reports whether the customer's normal TCP traffic has dropped below the
// given share of its baseline. The estimate must also be below provenDropShare by more than
// dropStdErrors standard errors (dropStdErrorsWhenFull on an overloaded line). Bursty traffic must
// drop below its normal dips (e.Left.Lull), unless it is below collapsedShare.
func (e *harmEvidence) baselineDroppedBelow(share float64) bool {
	needed := dropStdErrors
	if _, load := e.bottleneckUtilization(); load > congestion.CrowdMargin {
		needed = dropStdErrorsWhenFull
	}
	return e.Left.StandardErrorsBelow(provenDropShare) > needed && e.Left.Share < min(share, max(e.Left.Lull, collapsedShare))
}

// isBulkTransfer reports whether the anomalous traffic has all the characteristics of a backup or a
// download.
func (e *harmEvidence) isBulkTransfer() bool { return e.Transfer && e.FullSize && e.Partners }

// baselineMayHaveDropped reports whether the baseline TCP traffic seems to have dropped, or has no
// samples left. No statistical proof is required, because the result only corroborates an overload,
// and that finding rests on many more samples.
func (e *harmEvidence) baselineMayHaveDropped() bool {
	canCompare := e.Baseline && e.recentBaseline && !e.Incomplete
	return canCompare && (e.Left.Samples == 0 || e.Left.Share < 1-baselineTolerance)
}

// isHarmlessGrowth reports whether clean probes alone show that the line carries the given load, a
// multiple of its configured capacity. Fair queueing may spare the probes, so that holds only for a
// moderate, steady growth of known services whose baseline has too little TCP to confirm them.
func (e *harmEvidence) isHarmlessGrowth(load float64) bool {
	resemblesUsers := e.Familiar && !e.Requests && !e.Pulses && !e.Limited
	plausible := resemblesUsers && load < congestion.UnconfirmedMargin
	return e.probes.Clean && plausible && !e.UsualTCP && !e.legitimateTrafficSeemsReduced()
}

// isOverloaded reports whether the estimated load exceeds the capacity by enough to harm the
// customer. The required margin depends on the kind of anomalous traffic.
func (e *harmEvidence) isOverloaded() bool {
	unusual, all := e.bottleneckUtilization()
	leavesNoRoom := unusual > 1 && all > congestion.CrowdMargin
	steadyTCP := e.TCP && !e.Requests && !e.Pulses
	fillsByDesign := e.Limited || steadyTCP
	assessment := e.assessLine()
	switch {
	case (assessment.Unharmed() || e.isHarmlessGrowth(all)) && e.line.Capacity.Packets == 0:
		// The line is shown to be unharmed, so the configured capacity is wrong.
		return false
	case leavesNoRoom && e.baselineMayHaveDropped() && !e.isBulkTransfer():
		return true
	case e.Transfer && e.TCP:
		starved := e.baselineDroppedBelow(starvedShare) && !e.dropMayBeCoincidence()
		return unusual > congestion.UnconfirmedMargin || (unusual > congestion.CrowdMargin && starved)
	case e.Transfer:
		// A collapse of the baseline traffic shows that the configured capacity is not too low.
		return unusual > congestion.TransferMargin || unusual > congestion.CrowdMargin && e.baselineDroppedBelow(collapsedShare)
	case fillsByDesign || !e.Baseline:
		return all > busyLoad
	case e.TCP:
		return all > congestion.CrowdMargin
	default:
		return all > floodLoad
	}
}

// hasManyUsers reports whether the baseline traffic is too large to come from a few users.
func (e *harmEvidence) hasManyUsers() bool { return e.Usual.WireBits() >= congestion.MinStarvedLoad }

// dropMayBeCoincidence reports whether a drop in the baseline traffic may only mean that a few users
// have paused during a transfer. Neither the load nor the loss may exceed that of a real transfer.
func (e *harmEvidence) dropMayBeCoincidence() bool {
	unusual, _ := e.bottleneckUtilization()
	exceedsTransfer := unusual > congestion.TransferMargin || e.assessLine().MayStallConnections()
	return !e.hasManyUsers() && !exceedsTransfer
}

// hasSubstantialAnomalousTraffic reports whether there is enough anomalous traffic to explain a
// collapse of the baseline traffic.
func (e *harmEvidence) hasSubstantialAnomalousTraffic() bool {
	return e.Unusual.WireBits() > (1-collapsedShare)*e.Usual.WireBits()
}

// isBaselineDisplaced reports whether anomalous traffic has displaced the baseline traffic on a
// congested line. It works without a configured capacity.
func (e *harmEvidence) isBaselineDisplaced() bool {
	unusual, load := e.bottleneckUtilization()
	// The line assessment considers neither packet rates nor shared circuits.
	congested := e.assessLine().CongestionObserved() || load >= congestion.NearlyFull
	if !e.recentBaseline || !e.hasSubstantialAnomalousTraffic() || !congested {
		return false
	}
	// A rate limit is meant to restore the baseline traffic, and an existing page ends only when
	// that traffic returns.
	mustReturn := e.Limited || e.alreadyHarmed
	mayBeTransfer := e.Transfer && e.FullSize && !mustReturn
	switch {
	case mayBeTransfer && e.Partners:
		// A transfer leaves more to the short connections, and offers no more than the line carries,
		// so this may be a flood that imitates one. At a lower load, the baseline traffic may just
		// have ended or be sharing the line.
		currentLoad := unusual + e.Left.Share*(load-unusual)
		full := currentLoad > floodLoad || e.assessLine().IsMeasuredAs(congestion.Congested)
		adaptsToCapacity := e.TCP && load >= congestion.NearlyFull
		// An assumed capacity is too weak a reason to blame senders that the baseline knows,
		// unless their traffic shows no congestion control.
		usualServers := e.KnownSources && !e.Unresponsive
		mayBeFull := !adaptsToCapacity && !usualServers && e.exceedsAssumedCapacity()
		mayBeCause := (full && !e.dropMayBeCoincidence()) || mayBeFull
		return mayBeCause && e.baselineDroppedBelow(starvedShare)
	case mayBeTransfer || !e.freshBaseline:
		return e.baselineDroppedBelow(collapsedShare)
	default:
		return e.baselineDroppedBelow(e.harmfulDropThreshold())
	}
}

// anomalyMayStarveBaseline reports whether the anomalous traffic exceeds the baseline, may fill the
// line, and has no rate limit.
func (e *harmEvidence) anomalyMayStarveBaseline() bool {
	_, load := e.bottleneckUtilization()
	assessment := e.assessLine()
	mayFillLine := e.Unusual.Plus(e.Kept).WireBits() > congestion.AssumedCapacity && !assessment.IsMeasuredAs(congestion.Clear)
	full := mayFillLine || load >= congestion.NearlyFull || assessment.IsMeasuredAs(congestion.Congested)
	return full && !e.Limited && e.Unusual.WireBits() > e.Usual.WireBits()
}

// isBaselineStarved reports whether the baseline TCP traffic or its long connections are below the
// given share, beside anomalous traffic that may be the cause.
func (e *harmEvidence) isBaselineStarved(share float64) bool {
	collapsed := e.recentBaseline && e.baselineDroppedBelow(share)
	return e.anomalyMayStarveBaseline() && (e.longConnectionsBelow(share) || collapsed || e.longConnectionsStalled())
}

// longConnectionsStalled reports whether a flood seems to have silenced the large connections. They
// may also have finished, so their silence counts only beside TCP from new senders that lacks the
// PSH flag. Unresponsive UDP can be legitimate, such as a telescope's stream.
// Broken connections never return, so under rules trackLongConnections decides instead.
func (e *harmEvidence) longConnectionsStalled() bool {
	hostile := e.TCP && e.Unresponsive && !e.KnownSources
	return hostile && e.longConnectionsSilent() && !e.defended && !e.assessLine().IsMeasuredAs(congestion.Clear)
}

// longConnectionsSilent reports whether the large connections that carried most of a fresh baseline
// have no samples any more.
func (e *harmEvidence) longConnectionsSilent() bool {
	return e.freshBaseline && e.LongConnections.Unexplained > collapsedShare
}

// isTrafficMissing reports whether a customer with many users receives clearly less than its
// baseline, and no clean probes show that its line has room. It is false if a new connection or
// another transfer has taken the place of a download.
func (e *harmEvidence) isTrafficMissing() bool {
	received := e.Ordinary.Plus(e.MeanUnusual).WireBits()
	return e.hasManyUsers() && !e.probes.Clean && received < congestion.FallenShare*e.Usual.WireBits()
}

// longConnectionsBelow reports whether the large connections of a fresh baseline are still open,
// but have slowed down to less than the given share.
func (e *harmEvidence) longConnectionsBelow(share float64) bool {
	return e.freshBaseline && e.LongConnections.StandardErrorsBelow(share) > dropStdErrorsWhenFull
}

// isStarvedByFlood reports whether traffic that seems to ignore congestion control starves the
// baseline traffic. Real transfers over TCP or QUIC also starve long connections, but cause less
// loss. A tunnel shows no congestion control either, so a drop beside it must involve many users.
func (e *harmEvidence) isStarvedByFlood(assessment *congestion.Assessment) bool {
	unresponsive := e.Unresponsive && e.hasManyUsers()
	if unresponsive && !e.FullSize && !e.Tunnel {
		// Nothing suggests a transfer, so a smaller drop is enough.
		return e.isBaselineStarved(collapsedShare)
	}
	return (unresponsive || assessment.LossExceedsTransfers()) && e.isBaselineStarved(starvedShare)
}

// rulesSeemIgnored reports whether the line is still congested by a flood that the rules should
// drop.
func (e *harmEvidence) rulesSeemIgnored() bool {
	if !e.defended || e.Filtered.WireBits() < max(e.Unusual.WireBits(), e.Usual.WireBits()) {
		return false
	}
	explainedByTransfer := e.isBulkTransfer() && e.hasSubstantialAnomalousTraffic() && !e.Limited
	if explainedByTransfer {
		return false
	}
	// It is unknown whether the filtered traffic reaches the line, so that load must not be used to
	// corroborate probe loss here.
	assessment := e.assessLine()
	// An upload that fills the outbound direction also delays the probes, but it leaves the baseline
	// traffic intact.
	harmfulQueue := e.probes.Queue && e.baselineState() != congestion.Well
	measured := assessment.IsMeasuredAs(congestion.Congested) || harmfulQueue
	fallen := e.baselineState() >= congestion.Fallen && e.recentRules && !assessment.IsMeasuredAs(congestion.Clear)
	return (measured || fallen) && e.assessLineWithLoad(e.Unusual.Plus(e.Filtered).WireBits()).CongestionObserved()
}

// explainIneffectiveRules returns a clause that explains congestion despite the rules. It names both possible
// causes if the traffic that a rate limit passes could fill a line whose capacity is not measured.
func (e *harmEvidence) explainIneffectiveRules(assessment *congestion.Assessment) string {
	fits := assessment.Capacity.Source.Measured() && e.Unusual.Plus(e.Usual).WireBits() <= assessment.Capacity.Bits
	if e.Limited && e.Unusual.WireBits() > baselineTolerance*e.Usual.WireBits() && !fits {
		return "the rate limit may be too high for the line, or a router may ignore it"
	}
	return "a router seems to ignore the rules"
}

// describeCongestion returns a clause that describes the evidence of a congested line.
func (e *harmEvidence) describeCongestion() string {
	switch {
	case e.probes.Lossy || e.probes.Queue:
		return fmt.Sprintf("its link loses %s of the probes and delays them by %d ms", format.Percent(e.probes.Loss()), e.probes.Delay.Milliseconds())
	case e.lineHistory.port.Congested():
		return "its port discards " + format.Percent(e.lineHistory.port.Discards) + " of the packets"
	case e.unrecovered && !e.legitimateTrafficSeemsReduced():
		return "its large TCP connections have not recovered (estimate)"
	case e.baselineState() >= congestion.Fallen:
		return "only " + format.Percent(e.Left.Share) + " of the usual TCP traffic is left (estimate)"
	}
	return "its port is full"
}

// legitimateTrafficSeemsReduced reports whether the estimated baseline traffic is below
// impairedShare and below its normal dips. This alone causes no page, so it requires no statistical
// proof.
func (e *harmEvidence) legitimateTrafficSeemsReduced() bool {
	return e.Left.Samples > 0 && e.Left.Share < min(impairedShare, e.Left.Lull)
}

const downUnderAttackText = "its line is down or not answering probes during an attack"

func (e *harmEvidence) isDownUnderAttack(assessment *congestion.Assessment) bool {
	attacked := e.defended || (e.Unusual.WireBits() > max(e.Usual.WireBits(), minDangerousLoad) && !e.isBulkTransfer())
	down := assessment.State == congestion.Down || (e.lineHistory.port.Down && assessment.Usual == congestion.Collapsed)
	return down && attacked
}

// classifyHarm returns the cause of the customer's harm and a clause that describes it with
// measured values. It returns HARM_CAUSE_UNSPECIFIED if the customer is not harmed.
func (e *harmEvidence) classifyHarm() (pb.HarmCause, string) {
	unusual := format.Rate(e.Unusual.WireBits()) + " of unusual traffic"
	if !e.Baseline {
		unusual = format.Rate(e.Unusual.WireBits()) + " of traffic"
	}
	besideTransfer := e.Transfer && !e.Limited && e.hasSubstantialAnomalousTraffic()
	dropsUsual := e.defended && e.Kept.WireBits() < collapsedShare*e.Usual.WireBits()
	canBlameRules := e.defended && e.recentRules && e.recentBaseline
	stalls := canBlameRules && e.LeftUnderRules.UpperBound() < starvedShare && !besideTransfer
	rulesCauseLoss := dropsUsual || stalls
	assessment := e.assessLine()
	blamed := assessment.Blames(e.trafficKind()) || assessment.HeavyLoss
	switch _, load := e.bottleneckUtilization(); {
	case e.isDownUnderAttack(assessment):
		return pb.HarmCause_HARM_CAUSE_OVERLOAD, downUnderAttackText
	case e.rulesSeemIgnored() && (assessment.IsMeasuredAs(congestion.Congested) || !rulesCauseLoss):
		return pb.HarmCause_HARM_CAUSE_OVERLOAD,
			fmt.Sprintf("%s, although the rules should drop %s: %s", e.describeCongestion(), format.Rate(e.Filtered.WireBits()), e.explainIneffectiveRules(assessment))
	case e.isOverloaded():
		return pb.HarmCause_HARM_CAUSE_OVERLOAD, fmt.Sprintf("%s overloads the line: "+
			"the offered load is %.1f times its capacity (estimate)", unusual, load)
	case assessment.IsMeasuredAs(congestion.Congested) && blamed && e.Unusual.WireBits() > baselineTolerance*e.Usual.WireBits():
		return pb.HarmCause_HARM_CAUSE_OVERLOAD, e.describeCongestion() + " under " + unusual
	case e.isBaselineDisplaced():
		return pb.HarmCause_HARM_CAUSE_COLLAPSE,
			fmt.Sprintf("only %s of the usual TCP traffic is left under %s (estimate)", format.Percent(e.Left.Share), unusual)
	case e.isStarvedByFlood(assessment):
		return pb.HarmCause_HARM_CAUSE_COLLAPSE, "its usual connections are starved by " + unusual + " that seems to ignore congestion control (estimate)"
	case dropsUsual:
		return pb.HarmCause_HARM_CAUSE_RULES,
			fmt.Sprintf("only %s of the usual traffic gets through the rules (estimate)", format.Percent(e.Kept.WireBits()/e.Usual.WireBits()))
	case stalls:
		return pb.HarmCause_HARM_CAUSE_RULES,
			fmt.Sprintf("at most %s of the usual TCP traffic to the targets is left with the rules active (estimate)",
				format.Percent(e.LeftUnderRules.UpperBound()))
	default:
		return pb.HarmCause_HARM_CAUSE_UNSPECIFIED, ""
	}
}
