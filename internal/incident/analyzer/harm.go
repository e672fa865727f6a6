package analyzer

import (
	"fmt"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The margins of the harm check. Loads are multiples of the capacity, and count the usual traffic in full.
const (
	// floodLoad is from where traffic that ignores loss does harm. The margin is for sampling error.
	floodLoad = 1.05
	// busyLoad is from where traffic does harm that fills a line by design: TCP from many clients, and what a rate limit passes.
	busyLoad = 1.25

	// These are shares of the usual TCP traffic. The more the unusual traffic looks like a transfer, the deeper the fall that counts.
	// A real flood that left 60 % let a sixth of the pages load, and parallel transfers left 40 to 52 %.
	impaired  = 2.0 / 3
	collapsed = 0.5
	starved   = 1.0 / 3
	// fallen is what the samples must prove in any case. Steady traffic varies by a tenth within minutes.
	fallen = 0.85
	// They must do so by fallErrors standard errors, since chance has a try at each check. On a line that the load shows to be full,
	// a fall is expected, and fullErrors are enough.
	fallErrors = 2.5
	fullErrors = 1.5
	// drift is the share by which traffic may differ from its baseline and still be as usual.
	drift = 0.25

	// causeShare is the share of a bottleneck below which unusual traffic is not to blame for its load.
	causeShare = 0.1
)

// evidence is all that the harm check knows of a customer.
type evidence struct {
	*impact.Health
	line, circuit signature.Bottleneck // Elsewhere is the load of the circuit's other customers
	// rules says that rules act against an attack.
	rules bool
	paged bool // the customer counts as harmed so far
	// The usual traffic also falls in the evening. So a fall counts only against a baseline that held until recently,
	// and against the rules only soon after they changed.
	recentBaseline, recentRules bool
	freshBaseline               bool // it is minutes old, so that a slight fall counts too

	memory lineMemory
	probes congestion.ProbeStats
}

// load returns how full the fuller bottleneck is with the unusual traffic alone, and with all traffic.
func (e *evidence) load() (unusual, all float64) {
	for _, line := range []signature.Bottleneck{e.line, e.circuit} {
		understated := e.Baseline && line.Utilization(e.Usual) > busyLoad
		if understated && e.TCP { // the capacity says nothing, so only displaced traffic can show that these senders do harm
			continue
		}
		if understated && e.UsualTCP && line.Utilization(e.Kept) > busyLoad { // TCP would not keep up that load on such a line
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

// fallenBelow reports whether the usual TCP traffic has surely fallen, and by the estimate below a share. Bursty traffic must fall
// further than it does by itself, but a collapse always counts.
func (e *evidence) fallenBelow(share float64) bool {
	needed := fallErrors
	if _, load := e.load(); load > congestion.CrowdMargin {
		needed = fullErrors
	}
	return e.Left.ErrorsBelow(fallen) > needed && e.Left.Share < min(share, max(e.Left.Lull, collapsed))
}

// oneJob reports whether the unusual traffic has every mark of a backup or a download.
func (e *evidence) oneJob() bool { return e.Transfer && e.FullSize && e.Partners }

// mayHaveFallen reports whether the usual traffic does not look healthy. An overload has many more samples, and needs no proven fall.
func (e *evidence) mayHaveFallen() bool {
	canCompare := e.Baseline && e.recentBaseline && !e.Incomplete
	return canCompare && (e.Left.Samples == 0 || e.Left.Share < 1-drift)
}

func (e *evidence) overloaded() bool {
	unusual, all := e.load()
	leavesNoRoom := unusual > 1 && all > congestion.CrowdMargin
	steadyTCP := e.TCP && !e.Requests && !e.Pulses
	fillsByDesign := e.Limited || steadyTCP
	account := e.account()
	switch {
	case account.Unharmed() && e.line.Capacity.Packets == 0: // the inventory is wrong
		return false
	case leavesNoRoom && e.mayHaveFallen() && !e.oneJob():
		return true
	case e.Transfer && e.TCP:
		return unusual > congestion.UnconfirmedMargin || unusual > congestion.CrowdMargin && e.fallenBelow(starved)
	case e.Transfer: // a collapse shows that the capacity is not stated too low
		return unusual > congestion.TransferMargin || unusual > congestion.CrowdMargin && e.fallenBelow(collapsed)
	case fillsByDesign || !e.Baseline:
		return all > busyLoad
	case e.TCP:
		return all > congestion.CrowdMargin
	default:
		return all > floodLoad
	}
}

// substantial reports whether there is enough unusual traffic to explain a collapse.
func (e *evidence) substantial() bool { return e.Unusual.Wire() > (1-collapsed)*e.Usual.Wire() }

// displaced reports whether unusual traffic has taken the place of the usual traffic. It needs no capacity.
func (e *evidence) displaced() bool {
	_, load := e.load()
	congested := e.account().Observed() || load >= congestion.NearlyFull // the account knows neither packet rates nor shared circuits
	if !e.recentBaseline || !e.substantial() || !congested {
		return false
	}
	mustReturn := e.Limited || e.paged // a limit is meant to bring the usual traffic back, and only that ends a page
	mayBeTransfer := e.Transfer && e.FullSize && !mustReturn
	switch {
	case mayBeTransfer && e.Partners:
		onlyBusy := e.TCP && load >= congestion.NearlyFull // the stated capacity explains the fall, and these senders keep to it
		return !onlyBusy && e.large() && e.fallenBelow(starved)
	case mayBeTransfer || !e.freshBaseline:
		return e.fallenBelow(collapsed)
	default:
		return e.fallenBelow(e.harmfulFall())
	}
}

// ignored reports whether the line stays congested by a flood that the rules should drop.
func (e *evidence) ignored() bool {
	if !e.rules || e.Filtered.Wire() < max(e.Unusual.Wire(), e.Usual.Wire()) {
		return false
	}
	explainedByTransfer := e.oneJob() && e.substantial() && !e.Limited
	if explainedByTransfer {
		return false
	}
	// Whether the dropped load reaches the line is the question, so it cannot be the second witness of lost probes.
	account := e.account()
	measured := account.Measures(congestion.Congested) || e.probes.Queue
	fallen := e.usual() >= congestion.Fallen && e.recentRules && !account.Measures(congestion.Clear)
	return (measured || fallen) && e.accountWith(e.Unusual.Plus(e.Filtered).Wire()).Observed()
}

// congestion words the evidence of a congested line, as a clause.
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

// seemsLow reports whether the usual traffic is impaired by the estimate. That pages nobody, so it needs no proof.
func (e *evidence) seemsLow() bool {
	return e.Left.Samples > 0 && e.Left.Share < min(impaired, e.Left.Lull)
}

const downUnderAttack = "its line is down, or answers no probe, during an attack"

func (e *evidence) downUnderAttack(account *congestion.Assessment) bool {
	attacked := e.rules || (e.Unusual.Wire() > max(e.Usual.Wire(), leastLoad) && !e.oneJob())
	down := account.State == congestion.Down || (e.memory.port.Down && account.Usual == congestion.Collapsed)
	return down && attacked
}

// harm returns the cause and a clause with the figures; no cause if the customer is not harmed.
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
