package signature

import "math"

const (
	// standardErrors is the margin of a lower confidence bound. The overload test runs every second, and a line may be full all day:
	// 5.6 standard errors (p = 1e-8) allow one false alarm in 1,000 such days.
	standardErrors = 5.6

	// Overload begins above what legitimate senders can offer, in multiples of the capacity.

	// flowlessOverload is for traffic without recurring flows. It allows only for a capacity that is stated a little too low.
	flowlessOverload = 1.1
	// plainOverload is more than senders with congestion control keep up.
	plainOverload = 1.2
	// severeOverload is more than a crowd of real clients offers while a third of its packets are lost.
	severeOverload = 1.5

	// AssumedPacketCapacity is how many packets without recurring flows a customer takes if it states no packet capacity. Each may
	// open a session, and large firewalls open some hundred thousand a second.
	AssumedPacketCapacity = 500e3
	// assumedCapacity is the bit rate of such packets that a customer without a capacity takes.
	assumedCapacity = 1e9
	// usualHeadroom is how many times its usual traffic a customer is assumed to take at least.
	usualHeadroom = 4
)

// Line is a customer's line, or a circuit that customers share, and its load beside the targets' traffic.
type Line struct {
	// Capacity is 0 in a unit that is not stated.
	Capacity Rate
	// Elsewhere is what the rules in force leave of the traffic to other targets, and Variance is its sampling variance.
	Elsewhere, Variance Rate
	// Neighbours is the usual traffic to those targets.
	Neighbours Rate
	// RivalsOffered is the excess toward other victims that may need a rate limit too, and RivalsPassed is the part of Elsewhere
	// that belongs to it. Both are in bits per second. The victims share the free capacity.
	RivalsOffered, RivalsPassed float64
	// Peak is a lower confidence bound of the highest bit rate that the line was offered at one time; 0 if unknown. Long flow records
	// that followed each other arrive together, and must not add up to an overload.
	Peak float64
}

// fits returns the share of a load that the line delivers. A full line drops in proportion.
func (l *Line) fits(load Rate) float64 {
	return 1 / max(l.utilization(load.Plus(l.Elsewhere)), 1)
}

// utilization returns a load in multiples of the capacity, in the unit that is fuller; 0 if no capacity is stated.
func (l *Line) utilization(load Rate) float64 {
	var most float64
	if l.Capacity.Bits > 0 {
		most = load.Bits / l.Capacity.Bits
	}
	if l.Capacity.Packets > 0 {
		most = max(most, load.Packets/l.Capacity.Packets)
	}
	return most
}

// surely returns a lower confidence bound of the utilization with the given traffic on top of the other load.
func (l *Line) surely(t totals) float64 {
	load := t.rate.Plus(l.Elsewhere)
	bound := lowerBound(load, t.variance.Plus(l.Variance))
	if l.Peak > 0 && bound.Bits > l.Peak {
		bound = bound.Times(l.Peak / bound.Bits)
	}
	return l.utilization(bound)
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

// overload returns the lower confidence bound of the utilization of the line or the circuit, whichever is fuller.
func (d *derivation) overload(t totals) float64 {
	return max(d.Line.surely(t), d.Circuit.surely(t))
}

// overloadBy returns the overload that counts against some traffic. Conversations answer only for their own load on top of the usual
// one: a transfer is not to blame for a flood on another host or on the link, and would only lose what it still gets.
func (d *derivation) overloadBy(t *traits, load totals) float64 {
	if !t.adaptive() {
		return d.overload(load)
	}
	most := 0.0
	for _, line := range []Line{d.Line, d.Circuit} {
		line.Elsewhere = Rate{min(line.Elsewhere.Bits, line.Neighbours.Bits), min(line.Elsewhere.Packets, line.Neighbours.Packets)}
		line.Variance = Rate{}
		most = max(most, line.surely(load))
	}
	return most
}

// causes reports whether traffic is a cause of a line's load, and not one of its victims.
func (d *derivation) causes(t *traits, load Rate) bool {
	line := d.bottleneck(load)
	own := line.utilization(t.excess)
	all := line.utilization(load.Plus(line.Elsewhere))
	return own >= min(causeShare*all, nearlyFull) || (t.flowless && own >= floodShare)
}

// bottleneck returns the line or the circuit, whichever is fuller with the given load.
func (d *derivation) bottleneck(load Rate) Line {
	onLine := d.Line.utilization(load.Plus(d.Line.Elsewhere))
	onCircuit := d.Circuit.utilization(load.Plus(d.Circuit.Elsewhere))
	if onCircuit > onLine {
		return d.Circuit
	}
	return d.Line
}

// exceedsAssumedCapacity reports whether traffic without recurring flows is too much in a unit for which no capacity is stated.
func (d *derivation) exceedsAssumedCapacity(t totals) bool {
	usual := d.usual.Plus(d.Line.Neighbours).Times(usualHeadroom)
	bound := lowerBound(t.rate, t.variance).Times(t.excess.shareOf(t.rate))
	tooManyPackets := d.Line.Capacity.Packets == 0 && bound.Packets > max(AssumedPacketCapacity, usual.Packets)
	tooManyBits := d.Line.Capacity.Bits == 0 && bound.Bits > max(assumedCapacity, usual.Bits)
	return tooManyPackets || tooManyBits
}
