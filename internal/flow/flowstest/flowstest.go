// Package flowstest provides Store, an in-memory flow.Store for the tests of packages that query
// flows. It can simulate failures, hanging queries and missing columns.
package flowstest

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
)

// Store is an in-memory flow.Store. The zero value is an empty store.
type Store struct {
	mu             sync.Mutex // guards the fields below
	rows           []flow.Row
	missingColumns []flow.Column
	spread         time.Duration
	err            error
	hangs          bool
	queries        []flow.SumQuery
}

// Add adds flows to the store. Each row must have all columns set, with Time as the flow's time of
// receipt.
func (s *Store) Add(rows ...flow.Row) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rows = append(s.rows, rows...)
}

// Fail makes Sum return err. A nil err restores normal operation.
func (s *Store) Fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
}

// Hang sets whether Sum blocks until its context is done.
func (s *Store) Hang(hangs bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hangs = hangs
}

// OmitColumns makes the store behave as if it did not record the given columns.
func (s *Store) OmitColumns(columns ...flow.Column) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.missingColumns = columns
}

// SetSpread sets the value that Sum returns in SumResult.Spread, to simulate a store with a coarse
// time resolution.
func (s *Store) SetSpread(over time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.spread = over
}

// Queries returns the queries that the store has received so far.
func (s *Store) Queries() []flow.SumQuery {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.queries)
}

// Sum implements flow.Store.
func (s *Store) Sum(ctx context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queries = append(s.queries, q)
	if s.hangs {
		s.mu.Unlock()
		<-ctx.Done()
		s.mu.Lock()
		return nil, ctx.Err()
	}
	if s.err != nil {
		return nil, s.err
	}
	answer := &flow.SumResult{Spread: s.spread}
	for _, c := range q.By {
		if slices.Contains(s.missingColumns, c) {
			answer.Unknown = append(answer.Unknown, flow.Unknown{Column: c})
		}
	}
	by := slices.DeleteFunc(slices.Clone(q.By), func(c flow.Column) bool { return slices.Contains(s.missingColumns, c) })
	sums := make(map[flow.Row]*flow.Row)
	for i := range s.rows {
		r := &s.rows[i]
		if r.Time.Before(q.From) || !r.Time.Before(q.To) || !matchesAny(q.Where, r) {
			continue
		}
		key := r.Project(by, q.Step)
		sum := sums[key]
		if sum == nil {
			sum = new(key)
			sum.Rate = r.Rate
			sums[key] = sum
		}
		sum.Packets += r.Packets
		sum.Bytes += r.Bytes
		sum.Samples += r.Samples
		if sum.Rate != 0 && r.Rate != 0 {
			sum.Rate = max(sum.Rate, r.Rate)
		} else {
			sum.Rate = 0
		}
	}
	for _, sum := range sums {
		answer.Rows = append(answer.Rows, *sum)
	}
	slices.SortFunc(answer.Rows, func(a, b flow.Row) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), a.Time.Compare(b.Time), a.Source.Compare(b.Source), a.Destination.Compare(b.Destination))
	})
	if q.Most > 0 && len(answer.Rows) > q.Most {
		answer.Rows = answer.Rows[:q.Most]
	}
	return answer, nil
}

func matchesAny(where []flowspec.Match, r *flow.Row) bool {
	p := flowspec.Packet{
		Src: r.Source, Dst: r.Destination, Protocol: r.Protocol, HasPorts: true, SrcPort: r.SourcePort, DstPort: r.DestinationPort,
		TCPFlags: uint16(r.TCPFlags), Length: uint32(r.Bytes / max(r.Packets, 1)),
	}
	return len(where) == 0 || slices.ContainsFunc(where, func(m flowspec.Match) bool { return m.Matches(&p) })
}
