package signature

import (
	"math"

	"github.com/tidegate/tidegate/internal/congestion"
)

const (
	// standardErrors is the margin of a lower confidence bound. The overload test runs every second, and a line may be full all day:
	// 5.6 standard errors (p = 1e-8) allow one false alarm in 1,000 such days.
	standardErrors = 5.6

	// targetUtilization is how full a rate limit lets the line be. The rest is for the fluctuation of the usual traffic.
	targetUtilization = 0.95
	// smallestLimit is the share of the capacity that a rate limit always passes.
	smallestLimit = 0.02

	// AssumedPacketCapacity is how many packets without recurring flows a customer takes if it states no packet capacity. Each may
	// open a session, and large firewalls open some hundred thousand a second.
	AssumedPacketCapacity = 500e3
	// usualHeadroom is how many times its usual traffic a customer is assumed to take at least.
	usualHeadroom = 4
)

// Bottleneck is a bottleneck, such as a customer's line or a circuit that customers share, and its load beside the targets' traffic.
type Bottleneck struct {
	// Capacity is 0 in a unit that is not stated. Its bits are those on the wire; all other rates count IP bytes.
	Capacity Rate
	// Usual is all that the line carried before the new traffic. Derive takes zero for the baseline plus Neighbours.
	Usual Rate
	// Elsewhere is what the rules in force leave of the traffic to other targets, and Variance is its sampling variance.
	Elsewhere, Variance Rate
	// Neighbours is the usual traffic to those targets.
	Neighbours Rate
	// RivalsOffered is the excess toward other victims that may need a rate limit too, and RivalsPassed is the part of Elsewhere
	// that belongs to it. Both are in bits per second. The victims share the free capacity.
	RivalsOffered, RivalsPassed float64
	// Unlimited is the part of that excess that has no rate limit so far.
	Unlimited Rate
	// Peak is a lower confidence bound of the highest bit rate that the line was offered at one time; 0 if unknown. Long flow records
	// that followed each other arrive together, and must not add up to an overload.
	Peak float64
	// Transit names the upstream if the line is a transit circuit, and Full says that its counters show it full.
	Transit string
	Full    bool
}

// fits returns the share of a load that the line delivers. A full line drops in proportion.
func (l *Bottleneck) fits(load Rate) float64 {
	return 1 / max(l.Utilization(load, l.Elsewhere), 1)
}

// surely returns a lower confidence bound of the utilization with the given traffic on top of the other load.
func (l *Bottleneck) surely(t totals) float64 {
	return l.Utilization(l.atOneTime(lowerBound(t.rate.Plus(l.Elsewhere), t.variance.Plus(l.Variance))))
}

// atOneTime caps a load at the line's peak.
func (l *Bottleneck) atOneTime(load Rate) Rate {
	if l.Peak > 0 && load.Bits > l.Peak {
		return load.Times(l.Peak / load.Bits)
	}
	return load
}

// Assumed returns the line with an assumed capacity in each unit in which none is stated.
func (l *Bottleneck) Assumed() Bottleneck {
	out := *l
	if out.Capacity.Bits == 0 {
		out.Capacity.Bits = max(congestion.AssumedCapacity, usualHeadroom*l.Usual.Wire())
	}
	if out.Capacity.Packets == 0 { // whoever has a line can fill it with transfers
		out.Capacity.Packets = max(AssumedPacketCapacity, usualHeadroom*l.Usual.Packets, out.Capacity.Bits/(8*fullPacket))
	}
	return out
}

// Free returns the rate limit, in bits of IP per second, at which packets like those of a flood fill the line beside other traffic.
// It is 0 without a capacity or a flood.
func (l *Bottleneck) Free(other, flood Rate) float64 {
	share := math.Inf(1) // of the flood
	for _, unit := range []Bottleneck{{Capacity: Rate{Bits: l.Capacity.Bits}}, {Capacity: Rate{Packets: l.Capacity.Packets}}} {
		share = min(share, max(targetUtilization-unit.Utilization(other), smallestLimit)/unit.Utilization(flood))
	}
	if math.IsInf(share, 1) {
		return 0
	}
	return share * flood.Bits
}

// LowerBound returns the lower confidence bound of a sampled rate. The square root of a Poisson count has a constant variance,
// so the bound also holds for few samples.
func LowerBound(rate, variance float64) float64 {
	if rate <= 0 {
		return 0
	}
	root := max(1-standardErrors/2*math.Sqrt(max(variance, 0))/rate, 0)
	return rate * root * root
}

func lowerBound(r, variance Rate) Rate {
	return Rate{LowerBound(r.Bits, variance.Bits), LowerBound(r.Packets, variance.Packets)}
}
