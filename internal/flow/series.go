package flow

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/space"
)

// ObservationPoint identifies where a flow was sampled: an input interface of an exporter (RFC
// 7011).
type ObservationPoint struct{ Exporter, Input string }

// SeriesDetector uses stored records to find observation points that are in series, meaning that
// they sample the same traffic one after the other. Two points are in series if at least a fifth of
// the recurring 5-tuples at one point also appear at the other.
type SeriesDetector struct {
	Bytes     map[ObservationPoint]uint64
	recurring map[ObservationPoint]uint64
	shared    map[[2]ObservationPoint]uint64
}

// NewSeriesDetector returns an empty SeriesDetector.
func NewSeriesDetector() *SeriesDetector {
	return &SeriesDetector{make(map[ObservationPoint]uint64), make(map[ObservationPoint]uint64), make(map[[2]ObservationPoint]uint64)}
}

// Add records a number of 5-tuples that were sampled at least twice at one observation point (the
// argument at), and were also seen at a second point (the argument other). The caller must also
// report the total number of such recurring 5-tuples for each point, by passing that point as both
// arguments.
func (s *SeriesDetector) Add(at, other ObservationPoint, tuples uint64) {
	if at == other {
		s.recurring[at] += tuples
	} else if at.Exporter != other.Exporter {
		s.shared[[2]ObservationPoint{at, other}] += tuples
	}
}

// Duplicates returns the observation points whose records must be excluded so that traffic is
// counted only once. If the traffic of several routers also passes through one further router,
// either the several routers or the single one are excluded, whichever saw fewer bytes.
func (s *SeriesDetector) Duplicates() map[ObservationPoint]bool {
	linked := make(map[ObservationPoint][]ObservationPoint)
	for pair, tuples := range s.shared {
		if a, b := pair[0], pair[1]; 5*tuples >= s.recurring[a] {
			linked[a], linked[b] = append(linked[a], b), append(linked[b], a)
		}
	}
	order := slices.SortedFunc(maps.Keys(linked), func(a, b ObservationPoint) int {
		return cmp.Or(cmp.Compare(s.Bytes[b], s.Bytes[a]), cmp.Compare(a.Exporter, b.Exporter), cmp.Compare(a.Input, b.Input))
	})
	// keep selects the preferred points, and then the other points in descending order of bytes. It
	// skips each point that is in series with a point already selected.
	keep := func(preferred []ObservationPoint) (kept []ObservationPoint, copies map[ObservationPoint]bool, bytes uint64) {
		copies = make(map[ObservationPoint]bool)
		counted := make(map[ObservationPoint]bool)
		for _, v := range slices.Concat(preferred, order) {
			if copies[v] || counted[v] {
				continue
			}
			kept = append(kept, v)
			counted[v] = true
			bytes += s.Bytes[v]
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

// Destinations returns one match for each destination prefix of the query. A store examines the
// traffic to these prefixes to find routers that sample the same traffic (see SeriesDetector). It
// returns nil if the query groups by exporter or interface, if it covers an hour or more and groups
// by destination, or if one of its matches has no destination prefix.
func (q SumQuery) Destinations() []flowspec.Match {
	if slices.ContainsFunc(q.By, func(c Column) bool { return c == Exporter || c == Input || c == Output }) {
		return nil
	}
	if q.To.Sub(q.From) >= time.Hour && (slices.Contains(q.By, Destination) || slices.Contains(q.By, DestinationNet)) {
		// Such a query is made for the link usage ledger, which must not miss any destination. No
		// single set of observation points sees the traffic to all destinations, so none may be
		// excluded.
		return nil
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

// AsSumQuery returns the SumQuery that selects the same records as q.
func (q SampleQuery) AsSumQuery() SumQuery {
	out := SumQuery{From: q.From, To: q.To}
	for _, p := range q.Targets {
		out.Where = append(out.Where, flowspec.Match{Family: space.FamilyOf(p), Components: []flowspec.Component{flowspec.Destination(p.Masked())}})
	}
	return out
}
