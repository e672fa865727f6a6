package analyzer

import (
	"math"
	"time"

	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

const (
	// changeStdErrors is the number of standard errors by which two checks must differ for the
	// traffic to count as changed.
	changeStdErrors = 3
	// maxAveragedChecks limits the averages to two minutes of checks, so that they follow a slow
	// decline.
	maxAveragedChecks = 12
)

// checkAverages averages the results of a customer's checks for as long as sampling error explains
// their differences. A 250 Mbit/s line sampled at 1:16384 yields only 30 samples per check. Without
// averaging, a flood of 1.3 times the capacity would often seem to fit, and a drop in the baseline
// traffic would be missed.
type checkAverages struct {
	unusual       signature.Rate
	unusualChecks float64

	left       impact.Remainder
	leftChecks float64
	leftFrom   time.Time
}

// smoothCheckResult adds a check to the averages. It then replaces the check's anomalous rate
// (h.Unusual) and its remaining baseline share (h.Left) with the averaged values. The anomalous
// rate is averaged only while harmSeen is true.
func (m *checkAverages) smoothCheckResult(h *impact.Health, harmSeen bool) {
	change := math.Abs(h.Unusual.WireBits() - m.unusual.WireBits())
	changed := change > changeStdErrors*math.Sqrt(h.UnusualVariance)
	if changed || !harmSeen {
		m.unusualChecks = 0
	}
	// The baseline traffic has few samples, so small fluctuations of the flood must not reset its
	// average.
	otherLoad := changed && change > baselineTolerance*m.unusual.WireBits()
	if otherLoad || differsSignificantly(m.left, h.Left) {
		m.leftChecks = 0
		m.leftFrom = h.From
	}

	m.unusualChecks = min(m.unusualChecks+1, maxAveragedChecks)
	weight := 1 / m.unusualChecks
	m.unusual = m.unusual.Times(1 - weight).Plus(h.Unusual.Times(weight))
	h.Unusual = m.unusual

	m.leftChecks = min(m.leftChecks+1, maxAveragedChecks)
	// Later checks weigh more, because the first may include time before the drop.
	weight = 2 / (m.leftChecks + 1)
	h.Left.Share = (1-weight)*m.left.Share + weight*h.Left.Share
	if period := h.To.Sub(h.From); period > 0 {
		// The periods of the checks overlap, and no sample may count twice.
		periods := 1 + h.From.Sub(m.leftFrom).Seconds()/period.Seconds()
		h.Left.Samples *= max(min(periods, 1/weight), 1)
	}
	m.left = h.Left
}

// differsSignificantly reports whether two estimates of the remaining baseline traffic differ by
// more than sampling error. It also returns true if either has no samples.
func differsSignificantly(before, now impact.Remainder) bool {
	if before.Samples == 0 || now.Samples == 0 {
		return true
	}
	// This is the standard error of the share's square root.
	standardError := 1 / (2 * math.Sqrt(now.Samples))
	return math.Abs(math.Sqrt(now.Share)-math.Sqrt(before.Share)) > changeStdErrors*standardError
}
