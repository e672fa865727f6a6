package detect

import (
	"cmp"
	"fmt"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// contradiction identifies a setting that measurements contradict, and holds the capacity that they
// suggest, in bits per second.
type contradiction struct {
	kind     signature.Contradiction
	capacity float64
}

func (c contradiction) String() string {
	switch c.kind {
	case signature.CapacityTooLow:
		return fmt.Sprintf("The line seems to carry %s, more than its capacity: check the capacity and the sampling rate.", format.Rate(c.capacity))
	case signature.CapacityTooHigh:
		return fmt.Sprintf("The line seems to carry at most %s: correct the customer's capacity.", format.Rate(c.capacity))
	case signature.WrongSamplingRate:
		return "The flows show far more traffic than the port's counters: check the sampling rate."
	}
	return ""
}

// capacity returns the capacity of the customer's line in bits per second: the stated one, unless
// measurements correct it. It returns 0 if the capacity is unknown, or if the stated one is
// disproved and the counters give no other.
func (s *customerState) capacity() float64 { return s.capacityForCarriedLoad(s.carriedLoad) }

// capacityForCarriedLoad is like capacity, but takes the load that the line is known to carry as an
// argument.
func (s *customerState) capacityForCarriedLoad(carriedLoad float64) float64 {
	if s.disprovesCapacity(carriedLoad) {
		return s.port.CorrectedCapacity(0)
	}
	return s.port.CorrectedCapacity(cmp.Or(s.provenCapacity(), s.Capacity))
}

// provenCapacity returns the load that the line has carried during the current anomaly before it
// became congested, if that is clearly above the stated capacity. Otherwise it returns 0.
func (s *customerState) provenCapacity() float64 {
	if s.anomaly == nil || s.Capacity == 0 || s.anomaly.provenCapacity <= congestion.CrowdMargin*s.Capacity {
		return 0
	}
	return s.anomaly.provenCapacity
}

// disprovesCapacity reports whether carriedLoad, a load that the customer's normal connections have
// sustained, exceeds the stated capacity. Congestion control would not sustain such a load if the
// stated capacity were right.
func (s *customerState) disprovesCapacity(carriedLoad float64) bool {
	return s.Capacity > 0 && carriedLoad > s.Capacity
}

// lineBottleneck returns the customer's line as a bottleneck with its normal load. The customer
// must have an anomaly.
func (s *customerState) lineBottleneck() signature.Bottleneck {
	return signature.Bottleneck{Capacity: signature.Rate{Bits: s.capacity(), Packets: s.PacketCapacity}, Usual: s.anomaly.reference.load}
}

// estimatedBottleneck is like lineBottleneck, but uses the capacity that the capacity search has
// estimated, if there is one.
func (s *customerState) estimatedBottleneck() signature.Bottleneck {
	line := s.lineBottleneck()
	line.Capacity.Bits = cmp.Or(s.anomaly.search.Bits, line.Capacity.Bits)
	return line
}

// utilization returns load as a multiple of the capacity of the customer's line. It returns 0 if
// the capacity is unknown.
func (s *customerState) utilization(load signature.Rate) float64 {
	line := signature.Bottleneck{Capacity: signature.Rate{Bits: s.capacity(), Packets: s.PacketCapacity}}
	return line.Utilization(load)
}

// addContradiction adds a note to r and to r.Rest if measurements contradict the customer's
// stated capacity or the sampling rate.
func (a *analysis) addContradiction(r *signature.Result) {
	c := a.assessment.contradiction
	e := a.customer.anomaly
	if measured := e.search.Bits + e.search.Headroom; measured > 0 && r.Harmful && e.search.CongestedBy != "" {
		// A first guess is based on samples that understate the flood, so it does not contradict a
		// stated capacity that the flood would fill.
		explained := !e.search.WasLowered() && a.customer.utilization(r.Excess.Plus(e.reference.load)) >= congestion.NearlyFull
		switch stated := a.customer.Capacity; {
		case explained && measured < stated:
		case stated == 0 || measured*congestion.Step < stated:
			c = contradiction{signature.CapacityTooHigh, measured}
		case measured > congestion.Step*stated:
			c = contradiction{signature.CapacityTooLow, measured}
		}
	}
	if c.kind != "" {
		r.Contradiction = c.kind
		r.MeasuredCapacity = c.capacity
		r.Explanation += " " + c.String()
	}
	if r.Rest != nil {
		a.addContradiction(r.Rest)
	}
}
