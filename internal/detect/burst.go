package detect

import (
	"slices"

	"github.com/tidegate/tidegate/internal/congestion"
)

// longestBurst is the time, in seconds, that a load must exceed to count as harmful. A burst of two seconds touches three ticks.
const longestBurst = 3.5

// surge is a site's traffic above the usual one during a tick.
type surge struct {
	at      float64 // Detector.observed
	seconds float64 // of the tick, or of the flows that were exported in it
	bits    float64 // per second on the wire
}

// noteSurge records a tick of an episode. The record outlives the episode, so that the pulses of a pulse wave add up.
func (s *site) noteSurge(samples []sample, at, elapsed float64) {
	var bits, longBits float64
	for i := range samples {
		x := &samples[i]
		bits += x.volume().Wire() / elapsed
		if float64(x.span)-float64(x.waited) > longestBurst {
			longBits += x.volume().Wire() / elapsed
		}
	}
	usual := s.episode.reference.load.Wire()
	now := surge{at: at, seconds: elapsed, bits: bits - usual}
	if longBits-usual > now.bits/2 { // the flow records themselves show that it has lasted
		now.seconds = longestBurst
	}
	s.surges = slices.DeleteFunc(s.surges, func(old surge) bool { return at-old.at > endAfter })
	if now.bits > 0 {
		s.surges = append(s.surges, now)
	}
}

// surgeTime returns for how many seconds the surges have been overloads, or at least half as high as the highest one since a time.
func surgeTime(surges []surge, since, capacity float64) (seconds float64) {
	level := 0.0
	for _, s := range surges {
		if s.at > since {
			level = max(level, s.bits/2)
		}
	}
	if capacity > 0 {
		level = min(level, congestion.TransferMargin*capacity)
	}
	for _, s := range surges {
		if s.bits >= level {
			seconds += s.seconds
		}
	}
	return seconds
}

// rising reports whether the last two surges are clearly higher than those three ticks earlier, or too few to tell.
func rising(surges []surge) bool {
	n := len(surges)
	if n < shortWindow+2 {
		return true
	}
	earlier := surges[:n-shortWindow]
	lastTwo := func(s []surge) float64 { return s[len(s)-1].bits + s[len(s)-2].bits }
	return lastTwo(surges) > newGrowth*lastTwo(earlier)
}
