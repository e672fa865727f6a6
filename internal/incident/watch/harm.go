package watch

import (
	"cmp"
	"fmt"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The margins of the harm check. Loads are multiples of the capacity, and count the usual traffic in full.
const (
	// floodLoad is from where traffic that ignores loss does harm. The margin is for sampling error.
	floodLoad = 1.05
	// busyLoad is the same for traffic that fills a line by design: TCP from many clients, and what a rate limit passes.
	busyLoad = 1.25
	// streamLoad is the same for a few bulk flows of another protocol, and transferLoad for a few TCP senders. Both count without the
	// usual traffic. Real transfers offer up to 1.1 times the line; the rest allows for a capacity that is stated too low.
	streamLoad   = 1.3
	transferLoad = 2.5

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
	// broken is the share below which the rules are blamed although they seem to spare the usual traffic.
	broken = 0.25

	// causeShare is the share of a bottleneck below which unusual traffic is not to blame for its load.
	causeShare = 0.1
	// lossyPort is the share of discards at which TCP hardly works any more. Bursts on a healthy port stay far below it.
	lossyPort = 0.05
	// floodedPort replaces it for senders that may back off. Real transfers and crowds made a port discard up to 32 %.
	floodedPort = 0.5
)

// evidence is all that the harm check knows of a customer.
type evidence struct {
	*impact.Health
	line, circuit signature.Line // Elsewhere is the load of the circuit's other customers
	// rules says that rules act against an attack.
	rules bool
	paged bool // the customer counts as harmed so far
	// The usual traffic also falls in the evening. So a fall counts only against a baseline that held until recently,
	// and against the rules only soon after they changed.
	recentBaseline, recentRules bool
	freshBaseline               bool    // it is minutes old, so that a slight fall counts too
	discards                    float64 // the share of packets that the customer's port drops; 0 if unknown
	portSpeed                   float64 // in bits per second; 0 if unknown
	hasDiscards                 bool    // the port's discards are known
}

// addPort takes a reading, which may be nil. No line is faster than its port, whatever the inventory says. A port that carries
// more than the stated capacity without loss disproves that capacity, unless a loss behind the port would go unnoticed.
func (e *evidence) addPort(port *pb.PortLoad) {
	e.discards = port.GetDiscardShare()
	e.hasDiscards = port != nil && port.DiscardShare != nil
	e.portSpeed = port.GetSpeedBitsPerSecond()
	if speed := port.GetSpeedBitsPerSecond(); speed > 0 {
		e.line.Capacity.Bits = min(cmp.Or(e.line.Capacity.Bits, speed), speed)
	}
	lossless := e.hasDiscards && e.discards == 0
	if lossless && e.UsualTCP && port.GetBitsPerSecond() > floodLoad*e.line.Capacity.Bits {
		e.line.Capacity.Bits = port.GetSpeedBitsPerSecond()
	}
}

// load returns how full the fuller bottleneck is with the unusual traffic alone, and with all traffic.
func (e *evidence) load() (unusual, all float64) {
	for _, line := range []signature.Line{e.line, e.circuit} {
		understated := e.Baseline && line.Utilization(e.Usual) > busyLoad
		if understated && e.TCP { // the capacity says nothing, so only displaced traffic can show that these senders do harm
			continue
		}
		if understated && e.UsualTCP && line.Utilization(e.Kept) > busyLoad { // TCP would not keep up that load on such a line
			unknown := signature.Line{Capacity: signature.Rate{Bits: e.portSpeed}, Usual: e.Kept, Elsewhere: line.Elsewhere}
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
	if _, load := e.load(); load > signature.CrowdMargin {
		needed = fullErrors
	}
	return e.Left.ErrorsBelow(fallen) > needed && e.Left.Share < min(share, max(e.Left.Lull, collapsed))
}

// oneJob reports whether the unusual traffic has every mark of a backup or a download.
func (e *evidence) oneJob() bool { return e.Transfer && e.FullSize && e.Partners }

func (e *evidence) overloaded() bool {
	unusual, all := e.load()
	// The load has many more samples than the usual traffic, so here that need not prove a fall. It only must not look healthy.
	mayHaveFallen := e.Baseline && e.recentBaseline && !e.Incomplete && (e.Left.Samples == 0 || e.Left.Share < 1-drift)
	leavesNoRoom := unusual > 1 && all > signature.CrowdMargin
	switch {
	case leavesNoRoom && mayHaveFallen && !e.oneJob():
		return true
	case e.Transfer && e.TCP:
		return unusual > transferLoad || unusual > signature.CrowdMargin && e.fallenBelow(starved)
	case e.Transfer: // a collapse shows that the capacity is not stated too low
		return unusual > streamLoad || unusual > signature.CrowdMargin && e.fallenBelow(collapsed)
	case e.TCP && (e.Requests || e.Pulses) && !e.Limited && e.Baseline: // unlike transfers, they fill no line by design
		return all > signature.CrowdMargin
	case e.TCP || e.Limited || !e.Baseline:
		return all > busyLoad
	default:
		return all > floodLoad
	}
}

// substantial reports whether there is enough unusual traffic to explain a collapse.
func (e *evidence) substantial() bool { return e.Unusual.Wire() > (1-collapsed)*e.Usual.Wire() }

// displaced reports whether unusual traffic has taken the place of the usual traffic. It needs no capacity.
func (e *evidence) displaced() bool {
	if !e.recentBaseline || !e.substantial() {
		return false
	}
	_, load := e.load()
	mustReturn := e.Limited || e.paged // a limit is meant to bring the usual traffic back, and only that ends a page
	mayBeTransfer := e.Transfer && e.FullSize && !mustReturn
	switch {
	case mayBeTransfer && e.Partners:
		onlyBusy := e.TCP && load >= signature.NearlyFull // the stated capacity explains the fall, and these senders keep to it
		return !onlyBusy && e.fallenBelow(starved)
	case mayBeTransfer || !e.freshBaseline:
		return e.fallenBelow(collapsed)
	default:
		return e.fallenBelow(impaired)
	}
}

// seemsLow reports whether the usual traffic is impaired by the estimate. That pages nobody, so it needs no proof.
func (e *evidence) seemsLow() bool {
	return e.Left.Samples > 0 && e.Left.Share < min(impaired, e.Left.Lull)
}

// harm returns the cause and a clause with the figures; no cause if the customer is not harmed.
func (e *evidence) harm() (pb.HarmCause, string) {
	unusual := format.Rate(e.Unusual.Wire()) + " of unusual traffic"
	if !e.Baseline {
		unusual = format.Rate(e.Unusual.Wire()) + " of traffic"
	}
	besideTransfer := e.Transfer && !e.Limited && e.substantial()
	portOverloaded := e.discards > floodedPort || (e.discards > lossyPort && !e.Transfer && !e.TCP)
	switch _, load := e.load(); {
	case e.overloaded():
		return pb.HarmCause_HARM_CAUSE_OVERLOAD, fmt.Sprintf("%s bring the line to %.0f %% of its capacity (estimate)", unusual, 100*load)
	case portOverloaded && e.substantial():
		return pb.HarmCause_HARM_CAUSE_OVERLOAD, fmt.Sprintf("its port discards %s of the packets beside %s", format.Percent(e.discards), unusual)
	case e.displaced():
		return pb.HarmCause_HARM_CAUSE_COLLAPSE,
			fmt.Sprintf("only %s of the usual TCP traffic is left beside %s (estimate)", format.Percent(e.Left.Share), unusual)
	case e.rules && e.Kept.Wire() < collapsed*e.Usual.Wire():
		return pb.HarmCause_HARM_CAUSE_RULES,
			fmt.Sprintf("only %s of the usual traffic gets through the rules (estimate)", format.Percent(e.Kept.Wire()/e.Usual.Wire()))
	case e.rules && e.recentRules && e.recentBaseline && e.LeftUnderRules.AtMost() < broken && !besideTransfer:
		return pb.HarmCause_HARM_CAUSE_RULES,
			fmt.Sprintf("at most %s of the usual TCP traffic to the targets is left under the rules (estimate)", format.Percent(e.LeftUnderRules.AtMost()))
	default:
		return pb.HarmCause_HARM_CAUSE_UNSPECIFIED, ""
	}
}
