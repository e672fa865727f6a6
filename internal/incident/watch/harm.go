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

	// collapsed is the share of the usual traffic below which a customer counts as harmed.
	collapsed = 0.5
	// starved is the same where the cause is less certain. Parallel transfers leave other connections about 40 %.
	starved = 0.25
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
	// The usual traffic also falls in the evening. So a fall counts only against a baseline that held until recently,
	// and against the rules only soon after they changed.
	recentBaseline, recentRules bool
	discards                    float64 // the share of packets that the customer's port drops; 0 if unknown
	portSpeed                   float64 // in bits per second; 0 if unknown
}

// addPort takes a reading, which may be nil. No line is faster than its port, whatever the inventory says. A port that carries
// more than the stated capacity without loss disproves that capacity, unless a loss behind the port would go unnoticed.
func (e *evidence) addPort(port *pb.PortLoad) {
	e.discards = port.GetDiscardShare()
	e.portSpeed = port.GetSpeedBitsPerSecond()
	if speed := port.GetSpeedBitsPerSecond(); speed > 0 {
		e.line.Capacity.Bits = min(cmp.Or(e.line.Capacity.Bits, speed), speed)
	}
	lossless := port != nil && port.DiscardShare != nil && e.discards == 0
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

func (e *evidence) overloaded() bool {
	unusual, all := e.load()
	switch {
	case e.Transfer && e.TCP:
		return unusual > transferLoad || unusual > streamLoad && e.Left < starved
	case e.Transfer: // a collapse shows that the capacity is not stated too low
		return unusual > streamLoad || unusual > signature.CrowdMargin && e.Left < collapsed
	case e.TCP && e.Requests && !e.Limited && e.Baseline: // unlike transfers, they fill no line by design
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
	if e.Transfer {
		_, load := e.load()
		onlyBusy := e.TCP && load >= signature.NearlyFull // the stated capacity explains the fall, and these senders keep to it
		return !onlyBusy && e.Left < starved
	}
	return e.Left < collapsed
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
			fmt.Sprintf("at most %s of the usual TCP traffic is left beside %s (estimate)", format.Percent(e.Left), unusual)
	case e.rules && e.Kept.Wire() < collapsed*e.Usual.Wire():
		return pb.HarmCause_HARM_CAUSE_RULES,
			fmt.Sprintf("only %s of the usual traffic gets through the rules (estimate)", format.Percent(e.Kept.Wire()/e.Usual.Wire()))
	case e.rules && e.recentRules && e.recentBaseline && e.LeftUnderRules < starved && !besideTransfer:
		return pb.HarmCause_HARM_CAUSE_RULES,
			fmt.Sprintf("at most %s of the usual TCP traffic to the targets is left under the rules (estimate)", format.Percent(e.LeftUnderRules))
	default:
		return pb.HarmCause_HARM_CAUSE_UNSPECIFIED, ""
	}
}
