package desk

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// figures say how large attacks are, whether they are stopped, and what that costs the customer. All pages take them from here.
type figures struct {
	Attacks   []*pb.Attack // the largest first
	Inbound   float64      // bits per second; 0: unknown
	Packets   float64      // per second; 0: unknown
	Passed    *float64     // share that reaches the customer; nil: unknown
	Estimated bool         // Passed comes from flows, not from counters
	Effect    *pb.Effect   // of the attack whose rules drop the most legitimate traffic
	LostBy    string       // the mitigation that does so, if it is another one
}

// figuresOf adds up attacks. An estimate covers all traffic to its targets, so it counts once for the attacks that share it. So does an attack
// that several detectors report.
func figuresOf(attacks ...*pb.Attack) figures {
	f := figures{Attacks: attacks}
	passed := 0.0
	worst := 0.0
	known := len(attacks) > 0
	counted := make(map[string]string) // by which detector
	for _, a := range attacks {
		e := a.GetEffect()
		lossUnknown := e != nil && (e.LegitimateLostShare == nil || e.GetDoubtfulBitsPerSecond() > 0)
		losesMore := e.GetServiceLostShare() > f.Effect.GetServiceLostShare()
		mayLoseMore := lossUnknown && f.Effect.GetServiceLostShare() == 0
		if f.Effect == nil || losesMore || mayLoseMore {
			f.Effect = e
		}
		f.Estimated = f.Estimated || a.GetEstimated()
		known = known && a.PassedShare != nil
		worst = max(worst, a.GetPassedShare())
		if a.GetStatus() == incident.Over {
			continue
		}
		key := strings.Join(a.GetTargets(), " ")
		if e.GetAttackBitsPerSecond() <= 0 {
			key += " " + a.GetVector()
		}
		if source, ok := counted[key]; ok && (e.GetAttackBitsPerSecond() > 0 || source != a.GetSource()) {
			continue
		}
		counted[key] = a.GetSource()
		f.Inbound += a.GetInboundBitsPerSecond()
		f.Packets += cmp.Or(e.GetAttackPacketsPerSecond(), a.GetPacketsPerSecond())
		passed += a.GetInboundBitsPerSecond() * a.GetPassedShare()
	}
	switch {
	case known && f.Inbound > 0:
		f.Passed = new(passed / f.Inbound)
	case known:
		f.Passed = &worst
	}
	return f
}

// of makes them the figures of one mitigation. Several may act on the same targets: only the one that drops the service overblocks.
func (f figures) of(id string) figures {
	if by := f.Effect.GetHarmedBy(); by != id {
		f.LostBy = by
	}
	return f
}

const unknown = "unknown"

// percent keeps a number and its sign on one line.
func percent(share float64) string { return strings.ReplaceAll(format.Percent(share), " ", "\u00a0") }

// Rate is the offered rate.
func (f figures) Rate() string {
	if f.Status() == incident.Over {
		return "none"
	}
	return cmp.Or(format.KnownRate(f.Inbound), unknown)
}

// Size is the bit rate and the packet rate, as far as they are known: a SYN flood is small in bits.
func (f figures) Size() string {
	switch {
	case f.Packets <= 0:
		return format.KnownRate(f.Inbound)
	case f.Inbound <= 0:
		return format.Packets(f.Packets)
	default:
		return f.Rate() + " (" + format.Packets(f.Packets) + ")"
	}
}

// Stopped is the share of the attacks that does not reach the customer.
func (f figures) Stopped() string {
	if f.Passed == nil {
		return unknown
	}
	return percent(1 - *f.Passed)
}

// Left says how much passes; empty: unknown.
func (f figures) Left() string {
	switch {
	case f.Passed == nil || f.Inbound == 0:
		return ""
	case *f.Passed == 0:
		return "no attack traffic passes"
	default:
		return format.Rate(*f.Passed*f.Inbound) + " passes"
	}
}

// LossKnown reports whether Lost is a figure.
// While the customer may suffer from a full line, the loss by our rules would understate it.
func (f figures) LossKnown() bool {
	if f.Effect == nil || f.Effect.LegitimateLostShare == nil {
		return false
	}
	maySuffer := slices.ContainsFunc(f.Attacks, func(a *pb.Attack) bool { return incident.CongestionLoss(a) != "" })
	return f.Effect.GetHarms() || !maySuffer
}

// Status is that of the attack that needs the most attention; empty without an attack.
func (f figures) Status() (worst string) {
	for _, a := range f.Attacks {
		if incident.Attention(a.GetStatus()) > incident.Attention(worst) {
			worst = a.GetStatus()
		}
	}
	return worst
}

// Lost is the share of legitimate traffic that the rules drop.
func (f figures) Lost() string {
	if !f.LossKnown() {
		return unknown
	}
	if f.Effect.GetDoubtfulBitsPerSecond() > 0 && f.Effect.GetServiceLostShare() == 0 {
		return "doubtful"
	}
	return format.Percent(f.Effect.GetLegitimateLostShare())
}

// Service names the service that loses the most; empty: none does, or it is unknown.
func (f figures) Service() string {
	if f.Effect.GetService() == "" || f.Effect.GetServiceLostShare() == 0 {
		if doubtful := f.Effect.GetDoubtfulBitsPerSecond(); doubtful > 0 {
			return format.Rate(doubtful) + " of new traffic that may be legitimate"
		}
		return ""
	}
	text := percent(f.Effect.GetServiceLostShare()) + " of " + f.Effect.GetService()
	if f.LostBy != "" {
		text += ", by " + f.LostBy
	}
	return text
}

// Source says where Stopped comes from; empty: nothing was measured.
func (f figures) Source() string {
	switch {
	case f.Passed == nil:
		return ""
	case f.Estimated && f.Effect.GetForwardingStatus():
		return "estimate from forwarding status"
	case f.Estimated:
		return "estimate from flows"
	case *f.Passed < 1:
		return "router counters"
	default:
		return ""
	}
}

// Unknown says why figures are missing.
func (f figures) Unknown() []string {
	var out []string
	if why := f.Effect.GetUnknown(); f.Passed == nil && len(f.Attacks) > 0 && why != "" {
		out = append(out, why)
	}
	if why := f.Effect.GetLegitimateUnknown(); !f.LossKnown() && why != "" && !slices.Contains(out, why) {
		out = append(out, why)
	}
	return out
}
