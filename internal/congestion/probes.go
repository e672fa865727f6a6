package congestion

import (
	"math"
	"slices"
	"time"
)

const (
	// lossChance is how often a link's steady loss may pass for more in one window.
	lossChance = 0.01
	// queuedShare is the part of the replies that a standing queue delays. Ordinary bursts let the queue drain between them.
	queuedShare = 0.8
	// queueReplies is the least number of replies that show a standing queue: they span about a second.
	queueReplies = 4
	// cleanEchoes is the least number of requests that show a line to be clear, or down.
	cleanEchoes = 8
)

// Echo is the outcome of one echo request to the customer's end of a link.
type Echo struct {
	Age   time.Duration // since it was sent
	Lost  bool
	Delay time.Duration // beyond the calibrated round-trip time, and without the delay on the way to our end
	Late  bool          // Delay exceeds the calibrated jitter
	// ControlLost says that the request to our end of the link was lost, so the fault may lie in front of the line.
	ControlLost bool
}

// Probes is the latest echo requests to a calibrated link. The zero value measures nothing.
type Probes struct {
	Echoes []Echo // the oldest first
	// SteadyLoss is the share of the requests that the link may lose without congestion. It is above 0.
	SteadyLoss float64
	// Troubled is for how long requests have been lost or late without a break; 0 if the latest ones were not.
	Troubled time.Duration
	// Partial says that congestion may go unseen: another link is not measured, or the calibration may have learned it.
	Partial bool
}

// ProbeStats is what the probes of one period show.
type ProbeStats struct {
	Sent, Lost int
	Delay      time.Duration // the median of the replies

	Lossy  bool // more requests were lost than the link's steady loss explains
	Queue  bool // nearly all replies were late
	Silent bool // none came
	Clean  bool // enough requests show neither loss nor a queue
	Busy   bool // most replies were late, as on a line that is nearly full
}

// Loss returns the share of lost requests. It is not the share of the customer's packets that the line drops.
func (s ProbeStats) Loss() float64 { return float64(s.Lost) / float64(max(s.Sent, 1)) }

// Last evaluates the requests of the last period. It returns the zero value if their loss may lie in front of the line.
func (p *Probes) Last(period time.Duration) ProbeStats {
	var s ProbeStats
	var late, controlsLost int
	var delays []time.Duration
	for _, e := range p.Echoes {
		if e.Age > period {
			continue
		}
		s.Sent++
		if e.ControlLost {
			controlsLost++
		}
		if e.Lost {
			s.Lost++
			continue
		}
		delays = append(delays, e.Delay)
		if e.Late {
			late++
		}
	}
	if len(delays) > 0 {
		slices.Sort(delays)
		s.Delay = delays[len(delays)/2]
	}
	enough := late > 1 && late+s.Lost/2 >= queueReplies // a heavy overload leaves few replies
	s.Queue = enough && float64(late) >= queuedShare*float64(len(delays))
	s.Busy = 2*late > len(delays)
	s.Lossy = s.Lost > 1 && binomialTail(s.Lost, s.Sent, p.SteadyLoss) < lossChance
	// A lossy path hits both ends alike, so a lost request is then as likely to be one to our end.
	onTheWay := controlsLost > 0 && binomialTail(s.Lost, s.Lost+controlsLost, 0.5) >= lossChance
	if s.Lossy && onTheWay && !s.Queue {
		return ProbeStats{}
	}
	covers := s.Sent >= cleanEchoes && !p.Partial
	s.Silent = covers && s.Lost == s.Sent
	// Loss that is too low to prove congestion may still be too high to prove a clear line.
	doubtful := s.Lost > 1 && (s.Busy || s.Loss() > 2*p.SteadyLoss)
	troubled := s.Lossy || s.Queue || doubtful
	s.Clean = covers && !troubled
	return s
}

// binomialTail returns the probability of k or more events in n trials.
func binomialTail(k, n int, probability float64) float64 {
	tail := 1.0
	term := math.Pow(1-probability, float64(n))
	for i := range k {
		tail -= term
		term *= float64(n-i) / float64(i+1) * probability / (1 - probability)
	}
	return tail
}
