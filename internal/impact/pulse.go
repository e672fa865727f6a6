package impact

import (
	"math"
	"net/netip"
	"time"
)

const (
	// pulseSeconds of overload stall connections. A shorter burst counts with its mean over that time.
	pulseSeconds = 5
	// pulseErrors is by how many standard errors a pulse must stand out. It is high because 300 overlapping windows are tested.
	pulseErrors = 4
	// clockRecords of the usual traffic show whether the exporter sends evenly.
	clockRecords = 20
)

// bin is the records of one second, or of several.
type bin struct {
	load, variance float64 // of the classes that have grown
	// These count the records of the main exporter.
	records, usualRecords float64
}

func (s *bin) add(other bin) {
	s.load += other.load
	s.variance += other.variance
	s.records += other.records
	s.usualRecords += other.usualRecords
}

// pulse returns by how many bits per second the unusual traffic exceeds its mean for a few seconds; 0 if sampling error explains that.
// A pulse wave takes a customer offline although its mean fits the line. Loads has the unusual part of each current record.
func (c *comparison) pulse(loads []float64) (excess float64) {
	n := int(c.current.To.Sub(c.current.From) / time.Second)
	// A long record does not say when its packets came, and in a long period one burst would count for many checks.
	if n <= pulseSeconds || n > int(healthPeriod/time.Second) || c.current.Interval() > time.Second {
		return 0
	}
	seconds := c.bySecond(loads, n)
	var whole bin
	exported := 0
	for _, s := range seconds {
		whole.add(s)
		if s.records > 0 {
			exported++
		}
	}
	mayBeBatches := whole.usualRecords < clockRecords && exported <= n/2
	if whole.load == 0 || mayBeBatches {
		return 0
	}
	// The arcsine of the square root of a share has this standard error, whatever the share is.
	standardError := math.Sqrt(whole.variance) / whole.load / 2
	angle := func(share float64) float64 { return math.Asin(math.Sqrt(min(share, 1))) }
	highest := math.Inf(-1)
	for first := range n {
		var window bin
		for length := 1; length < n; length++ {
			window.add(seconds[(first+length-1)%n]) // the period may begin in one pulse and end in the next
			// An exporter that sends in batches makes the usual traffic pulse too.
			even := max(float64(length)/float64(n), window.usualRecords/max(whole.usualRecords, 1))
			standsOut := angle(window.load/whole.load)-angle(even) > pulseErrors*standardError
			if length < pulseSeconds || !standsOut {
				continue
			}
			// Ranking by the lower bound prefers a whole pulse to the part of it that happens to have the most samples.
			// The bound uses the square-root transform, so that it stays positive for few samples.
			atLeast := (math.Sqrt(window.load) - pulseErrors*math.Sqrt(window.variance/window.load)/2) / math.Sqrt(even)
			if atLeast > highest {
				highest = atLeast
				excess = window.load/even - whole.load
			}
		}
	}
	return excess
}

func (c *comparison) bySecond(loads []float64, n int) []bin {
	exporter := c.mainExporter(loads)
	seconds := make([]bin, n)
	for i, load := range loads {
		r := &c.current.Records[i]
		s := &seconds[c.current.BinOf(r, n)]
		grown := c.grown[c.classOf(r)]
		if grown > 0 { // the usual part of a class is steady, so the whole rise is unusual
			s.load += load / grown
			s.variance += varianceOf(r, load/grown)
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

// mainExporter returns the exporter of most of the loads.
func (c *comparison) mainExporter(loads []float64) (main netip.Addr) {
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
