package analyzer

import (
	"math"
	"time"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/impact"
)

const (
	// sameErrors is within how many standard errors the traffic has not changed.
	sameErrors = 3
	// mostChecks is two minutes of checks, so that the mean follows a slow decline.
	mostChecks = 12
)

// mean averages a customer's checks for as long as sampling error explains their differences. A line of 250 Mbit/s at 1:16384 gives a
// check 30 samples, so a flood of 1.3 times the line often seems to fit, and the usual traffic seems not to have fallen.
type mean struct {
	unusual       signature.Rate
	unusualChecks float64

	left       impact.Remainder
	leftChecks float64
	leftFrom   time.Time
}

// smooth adds a check, and replaces its figures by the means. That of the load begins when harm is first seen.
func (m *mean) smooth(h *impact.Health, harmSeen bool) {
	change := math.Abs(h.Unusual.Wire() - m.unusual.Wire())
	changed := change > sameErrors*math.Sqrt(h.UnusualVariance)
	if changed || !harmSeen {
		m.unusualChecks = 0
	}
	// The usual traffic has few samples, so small fluctuations of the flood must not reset its average.
	otherLoad := changed && change > drift*m.unusual.Wire()
	if otherLoad || differ(m.left, h.Left) {
		m.leftChecks = 0
		m.leftFrom = h.From
	}

	m.unusualChecks = min(m.unusualChecks+1, mostChecks)
	weight := 1 / m.unusualChecks
	m.unusual = m.unusual.Times(1 - weight).Plus(h.Unusual.Times(weight))
	h.Unusual = m.unusual

	m.leftChecks = min(m.leftChecks+1, mostChecks)
	weight = 2 / (m.leftChecks + 1) // later checks count more, since the first may include the time before the fall
	h.Left.Share = (1-weight)*m.left.Share + weight*h.Left.Share
	if period := h.To.Sub(h.From); period > 0 { // the periods of the checks overlap, and no sample may count twice
		periods := 1 + h.From.Sub(m.leftFrom).Seconds()/period.Seconds()
		h.Left.Samples *= max(min(periods, 1/weight), 1)
	}
	m.left = h.Left
}

// differ reports whether either is unknown, or sampling error does not explain the later one.
func differ(before, now impact.Remainder) bool {
	if before.Samples == 0 || now.Samples == 0 {
		return true
	}
	standardError := 1 / (2 * math.Sqrt(now.Samples)) // of the share's square root
	return math.Abs(math.Sqrt(now.Share)-math.Sqrt(before.Share)) > sameErrors*standardError
}
