package impact

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

// Baseline is the traffic that counts as legitimate.
type Baseline struct {
	Records  []flow.Record
	From, To time.Time
	// Duration is the time that the records stand for: the period, without earlier floods and the silence of exporters.
	Duration time.Duration
	Learned  bool // by the detector, at times that are not known
}

// LearnedNote explains a learned baseline.
const LearnedNote = "the flow store has nothing from before the attack: the baseline is what the detector has learned"

// newBaseline leaves out of a period what is not usual. Silent says whether the exporters sent nothing in a part of it; it may be nil.
func newBaseline(s *flow.Samples, silent func(from, to time.Time) bool) *Baseline {
	period := s.To.Sub(s.From)
	n := max(int(period/max(currentPeriod, s.Interval())), 1)
	counts := make([]int, n)
	for i := range s.Records {
		counts[s.BinOf(&s.Records[i], n)]++
	}
	unusual := floods(s.Bins(n), counts)
	step := period / time.Duration(n)
	for _, g := range gaps(counts) {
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

// floods marks the steps of earlier floods, which would pass for legitimate traffic, and their neighbours. If that is most of the period,
// they are the usual traffic, and none is marked.
func floods(bins []flow.Bin, counts []int) []bool {
	const (
		floodFactor = 5   // times the median step
		minRecords  = 200 // fewer are a few large transfers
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

// gap is the steps from one up to another.
type gap struct{ from, to int }

// gaps returns the longest runs of steps without a record, where the other steps have too many for that to be chance. If an exporter was
// silent then, the run makes the usual traffic look smaller than it is, and the difference would later count as a leaking attack.
func gaps(counts []int) []gap {
	const (
		minMissing = 10 // records expected in the run; none is seen once in 20,000 times
		maxGaps    = 3  // each costs a query
	)
	var all []gap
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
			all = append(all, gap{i, i + 1})
		}
	}
	// A busy step has one record by definition, so only the further ones tell the rate.
	all = slices.DeleteFunc(all, func(g gap) bool { return busy == 0 || (g.to-g.from)*(records-busy) < minMissing*busy })
	slices.SortStableFunc(all, func(a, b gap) int { return (b.to - b.from) - (a.to - a.from) })
	return all[:min(len(all), maxGaps)]
}

// between returns the samples of a part of the period.
func between(s *flow.Samples, from, to time.Time) *flow.Samples {
	if to.After(s.To) {
		to = s.To
	}
	return &flow.Samples{From: from, To: to, Records: slices.DeleteFunc(slices.Clone(s.Records), func(r flow.Record) bool {
		early := r.Time.Before(from) && from.After(s.From)
		late := !r.Time.Before(to) && to.Before(s.To)
		return early || late
	})}
}
