package flow

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/space"
)

// ObservationPoint is where a store saw a flow: an input interface of an exporter.
type ObservationPoint struct{ Exporter, Input string }

// Series finds the vantages that sample the same traffic one after the other, from stored records. Two are in series if a fifth of the
// recurring 5-tuples of either also appear at the other.
type Series struct {
	Bytes     map[ObservationPoint]uint64
	recurring map[ObservationPoint]uint64
	shared    map[[2]ObservationPoint]uint64
}

// NewSeries returns an empty Series.
func NewSeries() *Series {
	return &Series{make(map[ObservationPoint]uint64), make(map[ObservationPoint]uint64), make(map[[2]ObservationPoint]uint64)}
}

// Add counts 5-tuples that were sampled at least twice at one vantage, and also seen at another. Count each for the vantage itself too.
func (s *Series) Add(at, also ObservationPoint, tuples uint64) {
	if at == also {
		s.recurring[at] += tuples
	} else if at.Exporter != also.Exporter {
		s.shared[[2]ObservationPoint{at, also}] += tuples
	}
}

// Copies returns the vantages to leave out. Of those in series, the side with more bytes stays: one router, or the sum of those that feed it.
func (s *Series) Copies() map[ObservationPoint]bool {
	linked := make(map[ObservationPoint][]ObservationPoint)
	for pair, tuples := range s.shared {
		if a, b := pair[0], pair[1]; 5*tuples >= s.recurring[a] {
			linked[a], linked[b] = append(linked[a], b), append(linked[b], a)
		}
	}
	order := slices.SortedFunc(maps.Keys(linked), func(a, b ObservationPoint) int {
		return cmp.Or(cmp.Compare(s.Bytes[b], s.Bytes[a]), cmp.Compare(a.Exporter, b.Exporter), cmp.Compare(a.Input, b.Input))
	})
	// keep counts the preferred vantages, then the largest others, except those in series with one that is counted.
	keep := func(preferred []ObservationPoint) (kept []ObservationPoint, copies map[ObservationPoint]bool, bytes uint64) {
		copies = make(map[ObservationPoint]bool)
		counted := make(map[ObservationPoint]bool)
		for _, v := range slices.Concat(preferred, order) {
			if copies[v] || counted[v] {
				continue
			}
			kept = append(kept, v)
			counted[v] = true
			bytes = bytes + s.Bytes[v]
			for _, w := range linked[v] {
				copies[w] = true
			}
		}
		return kept, copies, bytes
	}
	kept, copies, most := keep(nil)
	for _, v := range order {
		if k, c, bytes := keep(append([]ObservationPoint{v}, kept...)); bytes > most {
			kept = k
			copies = c
			most = bytes
		}
	}
	return copies
}

// Destinations returns the destination prefixes of a question as matches: the traffic by which a store finds vantages in series.
// It returns nil if every exporter's own view is wanted, or if a match has no destination.
func (q SumQuery) Destinations() []flowspec.Match {
	if slices.ContainsFunc(q.By, func(c Column) bool { return c == Exporter || c == Input || c == Output }) {
		return nil
	}
	if q.To.Sub(q.From) >= time.Hour && (slices.Contains(q.By, Destination) || slices.Contains(q.By, DestinationNet)) {
		return nil // the link ledger: no one set of vantages sees all of its destinations, and it must miss none
	}
	var out []flowspec.Match
	for _, m := range q.Where {
		c, ok := m.Component(flowspec.DestinationPrefix)
		if !ok {
			return nil
		}
		out = append(out, flowspec.Match{Family: m.Family, Components: []flowspec.Component{c}})
	}
	return out
}

// AsQuestion returns the question for the sum of the records that the query selects.
func (q SampleQuery) AsQuestion() SumQuery {
	out := SumQuery{From: q.From, To: q.To}
	for _, p := range q.Targets {
		out.Where = append(out.Where, flowspec.Match{Family: space.FamilyOf(p), Components: []flowspec.Component{flowspec.Destination(p.Masked())}})
	}
	return out
}
