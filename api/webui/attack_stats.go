package webui

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// attackStats holds the size of a set of attacks, the share that is stopped, and the loss of
// legitimate traffic. The pages share this type so that they show consistent numbers.
type attackStats struct {
	Attacks []*pb.Attack // largest first
	Inbound float64      // bits per second; 0 if unknown
	Packets float64      // packets per second; 0 if unknown
	// Passed is the share of the attack traffic that reaches the customer, or nil if it is unknown.
	Passed *float64
	// Estimated is true if Passed is estimated from flows instead of measured by router counters.
	Estimated bool
	// Effect is the estimated effect of the rules on traffic. It is taken from the attack in which
	// a legitimate service loses the largest share of its traffic.
	Effect *pb.Effect
	// LostBy is the ID of the mitigation that drops the legitimate traffic, if that is not the
	// mitigation being shown (see forMitigation).
	LostBy string
}

// sumAttacks returns the combined statistics of the given attacks. An estimate from flow samples
// covers all traffic to an attack's targets, so attacks with the same targets contribute it only
// once. An attack that several detectors report is also counted once.
func sumAttacks(attacks ...*pb.Attack) attackStats {
	f := attackStats{Attacks: attacks}
	passed := 0.0
	worst := 0.0
	known := len(attacks) > 0
	// counted maps each attack that has been counted to the name of the detector that reported it.
	counted := make(map[string]string)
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

// forMitigation returns the statistics as they are shown for the mitigation with the given ID.
// Several mitigations may act on the same targets. If a different one drops the legitimate traffic,
// its ID is stored in the field LostBy.
func (f attackStats) forMitigation(id string) attackStats {
	if by := f.Effect.GetHarmedBy(); by != id {
		f.LostBy = by
	}
	return f
}

const unknown = "unknown"

// formatPercent formats a share as a percentage, with a non-breaking space before the percent sign.
func formatPercent(share float64) string {
	return strings.ReplaceAll(format.Percent(share), " ", "\u00a0")
}

// Rate returns the formatted bit rate of the attack traffic before any rule applies. It returns
// "none" if the attacks have ended, and "unknown" if the rate is not known.
func (f attackStats) Rate() string {
	if f.Status() == incident.Over {
		return "none"
	}
	return cmp.Or(format.RateIfKnown(f.Inbound), unknown)
}

// Size returns the formatted bit rate and packet rate, as far as they are known. The packet rate
// matters because a SYN flood has a low bit rate.
func (f attackStats) Size() string {
	switch {
	case f.Packets <= 0:
		return format.RateIfKnown(f.Inbound)
	case f.Inbound <= 0:
		return format.Packets(f.Packets)
	default:
		return f.Rate() + " (" + format.Packets(f.Packets) + ")"
	}
}

// Stopped returns the percentage of the attack traffic that does not reach the customer, or
// "unknown".
func (f attackStats) Stopped() string {
	if f.Passed == nil {
		return unknown
	}
	return formatPercent(1 - *f.Passed)
}

// Left returns a phrase that states how much attack traffic passes the rules, or "" if that is
// unknown.
func (f attackStats) Left() string {
	switch {
	case f.Passed == nil || f.Inbound == 0:
		return ""
	case *f.Passed == 0:
		return "no attack traffic passes"
	default:
		return format.Rate(*f.Passed*f.Inbound) + " passes"
	}
}

// LossKnown reports whether the loss of legitimate traffic can be shown as a number. The estimate
// covers only what the rules drop, so it understates the loss if the customer's line may be
// congested. In that case, LossKnown is true only if the rules are known to harm a service.
func (f attackStats) LossKnown() bool {
	if f.Effect == nil || f.Effect.LegitimateLostShare == nil {
		return false
	}
	maySuffer := slices.ContainsFunc(f.Attacks, func(a *pb.Attack) bool { return incident.CongestionLossLabel(a) != "" })
	return f.Effect.GetHarms() || !maySuffer
}

// Status returns the status of the attack that needs the most attention, or "" if there are no
// attacks.
func (f attackStats) Status() (worst string) {
	for _, a := range f.Attacks {
		if incident.StatusRank(a.GetStatus()) > incident.StatusRank(worst) {
			worst = a.GetStatus()
		}
	}
	return worst
}

// Lost returns the percentage of legitimate traffic that the rules drop. It returns "unknown" if
// there is no usable estimate, and "doubtful" if no known service is affected but the rules drop
// new traffic that may be legitimate.
func (f attackStats) Lost() string {
	if !f.LossKnown() {
		return unknown
	}
	if f.Effect.GetDoubtfulBitsPerSecond() > 0 && f.Effect.GetServiceLostShare() == 0 {
		return "doubtful"
	}
	return format.Percent(f.Effect.GetLegitimateLostShare())
}

// Service describes how much traffic the most affected legitimate service loses. If no service is
// affected, it describes how much new, possibly legitimate traffic the rules drop. It returns "" if
// there is neither kind of loss.
func (f attackStats) Service() string {
	if f.Effect.GetService() == "" || f.Effect.GetServiceLostShare() == 0 {
		if doubtful := f.Effect.GetDoubtfulBitsPerSecond(); doubtful > 0 {
			return format.Rate(doubtful) + " of new traffic that may be legitimate"
		}
		return ""
	}
	text := formatPercent(f.Effect.GetServiceLostShare()) + " of " + f.Effect.GetService()
	if f.LostBy != "" {
		text += ", by " + f.LostBy
	}
	return text
}

// Source names where the result of the method Stopped comes from, such as "router counters". It
// returns "" if nothing was measured.
func (f attackStats) Source() string {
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

// Unknown returns the reasons why the passed share or the loss of legitimate traffic is unknown.
func (f attackStats) Unknown() []string {
	var out []string
	if cause := f.Effect.GetUnknown(); f.Passed == nil && len(f.Attacks) > 0 && cause != "" {
		out = append(out, cause)
	}
	if cause := f.Effect.GetLegitimateUnknown(); !f.LossKnown() && cause != "" && !slices.Contains(out, cause) {
		out = append(out, cause)
	}
	return out
}
