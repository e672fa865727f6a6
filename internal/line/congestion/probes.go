package congestion

import (
	"math"
	"slices"
	"time"
)

// Echo is the outcome of one echo request to the customer's end of a link.
type Echo struct {
	Age  time.Duration // time since the request was sent
	Lost bool
	// Delay is the time by which the reply exceeded the calibrated round-trip time, not counting
	// any delay on the path to our end of the link.
	Delay time.Duration
	// Late is true if Delay exceeds the calibrated jitter.
	Late bool
	// ControlLost is true if the control request to our end of the link was lost, or if that end
	// keeps replying late. The fault may then be on the path to the line.
	ControlLost bool
}

// Probes holds the latest echo requests to a calibrated link. The zero value contains no
// measurements.
type Probes struct {
	Echoes []Echo // oldest first
	// SteadyLoss is the share of the requests that the link may lose without congestion. It is
	// greater than 0.
	SteadyLoss float64
	// Troubled is how long requests have been lost or late without interruption. It is 0 if the
	// latest replies were on time.
	Troubled time.Duration
	// Partial is true if the probes may miss congestion, because another link of the customer is
	// not probed or because the calibration may have been taken during congestion.
	Partial bool
}

// ProbeStats summarizes the loss and the delay of the echo requests in one period.
type ProbeStats struct {
	Sent, Lost int
	Delay      time.Duration // median delay of the replies

	// Lossy is true if more requests were lost than the link's steady loss explains.
	Lossy bool
	// Queue is true if nearly all replies were late, which indicates a standing queue.
	Queue bool
	// Silent is true if enough requests were sent to be conclusive, and none got a reply.
	Silent bool
	// Clean is true if enough requests were sent to be conclusive, and they show neither a queue
	// nor loss at either end of the link.
	Clean bool
	// Busy is true if most replies were late, as happens on a line that is nearly full.
	Busy bool
}

// Loss returns the share of echo requests that were lost. This differs from the share of the
// customer's packets that the line drops.
func (s ProbeStats) Loss() float64 { return float64(s.Lost) / float64(max(s.Sent, 1)) }

// RecentStats returns the statistics of the requests that were sent within the last period. It returns the
// zero value if their loss may have occurred on the path to the line.
func (p *Probes) RecentStats(period time.Duration) ProbeStats {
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
	// A heavy overload leaves few replies, so each lost request counts as half a late reply.
	enough := late > 1 && late+s.Lost/2 >= minQueueReplies
	s.Queue = enough && float64(late) >= minQueuedShare*float64(len(delays))
	s.Busy = 2*late > len(delays)
	s.Lossy = s.Lost > 1 && binomialTail(s.Lost, s.Sent, p.SteadyLoss) < lossSignificance
	// A lossy path affects both ends of the link alike, so control requests to our end are then
	// lost as often as requests to the customer's end.
	lossOnPath := controlsLost > 0 && binomialTail(s.Lost, s.Lost+controlsLost, 0.5) >= lossSignificance
	if s.Lossy && lossOnPath && !s.Queue {
		return ProbeStats{}
	}
	conclusive := s.Sent >= minConclusiveEchoes && !p.Partial
	s.Silent = conclusive && s.Lost == s.Sent
	// Loss that is too low to prove congestion may still be too high to prove a clear line.
	doubtful := s.Lost > 1 && (s.Busy || s.Loss() > doubtfulLossMargin*p.SteadyLoss)
	// If the ends of the link were confused, the control requests are those that cross the line.
	controlDoubtful := controlsLost > 1 && float64(controlsLost) > doubtfulLossMargin*p.SteadyLoss*float64(s.Sent)
	troubled := s.Lossy || s.Queue || doubtful || controlDoubtful
	s.Clean = conclusive && !troubled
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
