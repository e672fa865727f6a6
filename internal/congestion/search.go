package congestion

import (
	"math"
	"time"
)

// Search finds a line's capacity by observing the effect of a rate limit. It lowers the estimate
// quickly while the line is congested, and raises it slowly while the line is clear. The zero value
// is a search that has not started.
type Search struct {
	// Bits is the capacity, in bits per second, that rate limits should currently assume.
	Bits float64
	// Headroom is the rate that LeaveHeadroom has subtracted from Bits. The line has carried the
	// sum of both.
	Headroom float64
	// Lowered is true if the line has been congested despite a rate limit.
	Lowered bool
	// Found is true if the line was clear at Bits and has no room for another step.
	Found bool
	// Confirmed is true if the result rests on better evidence than lost probes, so that Bits
	// counts as a measured capacity.
	Confirmed bool

	// lastClearBits is the capacity from which the last step went up. It is 0 if the last step did
	// not go up.
	lastClearBits float64
}

// InitialGuess returns the first capacity estimate for a line that has carried one load and is
// congested by another. It is their geometric mean, but at least congested/UnconfirmedMargin,
// because a search raises a low estimate only slowly.
func InitialGuess(carried, congested float64) float64 {
	return max(math.Sqrt(carried*congested), congested/UnconfirmedMargin)
}

// Lower reduces the capacity after congestion. If the last step went up, it reverts that step and
// marks the capacity as found. Otherwise it continues with guess.
func (s *Search) Lower(guess float64) {
	if s.Raised() {
		*s = Search{Bits: s.lastClearBits, Lowered: true, Found: true}
		return
	}
	*s = Search{Bits: guess, Lowered: true}
}

// LeaveHeadroom lowers the capacity by one step and records the difference in Headroom. A line that
// is barely clear for probes still drops the packet bursts of calls.
func (s *Search) LeaveHeadroom() {
	s.Headroom = s.Bits - s.Bits/Step
	s.Bits -= s.Headroom
}

// Raised reports whether the last step of the search raised the capacity.
func (s *Search) Raised() bool { return s.lastClearBits > 0 }

// Raise sets the capacity to one step above from, a rate at which the line is clear, but not above
// ceiling.
func (s *Search) Raise(from, ceiling float64) {
	*s = Search{Bits: min(from*Step, ceiling), Lowered: s.Lowered, lastClearBits: from}
}

// Peak is the highest load that a line has recently carried without harm, outside attacks.
type Peak struct {
	Bits float64
	At   time.Time
}

// Add records a load that the line has carried without harm. The load replaces the peak if it is at
// least as high, or if the peak has expired.
func (p *Peak) Add(bits float64, now time.Time) {
	if bits >= p.Bits || now.Sub(p.At) > peakRetention {
		*p = Peak{bits, now}
	}
}

// Carried returns a lower bound of the line's capacity. It is below the peak because flows are
// sampled upstream of the line, where transfers offer more than the line carries.
func (p *Peak) Carried() float64 { return p.Bits / TransferMargin }
