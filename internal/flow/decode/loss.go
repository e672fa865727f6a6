package decode

import (
	"math"
	"slices"
	"time"
)

const (
	// A period of a Corrector lasts at least this long, and has at least so many arrivals.
	lossPeriod  = 500 * time.Millisecond
	minArrivals = 6
	// minCorrection is the least factor that is applied. Smaller loss disappears in the error of sampling.
	minCorrection = 1.05
	// maxCorrection bounds the factor. With more loss, what arrives says little about the rest.
	maxCorrection = 100
	// catchUp is by how much a weight may exceed the measured factor, to make up for the noise of that measurement.
	catchUp = 1.25
)

// Corrector raises the weight of what arrives, to make up for what was lost. Two rules keep it from inflating a rate. It corrects only
// loss that shows in two of the last three periods, so a restart or a forged number changes nothing. And it hands out no more weight
// than was lost, so the correction ends with the loss. The zero value corrects nothing.
type Corrector struct {
	// noisy says that the amount sent varies at random even without loss, as a sample pool does.
	noisy bool

	period  lossCounts
	ratios  [3]float64 // of sent to received in the last periods
	factor  float64    // their median
	missing float64    // lost, and not yet made up for
}

type lossCounts struct {
	start                time.Time
	sent, received       float64
	arrivals, gaps, late int
	largest, second      float64 // gaps
	confirmed            bool
}

// Add takes an arrival: how much was sent since the one before, and how much of it was received. Confirmed says that a second source
// shows loss too. It returns the weight of what was received.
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
		p.second = max(p.second, min(p.largest, gap))
		p.largest = max(p.largest, gap)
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
	weight := min(catchUp*c.factor, 1+c.missing/received)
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
	// What one period could not make up for is dropped, except for the size of a usual gap.
	carried := (min(c.factor, ratio) - 1) * p.received
	if !p.confirmed {
		carried = min(carried, 4*p.second)
	}
	c.missing = max(min(c.missing, carried), 0)
}

func (c *Corrector) ratioOf(p *lossCounts) float64 {
	reordered := 4*p.late > p.gaps
	if p.received == 0 || reordered {
		return 1
	}
	if p.confirmed {
		return max(p.sent/p.received, 1)
	}
	// One gap may be anything, so the largest counts as the second largest.
	ratio := (p.sent - p.largest + p.second) / p.received
	const standardErrors = 4
	if c.noisy && ratio < 1+standardErrors/math.Sqrt(float64(p.arrivals)) {
		return 1
	}
	return max(ratio, 1)
}
