package impact

import (
	"math"
	"net/netip"
	"time"
)

const (
	// pulseSeconds is the duration of an overload that stalls connections. A shorter burst is
	// averaged over this duration.
	pulseSeconds = 5
	// pulseStandardErrors is the number of standard errors by which a pulse must exceed an even
	// rate. It is high because about 300 overlapping windows are tested.
	pulseStandardErrors = 4
	// minUsualRecords is the number of current records of normal (baseline) traffic that are needed
	// to see whether an exporter sends evenly or in batches.
	minUsualRecords = 20
)

// pulseBin holds the totals of the records in one or more seconds.
type pulseBin struct {
	// The fields load and variance cover only the traffic classes that have grown beyond the
	// baseline.
	load, variance float64
	// The field records counts all records of the exporter with the most unusual traffic. The field
	// usualRecords counts those of them whose class has not grown.
	records, usualRecords float64
}

func (s *pulseBin) add(other pulseBin) {
	s.load += other.load
	s.variance += other.variance
	s.records += other.records
	s.usualRecords += other.usualRecords
}

// pulseExcess returns the rate, in bits per second, by which the unusual traffic exceeds its mean
// during a pulse of a few seconds. It returns 0 if sampling error explains the variation. Pulses
// matter because they can take a customer offline although their mean rate fits the line. The
// argument loads holds the rate in excess of the baseline for each current record.
func (c *baselineComparison) pulseExcess(loads []float64) (excess float64) {
	n := int(c.current.To.Sub(c.current.From) / time.Second)
	// Skip the search if the flow records are long, because they do not show when their packets
	// arrived. Also skip it for a long period, in which a single burst would affect many successive
	// health checks.
	if n <= pulseSeconds || n > int(healthPeriod/time.Second) || c.current.TypicalRecordDuration() > time.Second {
		return 0
	}
	seconds := c.binsBySecond(loads, n)
	var whole pulseBin
	exported := 0
	for _, s := range seconds {
		whole.add(s)
		if s.records > 0 {
			exported++
		}
	}
	mayBeBatches := whole.usualRecords < minUsualRecords && exported <= n/2
	if whole.load == 0 || mayBeBatches {
		return 0
	}
	// Shares are compared by the arcsine of their square root, whose standard error does not depend
	// on the share.
	standardError := math.Sqrt(whole.variance) / whole.load / 2
	angle := func(share float64) float64 { return math.Asin(math.Sqrt(min(share, 1))) }
	highest := math.Inf(-1)
	for first := range n {
		var window pulseBin
		for length := 1; length < n; length++ {
			// Wrap around, because the period may begin in one pulse and end in the next.
			window.add(seconds[(first+length-1)%n])
			// An exporter that sends in batches makes the baseline traffic pulse too, so compare
			// the window with that traffic's share.
			even := max(float64(length)/float64(n), window.usualRecords/max(whole.usualRecords, 1))
			standsOut := angle(window.load/whole.load)-angle(even) > pulseStandardErrors*standardError
			if length < pulseSeconds || !standsOut {
				continue
			}
			// Ranking by the lower bound prefers a whole pulse to the part of it that happens to
			// have the most samples. The bound uses the square-root transform, so that it stays
			// positive for few samples.
			atLeast := (math.Sqrt(window.load) - pulseStandardErrors*math.Sqrt(window.variance/window.load)/2) / math.Sqrt(even)
			if atLeast > highest {
				highest = atLeast
				excess = window.load/even - whole.load
			}
		}
	}
	return excess
}

func (c *baselineComparison) binsBySecond(loads []float64, n int) []pulseBin {
	exporter := c.mainExporter(loads)
	seconds := make([]pulseBin, n)
	for i, load := range loads {
		r := &c.current.Records[i]
		s := &seconds[c.current.BinOf(r, n)]
		grown := c.grown[c.classOf(r)]
		if grown > 0 { // The baseline part of a class is steady, so the whole rise is unusual.
			s.load += load / grown
			s.variance += samplingVariance(r, load/grown)
		}
		if r.Exporter != exporter {
			continue
		}
		s.records++
		if grown == 0 {
			s.usualRecords++
		}
	}
	return seconds
}

// mainExporter returns the exporter whose records carry the largest part of the loads.
func (c *baselineComparison) mainExporter(loads []float64) (main netip.Addr) {
	sums := map[netip.Addr]float64{}
	for i, load := range loads {
		exporter := c.current.Records[i].Exporter
		sums[exporter] += load
		if sums[exporter] > sums[main] {
			main = exporter
		}
	}
	return main
}
