package flow

import (
	"math"
	"slices"
)

// Volume combines bytes and packets into one measure of traffic. Each packet adds 500 bytes, so
// that a flood of small packets also has a large volume.
func Volume(bytes, packets float64) float64 { return bytes + 500*packets }

// Bin holds the traffic of one step of a time series.
type Bin struct {
	Volume  float64
	Samples float64 // sampled packets
}

// Onset returns the index of the bin from which the traffic is at least twice as high as before, or
// 0 if there is no such rise.
func Onset(bins []Bin) int {
	// Leading empty bins may only mean that the exporter started late, so first look for a rise
	// after them.
	first := max(slices.IndexFunc(bins, func(b Bin) bool { return b.Volume > 0 }), 0)
	if i := changePoint(bins[first:]); i > 0 {
		return first + i
	}
	return changePoint(bins)
}

// changePoint returns the index of the most likely upward step in the rate of a Poisson process. It
// returns 0 if there is no significant step.
func changePoint(bins []Bin) int {
	const minSamples, minRise = 30, 2
	n, sums := len(bins), make([]float64, len(bins)+1)
	for i, b := range bins {
		sums[i+1] = sums[i] + b.Volume
	}
	likelihood := func(sum float64, steps int) float64 { return sum * math.Log(max(sum, 1)/float64(steps)) }
	at := 0
	best := 0.0
	samples := 0.0
	for i := n - 1; i > 0; i-- {
		samples += bins[i].Samples
		before, after := sums[i], sums[n]-sums[i]
		if l := likelihood(before, i) + likelihood(after, n-i); samples >= minSamples && after*float64(i) > before*float64(n-i) && l > best {
			at, best = i, l
		}
	}
	if at == 0 {
		return 0
	}
	// The new rate must be at least minRise times that of the busiest earlier period. Otherwise an
	// exporter that sends in batches would look like a rise.
	width, rate := min(n-at, at), (sums[n]-sums[at])/float64(n-at)
	for i := width; i <= at; i++ {
		if minRise*(sums[i]-sums[i-width]) > rate*float64(width) {
			return 0
		}
	}
	return at
}
