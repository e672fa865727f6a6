package congestion

import (
	"math"
	"time"
)

// Step is the resolution of a search for the capacity. One step too many overloads a line by at most a seventh.
const Step = 1.15

// Search finds a line's capacity by the feedback to a rate limit: down quickly while the line is congested, and up slowly while it is
// clear. The zero value has not begun.
type Search struct {
	// Bits is the capacity that limits are to assume now.
	Bits float64
	// Headroom is how much more the line has carried.
	Headroom float64
	// Lowered says that the line has been congested under a limit.
	Lowered bool
	// Found says that the line was clear at Bits, and has no room for another step.
	Found bool
	// Confirmed says that more than lost probes have shown that, so that Bits counts as measured.
	Confirmed bool

	clear float64 // Bits before the last step, if that went up
}

// Between returns the first guess for a line that carries one load and is congested by another: their geometric mean.
// The way up is slow, so a guess is never far below the congested load.
func Between(carried, congested float64) float64 {
	return max(math.Sqrt(carried*congested), congested/UnconfirmedMargin)
}

// Lower takes back the last step if that went up, and otherwise tries a lower guess.
func (s *Search) Lower(guess float64) {
	if s.Raised() {
		*s = Search{Bits: s.clear, Lowered: true, Found: true}
		return
	}
	*s = Search{Bits: guess, Lowered: true}
}

// LeaveHeadroom goes down a step. A line that is just clear for probes still drops the bursts of calls.
func (s *Search) LeaveHeadroom() {
	s.Headroom = s.Bits - s.Bits/Step
	s.Bits -= s.Headroom
}

// Raised reports whether the last step went up.
func (s *Search) Raised() bool { return s.clear > 0 }

// Raise tries one step above a capacity at which the line is clear, but no more than a ceiling.
func (s *Search) Raise(from, ceiling float64) {
	*s = Search{Bits: min(from*Step, ceiling), Lowered: s.Lowered, clear: from}
}

// peakMemory spans the weekly rhythm of traffic. After it, a line may have been downgraded.
const peakMemory = 7 * 24 * time.Hour

// Peak is the highest load that a line has lately carried well, outside attacks.
type Peak struct {
	Bits float64
	At   time.Time
}

// Add notes such a load.
func (p *Peak) Add(bits float64, now time.Time) {
	if bits >= p.Bits || now.Sub(p.At) > peakMemory {
		*p = Peak{bits, now}
	}
}

// Carried returns a lower bound of the capacity. Flows are sampled in front of the line, where transfers offer more than it carries.
func (p *Peak) Carried() float64 { return p.Bits / TransferMargin }
