package detect

import (
	"cmp"
	"fmt"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/format"
)

// contradiction is a setting that measurements contradict, and the capacity that they suggest, in bits per second.
type contradiction struct {
	kind     signature.Contradiction
	capacity float64
}

func (c contradiction) String() string {
	switch c.kind {
	case signature.CapacityTooLow:
		return fmt.Sprintf("The line seems to carry %s, more than its capacity: check the capacity and the sampling rate.", format.Rate(c.capacity))
	case signature.CapacityTooHigh:
		return fmt.Sprintf("The line takes only an estimated %s: correct the customer's capacity.", format.Rate(c.capacity))
	case signature.WrongSamplingRate:
		return "The flows show far more traffic than the port's counters: check the sampling rate."
	}
	return ""
}

// capacity returns that of the site's line in bits per second, as stated or as its port shows; 0 if it is unknown.
func (s *site) capacity() float64 {
	if s.outgrown() {
		return s.port.Corrects(0)
	}
	return s.port.Corrects(s.Capacity)
}

// outgrown reports whether the usual connections alone disprove the stated capacity: they would not keep up such a load.
func (s *site) outgrown() bool {
	return s.Capacity > 0 && s.carried > s.Capacity
}

// line returns the site's line with its usual load. The site must have an episode.
func (s *site) line() signature.Bottleneck {
	return signature.Bottleneck{Capacity: signature.Rate{Bits: s.capacity(), Packets: s.PacketCapacity}, Usual: s.episode.reference.load}
}

// measuredLine returns the line with the capacity that the episode has estimated, if any.
func (s *site) measuredLine() signature.Bottleneck {
	line := s.line()
	line.Capacity.Bits = cmp.Or(s.episode.search.Bits, line.Capacity.Bits)
	return line
}

// utilization returns a load in multiples of the capacity of the site's line; 0 if that is unknown.
func (s *site) utilization(load signature.Rate) float64 {
	line := signature.Bottleneck{Capacity: signature.Rate{Bits: s.capacity(), Packets: s.PacketCapacity}}
	return line.Utilization(load)
}

// noteContradiction adds to a result what the measurements say against the settings.
func (a *analysis) noteContradiction(r *signature.Result) {
	c := a.contradiction
	e := a.site.episode
	if measured := e.search.Bits + e.search.Headroom; measured > 0 && r.Harmful && e.congested {
		// A first guess rests on samples that understate the flood. It says nothing against a capacity that the flood would fill.
		explained := !e.search.Lowered && a.site.utilization(r.Excess.Plus(e.reference.load)) >= congestion.NearlyFull
		switch stated := a.site.Capacity; {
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
		a.noteContradiction(r.Rest)
	}
}
