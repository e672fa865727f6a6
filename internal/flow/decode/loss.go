package decode

import (
	"math"
	"slices"
	"time"
)

const (
	// A measurement period of a Corrector lasts at least lossPeriod, and contains at least
	// minArrivals datagrams or samples.
	lossPeriod  = 500 * time.Millisecond
	minArrivals = 6
	// minCorrection is the smallest correction factor that is applied. A smaller loss is within the
	// sampling error.
	minCorrection = 1.05
	// maxCorrection is the largest correction factor. With more loss, the received data is not
	// representative of the rest.
	maxCorrection = 100
	// catchUpFactor is the factor by which a weight may exceed the measured loss factor, to
	// compensate for the noise of that measurement.
	catchUpFactor = 1.25
)

// Corrector computes the weight by which received data must be multiplied to compensate for lost
// data. The zero value is ready to use, and starts without a correction.
//
// Two rules keep it from inflating a rate. It corrects only loss that appears in two of the last
// three periods, so a restart or a forged sequence number has no effect. It also adds no more
// weight than was lost, so the correction ends when the loss does.
type Corrector struct {
	// noisy is true if the amount sent varies randomly even without loss, as it does for an sFlow
	// sample pool.
	noisy bool

	period  lossCounts
	ratios  [3]float64 // sent/received in the last periods
	factor  float64    // median of ratios
	missing float64    // loss not yet compensated
}

// lossCounts holds the measurements of one period of a Corrector.
type lossCounts struct {
	start                        time.Time
	sent, received               float64
	arrivals, gaps, late         int
	largestGap, secondLargestGap float64
	confirmed                    bool
}

// Add records the arrival of one datagram or sample, and returns the weight for its data. The
// argument sent is the amount sent since the previous arrival, and the argument received is the
// part of it that arrived. The argument confirmed must be true if a second source also indicates
// loss.
func (c *Corrector) Add(now time.Time, sent, received float64, confirmed bool) float64 {
	p := &c.period
	if p.arrivals >= minArrivals && now.Sub(p.start).Abs() >= lossPeriod {
		c.closePeriod()
	}
	if p.arrivals == 0 {
		p.start = now
	}
	p.arrivals++
	p.sent += sent
	p.received += received
	p.confirmed = p.confirmed || confirmed
	gap := sent - received
	switch {
	case gap > 0:
		p.gaps++
		p.secondLargestGap = max(p.secondLargestGap, min(p.largestGap, gap))
		p.largestGap = max(p.largestGap, gap)
	case gap < 0 && !c.noisy:
		p.late++
	}
	if c.factor < minCorrection {
		return 1
	}
	c.missing += gap
	if c.missing <= 0 || received == 0 {
		return 1
	}
	weight := min(catchUpFactor*c.factor, 1+c.missing/received)
	c.missing -= (weight - 1) * received
	return weight
}

func (c *Corrector) closePeriod() {
	p := c.period
	c.period = lossCounts{}
	ratio := c.ratioOf(&p)
	c.ratios = [3]float64{c.ratios[1], c.ratios[2], ratio}
	sorted := c.ratios
	slices.Sort(sorted[:])
	c.factor = min(sorted[1], maxCorrection)
	// Loss that the period did not compensate is discarded, except for an amount of the order of a
	// typical gap.
	carried := (min(c.factor, ratio) - 1) * p.received
	if !p.confirmed {
		carried = min(carried, 4*p.secondLargestGap)
	}
	c.missing = max(min(c.missing, carried), 0)
}

// ratioOf returns the ratio of sent to received data in a period. It returns 1 if the gaps can be
// explained by reordering or noise.
func (c *Corrector) ratioOf(p *lossCounts) float64 {
	reordered := 4*p.late > p.gaps
	if p.received == 0 || reordered {
		return 1
	}
	if p.confirmed {
		return max(p.sent/p.received, 1)
	}
	// A single gap may have any cause, so the largest gap is capped at the size of the second
	// largest.
	ratio := (p.sent - p.largestGap + p.secondLargestGap) / p.received
	const standardErrors = 4
	if c.noisy && ratio < 1+standardErrors/math.Sqrt(float64(p.arrivals)) {
		return 1
	}
	return max(ratio, 1)
}
