package impact

import (
	"math"
	"net/netip"
	"time"
)

const (
	// pulseSeconds of overload stall connections. A shorter burst counts with its mean over that time.
	pulseSeconds = 5
	// pulseErrors is by how many standard errors the fullest seconds of steady traffic may exceed its mean.
	pulseErrors = 2
	// clockRecords of the usual traffic show whether the exporter sends evenly.
	clockRecords = 20
)

// pulse returns how many times its mean the unusual traffic surely reaches for a few seconds; at least 1. A pulse wave takes a customer
// offline although its mean fits the line. Loads has the unusual part of each current record.
func (c *comparison) pulse(loads []float64) float64 {
	seconds := int(c.current.To.Sub(c.current.From) / time.Second)
	// A long record does not say when its packets came, and in a long period one burst would count for many checks.
	if seconds <= pulseSeconds || seconds > int(healthPeriod/time.Second) || c.current.Interval() > time.Second {
		return 1
	}
	exporter := c.mainExporter(loads)
	type sums struct{ load, variance, usualRecords float64 }
	var whole sums
	windows := make([]sums, seconds-pulseSeconds+1)
	for i, load := range loads {
		r := &c.current.Records[i]
		usual := c.grown[c.classOf(r)] == 0 && r.Exporter == exporter
		add := func(to *sums) {
			to.load += load
			to.variance += varianceOf(r, load)
			if usual {
				to.usualRecords++
			}
		}
		add(&whole)
		second := c.current.BinOf(r, seconds)
		for first := max(second-pulseSeconds+1, 0); first <= min(second, len(windows)-1); first++ {
			add(&windows[first])
		}
	}
	if whole.load == 0 || whole.usualRecords < clockRecords {
		return 1
	}
	highest := 1.0
	for _, w := range windows {
		// An exporter that sends in batches makes the usual traffic pulse too.
		even := max(pulseSeconds/float64(seconds), w.usualRecords/whole.usualRecords)
		highest = max(highest, (w.load-pulseErrors*math.Sqrt(w.variance))/(even*whole.load))
	}
	return highest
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
