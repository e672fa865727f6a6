package analyzer

import (
	"fmt"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These are the thresholds of the harm check. A load is a multiple of the capacity, and includes
// the baseline traffic in full.
const (
	// floodLoad is the load above which traffic that does not back off causes harm. The margin
	// above 1 allows for sampling error.
	floodLoad = 1.05
	// busyLoad is the load above which traffic that normally fills a line causes harm. That is TCP
	// from many clients, and traffic that a rate limit passes.
	busyLoad = 1.25

	// These thresholds are the remaining shares of the baseline TCP traffic. The more the anomalous
	// traffic resembles a transfer, the lower the threshold that applies. In measurements, a real
	// flood that left 60 % let a sixth of the web pages load, and parallel transfers left 40 to 52
	// %.
	impaired  = 2.0 / 3
	collapsed = 0.5
	starved   = 1.0 / 3
	// provenDropShare is the share of the baseline below which the samples must prove the traffic
	// to be, whichever threshold applies. Steady traffic varies by a tenth within minutes.
	fallen = 0.85
	// dropStdErrors is the number of standard errors by which the traffic must be below
	// provenDropShare. It is high because each check is another chance of a false positive. On an
	// overloaded line a drop is expected, so dropStdErrorsWhenFull is sufficient.
	fallErrors = 2.5
	fullErrors = 1.5
	// baselineTolerance is the share by which traffic may differ from its baseline and still count
	// as normal.
	drift = 0.25

	// minCauseShare is the share of a bottleneck's capacity that anomalous traffic must reach to
	// count as the cause of its load.
	causeShare = 0.1
)

// harmEvidence holds all inputs of one harm check of a customer.
type evidence struct {
	*impact.Health
	// line is the customer's access line, and circuit is its shared circuit. circuit.Elsewhere is
	// the load of the other customers on that circuit.
	line, circuit signature.Bottleneck
	// defended is true if the customer has active rules against an attack.
	rules bool
	paged bool // alreadyHarmed is true if the customer counted as harmed before this check.
	// recentBaseline is true if the baseline was valid until recently, and recentRules is true if
	// the rules changed recently. Normal traffic also drops in the evening, so a drop counts only
	// against a recent baseline, and is attributed only to recent rules.
	recentBaseline, recentRules bool
	// freshBaseline is true if the baseline is only minutes old, so that even a slight drop counts.
	freshBaseline bool

	memory lineMemory
	probes congestion.ProbeStats
}

// utilization returns the load on the fuller of the line and the shared circuit, as a multiple of
// its capacity, from the anomalous traffic alone and from all traffic. It ignores a bottleneck on
// which the anomalous traffic is below minCauseShare.
func (e *evidence) load() (unusual, all float64) {
	for _, line := range []signature.Bottleneck{e.line, e.circuit} {
		understated := e.Baseline && line.Utilization(e.Usual) > busyLoad
		if understated && e.TCP {
			// The configured capacity is wrong, so only displaced baseline traffic can show that
			// these senders cause harm.
			continue
		}
		if understated && e.UsualTCP && line.Utilization(e.Kept) > busyLoad {
			// TCP could not sustain this load on a line of the configured capacity.
			unknown := signature.Bottleneck{Capacity: signature.Rate{Bits: e.memory.port.Speed}, Usual: e.Kept, Elsewhere: line.Elsewhere}
			line = unknown.Assumed()
		}
		own := line.Utilization(e.Unusual)
		if total := line.Utilization(e.Unusual, e.Kept, line.Elsewhere); own >= causeShare && total > all {
			unusual = own
			all = total
		}
	}
	return unusual, all
}

// baselineDroppedBelow reports whether the customer's normal TCP traffic has dropped below share, a
// fraction of its baseline. The estimate must also be below provenDropShare by more than
// dropStdErrors standard errors (dropStdErrorsWhenFull on an overloaded line). Bursty traffic must
// drop below its normal dips (Lull), unless it is below collapsedShare.
func (e *evidence) fallenBelow(share float64) bool {
	needed := fallErrors
	if _, load := e.load(); load > congestion.CrowdMargin {
		needed = fullErrors
	}
	return e.Left.ErrorsBelow(fallen) > needed && e.Left.Share < min(share, max(e.Left.Lull, collapsed))
}

// isBulkTransfer reports whether the anomalous traffic has all the characteristics of a backup or a
// download.
func (e *evidence) oneJob() bool { return e.Transfer && e.FullSize && e.Partners }

// baselineMayHaveDropped reports whether the baseline TCP traffic seems to have dropped, or cannot
// be measured. It requires no statistical proof, because it supports the finding of an overload,
// which rests on many more samples.
func (e *evidence) mayHaveFallen() bool {
	canCompare := e.Baseline && e.recentBaseline && !e.Incomplete
	return canCompare && (e.Left.Samples == 0 || e.Left.Share < 1-drift)
}

// isOverloaded reports whether the estimated load exceeds the capacity by enough to harm the
// customer. The required margin depends on the kind of anomalous traffic.
func (e *evidence) overloaded() bool {
	unusual, all := e.load()
	leavesNoRoom := unusual > 1 && all > congestion.CrowdMargin
	steadyTCP := e.TCP && !e.Requests && !e.Pulses
	fillsByDesign := e.Limited || steadyTCP
	account := e.account()
	switch {
	case account.Unharmed() && e.line.Capacity.Packets == 0:
		// The line is shown to be unharmed, so the configured capacity is wrong.
		return false
	case leavesNoRoom && e.mayHaveFallen() && !e.oneJob():
		return true
	case e.Transfer && e.TCP:
		return unusual > congestion.UnconfirmedMargin || unusual > congestion.CrowdMargin && e.fallenBelow(starved)
	case e.Transfer:
		// A collapse of the baseline traffic shows that the configured capacity is not too low.
		return unusual > congestion.TransferMargin || unusual > congestion.CrowdMargin && e.fallenBelow(collapsed)
	case fillsByDesign || !e.Baseline:
		return all > busyLoad
	case e.TCP:
		return all > congestion.CrowdMargin
	default:
		return all > floodLoad
	}
}

// hasSubstantialExcess reports whether there is enough anomalous traffic to explain a collapse of
// the baseline traffic.
func (e *evidence) substantial() bool { return e.Unusual.Wire() > (1-collapsed)*e.Usual.Wire() }

// isBaselineDisplaced reports whether anomalous traffic has displaced the baseline traffic on a
// congested line. It works without a configured capacity.
func (e *evidence) displaced() bool {
	_, load := e.load()
	// The line assessment considers neither packet rates nor shared circuits.
	congested := e.account().Observed() || load >= congestion.NearlyFull
	if !e.recentBaseline || !e.substantial() || !congested {
		return false
	}
	// A rate limit is meant to restore the baseline traffic, and only its return ends a page.
	mustReturn := e.Limited || e.paged
	mayBeTransfer := e.Transfer && e.FullSize && !mustReturn
	switch {
	case mayBeTransfer && e.Partners:
		// The configured capacity explains the drop, and TCP senders adapt to it.
		onlyBusy := e.TCP && load >= congestion.NearlyFull
		return !onlyBusy && e.large() && e.fallenBelow(starved)
	case mayBeTransfer || !e.freshBaseline:
		return e.fallenBelow(collapsed)
	default:
		return e.fallenBelow(e.harmfulFall())
	}
}

// rulesSeemIgnored reports whether the line is still congested by a flood that the rules should
// drop.
func (e *evidence) ignored() bool {
	if !e.rules || e.Filtered.Wire() < max(e.Unusual.Wire(), e.Usual.Wire()) {
		return false
	}
	explainedByTransfer := e.oneJob() && e.substantial() && !e.Limited
	if explainedByTransfer {
		return false
	}
	// It is unknown whether the filtered traffic reaches the line, so that load must not be used to
	// corroborate probe loss here.
	account := e.account()
	measured := account.Measures(congestion.Congested) || e.probes.Queue
	fallen := e.usual() >= congestion.Fallen && e.recentRules && !account.Measures(congestion.Clear)
	return (measured || fallen) && e.accountWith(e.Unusual.Plus(e.Filtered).Wire()).Observed()
}

// describeCongestion returns a clause that describes the evidence of a congested line.
func (e *evidence) congestion() string {
	switch {
	case e.probes.Lossy || e.probes.Queue:
		return fmt.Sprintf("its link loses %s of the probes and delays them by %d ms", format.Percent(e.probes.Loss()), e.probes.Delay.Milliseconds())
	case e.memory.port.Congested():
		return "its port discards " + format.Percent(e.memory.port.Discards) + " of the packets"
	case e.usual() >= congestion.Fallen:
		return "only " + format.Percent(e.Left.Share) + " of the usual TCP traffic is left (estimate)"
	}
	return "its port is full"
}

// baselineSeemsLow reports whether the estimated baseline traffic is below impairedShare and below
// its normal dips. This alone causes no page, so it requires no statistical proof.
func (e *evidence) seemsLow() bool {
	return e.Left.Samples > 0 && e.Left.Share < min(impaired, e.Left.Lull)
}

const downUnderAttack = "its line is down, or answers no probe, during an attack"

func (e *evidence) downUnderAttack(account *congestion.Assessment) bool {
	attacked := e.rules || (e.Unusual.Wire() > max(e.Usual.Wire(), leastLoad) && !e.oneJob())
	down := account.State == congestion.Down || (e.memory.port.Down && account.Usual == congestion.Collapsed)
	return down && attacked
}

// classifyHarm returns the cause of the customer's harm and a clause that describes it with
// measured values. It returns HARM_CAUSE_UNSPECIFIED if the customer is not harmed.
func (e *evidence) harm() (pb.HarmCause, string) {
	unusual := format.Rate(e.Unusual.Wire()) + " of unusual traffic"
	if !e.Baseline {
		unusual = format.Rate(e.Unusual.Wire()) + " of traffic"
	}
	besideTransfer := e.Transfer && !e.Limited && e.substantial()
	dropsUsual := e.rules && e.Kept.Wire() < collapsed*e.Usual.Wire()
	canBlameRules := e.rules && e.recentRules && e.recentBaseline
	stalls := canBlameRules && e.LeftUnderRules.AtMost() < starved && !besideTransfer
	rulesCauseLoss := dropsUsual || stalls
	account := e.account()
	blamed := account.Blames(e.kind()) || account.HeavyLoss
	switch _, load := e.load(); {
	case e.downUnderAttack(account):
		return pb.HarmCause_HARM_CAUSE_OVERLOAD, downUnderAttack
	case e.ignored() && (account.Measures(congestion.Congested) || !rulesCauseLoss):
		return pb.HarmCause_HARM_CAUSE_OVERLOAD,
			fmt.Sprintf("%s, although the rules should drop %s: a router seems to ignore them", e.congestion(), format.Rate(e.Filtered.Wire()))
	case e.overloaded():
		return pb.HarmCause_HARM_CAUSE_OVERLOAD, fmt.Sprintf("%s overload the line: it is offered %.1f times its capacity (estimate)", unusual, load)
	case account.Measures(congestion.Congested) && blamed && e.Unusual.Wire() > drift*e.Usual.Wire():
		return pb.HarmCause_HARM_CAUSE_OVERLOAD, e.congestion() + " beside " + unusual
	case e.displaced():
		return pb.HarmCause_HARM_CAUSE_COLLAPSE,
			fmt.Sprintf("only %s of the usual TCP traffic is left beside %s (estimate)", format.Percent(e.Left.Share), unusual)
	case dropsUsual:
		return pb.HarmCause_HARM_CAUSE_RULES,
			fmt.Sprintf("only %s of the usual traffic gets through the rules (estimate)", format.Percent(e.Kept.Wire()/e.Usual.Wire()))
	case stalls:
		return pb.HarmCause_HARM_CAUSE_RULES,
			fmt.Sprintf("at most %s of the usual TCP traffic to the targets is left under the rules (estimate)", format.Percent(e.LeftUnderRules.AtMost()))
	default:
		return pb.HarmCause_HARM_CAUSE_UNSPECIFIED, ""
	}
}
