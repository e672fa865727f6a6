package signature

import (
	"math"

	"github.com/tidegate/tidegate/internal/line/congestion"
)

// Bottleneck describes a customer's line, a shared circuit or a transit circuit: its capacity, and
// its load apart from the targets' traffic.
type Bottleneck struct {
	// Capacity is 0 in each unit (bits or packets) for which no capacity is stated. It counts bits
	// on the wire, whereas the other rates count the bits of IP packets.
	Capacity Rate
	// Usual is the total load before the new traffic began. If it is zero for the customer's line
	// (Input.Line), Derive uses the baseline plus the field Neighbours instead.
	Usual Rate
	// Elsewhere is the traffic that passes the active rules and is not being analysed. It consists
	// of the traffic to other destinations, and of the traffic to the targets that another attack's
	// rules match. Variance is its sampling variance.
	Elsewhere, Variance Rate
	// Neighbours is the baseline traffic to the other destinations behind this bottleneck.
	Neighbours Rate
	// RivalsOffered is the excess traffic toward other victims that may also need a rate limit.
	// RivalsPassed is the part of that traffic that is included in the field Elsewhere. Both are in
	// bits per second. All victims share the free capacity.
	RivalsOffered, RivalsPassed float64
	// Unlimited is the part of the excess toward other victims that has no rate limit yet.
	Unlimited Rate
	// Peak is a lower confidence bound of the highest bit rate that was offered at any one time, or
	// 0 if unknown. It caps the load, because the records of consecutive long flows may arrive
	// together and would otherwise add up to a false overload.
	Peak float64
	// Transit is the name of the upstream provider if this is a transit circuit. Full is true if
	// that circuit's counters show that it is full.
	Transit string
	Full    bool
}

// deliveredShare returns the share of the given load that gets through the bottleneck. An
// overloaded bottleneck is assumed to drop all traffic in proportion.
func (l *Bottleneck) deliveredShare(load Rate) float64 {
	return 1 / max(l.Utilization(load, l.Elsewhere), 1)
}

// minUtilization returns a lower confidence bound of the bottleneck's utilization when it carries
// the traffic t in addition to l.Elsewhere.
func (l *Bottleneck) minUtilization(t sampleTotals) float64 {
	return l.Utilization(l.capAtPeak(rateLowerBound(t.rate.Plus(l.Elsewhere), t.variance.Plus(l.Variance))))
}

// capAtPeak scales load down so that its bit rate does not exceed Peak, if Peak is known.
func (l *Bottleneck) capAtPeak(load Rate) Rate {
	if l.Peak > 0 && load.Bits > l.Peak {
		return load.Times(l.Peak / load.Bits)
	}
	return load
}

// WithAssumedCapacity returns a copy of the bottleneck in which a missing bit or packet capacity is
// replaced by an assumed one.
func (l *Bottleneck) WithAssumedCapacity() Bottleneck {
	out := *l
	if out.Capacity.Bits == 0 {
		out.Capacity.Bits = max(congestion.AssumedCapacity, usualHeadroom*l.Usual.WireBits())
	}
	if out.Capacity.Packets == 0 {
		// The packet capacity must at least allow transfers to fill the line with full-sized
		// packets.
		out.Capacity.Packets = max(AssumedPacketCapacity, usualHeadroom*l.Usual.Packets, out.Capacity.Bits/(8*fullPacketLength))
	}
	return out
}

// FreeCapacity returns the rate limit for a flood at which the flood and the other traffic together fill
// the bottleneck to targetUtilization. The result is in bits of IP packets per second. It is 0 if
// there is no capacity or no flood.
func (l *Bottleneck) FreeCapacity(other, flood Rate) float64 {
	share := math.Inf(1) // share of the flood that may pass
	for _, unit := range []Bottleneck{{Capacity: Rate{Bits: l.Capacity.Bits}}, {Capacity: Rate{Packets: l.Capacity.Packets}}} {
		share = min(share, max(targetUtilization-unit.Utilization(other), minLimitShare)/unit.Utilization(flood))
	}
	if math.IsInf(share, 1) {
		return 0
	}
	return share * flood.Bits
}

// LowerBound returns the lower confidence bound of a sampled rate. It uses the square root of the
// Poisson count, which has a constant variance, so the bound also holds for few samples.
func LowerBound(rate, variance float64) float64 {
	if rate <= 0 {
		return 0
	}
	root := max(1-boundStandardErrors/2*math.Sqrt(max(variance, 0))/rate, 0)
	return rate * root * root
}

func rateLowerBound(r, variance Rate) Rate {
	return Rate{LowerBound(r.Bits, variance.Bits), LowerBound(r.Packets, variance.Packets)}
}
