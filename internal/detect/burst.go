package detect

import (
	"slices"

	"github.com/tidegate/tidegate/internal/line/congestion"
)

// surge records by how much a customer's traffic exceeded its normal load during one tick.
type surge struct {
	at float64 // value of Detector.observedSeconds
	// seconds is the length of the tick, or longestBurst if the tick's flow records show a longer
	// surge.
	seconds float64
	bits    float64 // excess in bits per second on the wire
}

// recordSurge records the excess traffic of one tick of an anomaly. The records outlive the
// anomaly, so that the pulses of a pulse-wave attack add up.
func (s *customerState) recordSurge(samples []sample, at, elapsed float64) {
	var bits, longBits float64
	for i := range samples {
		x := &samples[i]
		bits += x.volume().WireBits() / elapsed
		if float64(x.span)-float64(x.exportDelay) > longestBurst {
			longBits += x.volume().WireBits() / elapsed
		}
	}
	usual := s.anomaly.reference.load.WireBits()
	now := surge{at: at, seconds: elapsed, bits: bits - usual}
	if longBits-usual > longRecordShare*now.bits {
		// Most of the excess is in long flow records, which show that the surge has lasted.
		now.seconds = longestBurst
	}
	s.surges = slices.DeleteFunc(s.surges, func(old surge) bool { return at-old.at > surgeMemory })
	if now.bits > 0 {
		s.surges = append(s.surges, now)
	}
}

// surgeDuration returns the total length, in seconds, of the significant surges. A surge is
// significant if it overloads the capacity, or is at least half as high as the highest surge after
// the time in the argument since.
func surgeDuration(surges []surge, since, capacity float64) (seconds float64) {
	level := 0.0
	for _, s := range surges {
		if s.at > since {
			level = max(level, surgeLevelShare*s.bits)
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

// isRising reports whether the last two surges are clearly higher than those three ticks earlier.
// It also returns true if there are too few surges to compare.
func isRising(surges []surge) bool {
	n := len(surges)
	if n < shortWindow+2 {
		return true
	}
	earlier := surges[:n-shortWindow]
	lastTwo := func(s []surge) float64 { return s[len(s)-1].bits + s[len(s)-2].bits }
	return lastTwo(surges) > significantGrowth*lastTwo(earlier)
}
