package impact

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

// Baseline holds the flow records of a period whose traffic counts as legitimate.
type Baseline struct {
	Records  []flow.Record
	From, To time.Time
	// Duration is the time that the records represent. It excludes earlier floods and times when
	// exporters were silent.
	Duration time.Duration
	// Learned is true if the records come from the detector's learned baseline, in which case their
	// times are synthetic.
	Learned bool
}

// LearnedNote is the note that is shown to users when the baseline was learned by the detector.
const LearnedNote = "the flow store has no flows from before the attack, so the detector's learned baseline is used"

// newBaseline builds a baseline from the samples, without earlier floods, exporter outages and
// dropped packets. The argument silent, which may be nil, reports whether exporters sent no flows
// during a part of the period.
func newBaseline(s *flow.Samples, silent func(from, to time.Time) bool) *Baseline {
	period := s.To.Sub(s.From)
	n := max(int(period/max(currentPeriod, s.TypicalRecordDuration())), 1)
	counts := make([]int, n)
	for i := range s.Records {
		counts[s.BinOf(&s.Records[i], n)]++
	}
	unusual := markFloodSteps(s.Bins(n), counts)
	step := period / time.Duration(n)
	for _, g := range longestGaps(counts) {
		if silent != nil && silent(s.From.Add(time.Duration(g.from)*step), s.From.Add(time.Duration(g.to)*step)) {
			for i := g.from; i < g.to; i++ {
				unusual[i] = true
			}
		}
	}
	b := &Baseline{From: s.From, To: s.To, Duration: period}
	b.Records = slices.Grow(b.Records, len(s.Records))
	for i := range n {
		if unusual[i] {
			b.Duration -= step
		}
	}
	for i := range s.Records {
		if r := &s.Records[i]; !unusual[s.BinOf(r, n)] && r.Status != flow.Dropped {
			b.Records = append(b.Records, *r)
		}
	}
	return b
}

// markFloodSteps reports, for each time step, whether it contains an earlier flood or is adjacent
// to one. Such a flood would otherwise count as legitimate traffic. If most steps would be marked,
// the high rate is considered normal and none is marked.
func markFloodSteps(bins []flow.Bin, counts []int) []bool {
	const (
		floodFactor = 5 // multiple of the median step's volume
		// minRecords is the number of records that a flood step must have. Fewer records suggest a
		// few large transfers.
		minRecords = 200
	)
	var volumes []float64
	for _, b := range bins {
		if b.Volume > 0 {
			volumes = append(volumes, b.Volume)
		}
	}
	slices.Sort(volumes)
	n := len(bins)
	flood := func(i int) bool {
		if i < 0 || i >= n {
			return false
		}
		return counts[i] >= minRecords && bins[i].Volume > floodFactor*volumes[len(volumes)/2]
	}
	marked := make([]bool, n)
	left := n
	for i := range n {
		marked[i] = flood(i-1) || flood(i) || flood(i+1)
		if marked[i] {
			left--
		}
	}
	if left < n/2 {
		clear(marked)
	}
	return marked
}

// stepRange is a half-open range of time steps.
type stepRange struct{ from, to int }

// longestGaps returns the longest runs of time steps without a record, omitting runs that could be
// empty by chance. If an exporter was silent during such a run, the baseline would be too low, and
// the difference would later count as attack traffic that leaks through the rules.
func longestGaps(counts []int) []stepRange {
	const (
		// minMissing is the number of records that must be expected in a run of empty steps for it
		// to count as a gap. Such a run is empty by chance once in 20,000 times.
		minMissing = 10
		maxGaps    = 3 // each gap costs a store query
	)
	var all []stepRange
	records := 0
	busy := 0
	for i, count := range counts {
		switch {
		case count > 0:
			records += count
			busy++
		case i > 0 && counts[i-1] == 0:
			all[len(all)-1].to++
		default:
			all = append(all, stepRange{i, i + 1})
		}
	}
	// Estimate the expected records per step from the non-empty steps. Each of them has one record
	// by definition, so only their additional records count.
	all = slices.DeleteFunc(all, func(g stepRange) bool { return busy == 0 || (g.to-g.from)*(records-busy) < minMissing*busy })
	slices.SortStableFunc(all, func(a, b stepRange) int { return (b.to - b.from) - (a.to - a.from) })
	return all[:min(len(all), maxGaps)]
}

// samplesBetween returns the samples whose times are in the given part of s's period.
func samplesBetween(s *flow.Samples, from, to time.Time) *flow.Samples {
	if to.After(s.To) {
		to = s.To
	}
	return &flow.Samples{From: from, To: to, Records: slices.DeleteFunc(slices.Clone(s.Records), func(r flow.Record) bool {
		early := r.Time.Before(from) && from.After(s.From)
		late := !r.Time.Before(to) && to.Before(s.To)
		return early || late
	})}
}
