package replay

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

const (
	// samplesKept is a baseline, and the time in which an attack is noticed after it.
	samplesKept = 15 * time.Minute
	// samplesPerSecond bounds memory during a flood, at about 300 kB a second.
	samplesPerSecond = 2000
)

// sampleStore stands in for a collector's recent flows, in simulated time.
type sampleStore struct {
	since   time.Time
	current *flow.Reservoir
	seconds []sampledSecond // those with flows, the oldest first
}

type sampledSecond struct {
	end     time.Time
	records []flow.Record
}

func (s *sampleStore) add(at time.Time, f *decode.Flow) {
	r := flow.Record{
		Time: at, Duration: f.Duration, Source: f.Source, Destination: f.Destination, Protocol: f.Protocol, TCPFlags: f.TCPFlags,
		SourcePort: f.SourcePort, DestinationPort: f.DestinationPort, Fragment: f.Fragment, FragmentKnown: f.FragmentKnown,
		Packets: f.Packets, Bytes: f.Bytes, Rate: f.Rate, Weight: 1, Unknown: f.Unknown, LengthSlack: f.LengthSlack,
		Exporter: f.Exporter, Input: f.Input, SourceAS: f.SourceAS,
	}
	if f.Dropped {
		r.Status = flow.Dropped
	} else if f.Forwarded {
		r.Status = flow.Forwarded
	}
	s.current.Add(r)
}

// advance ends a second.
func (s *sampleStore) advance(now time.Time) {
	if records := s.current.Records(); len(records) > 0 {
		s.seconds = append(s.seconds, sampledSecond{now, records})
	}
	if oldest := now.Add(-samplesKept); oldest.After(s.since) {
		s.since = oldest
		s.seconds = slices.DeleteFunc(s.seconds, func(one sampledSecond) bool { return one.end.Before(oldest) })
	}
}

// each visits the records of a period. It returns flow.ErrNoFlows if there is none.
func (s *sampleStore) each(from, to time.Time, visit func(*flow.Record)) error {
	err := flow.ErrNoFlows
	for _, second := range s.seconds {
		if !second.end.After(from) || second.end.After(to) {
			continue
		}
		err = nil
		for i := range second.records {
			visit(&second.records[i])
		}
	}
	return err
}

// Sample implements flow.Sampler.
func (s *sampleStore) Sample(_ context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	chosen := flow.NewReservoir(q.Limit)
	err := s.each(q.From, q.To, func(r *flow.Record) {
		if slices.ContainsFunc(q.Targets, func(p netip.Prefix) bool { return p.Contains(r.Destination) }) {
			chosen.Add(*r)
		}
	})
	if err != nil {
		return nil, err
	}
	out := &flow.Samples{Records: chosen.Records(), From: q.From, To: q.To, Marked: true}
	if out.From.Before(s.since) {
		out.From = s.since
	}
	return out, nil
}

// Coverage implements flow.Live.
func (s *sampleStore) Coverage(context.Context, []netip.Prefix) (flow.Coverage, error) {
	return flow.Coverage{Since: s.since}, nil
}

// Sum implements flow.Store for questions about destinations, which is what the harm check asks.
func (s *sampleStore) Sum(_ context.Context, q flow.Question) (*flow.Answer, error) {
	sums := map[netip.Addr]flow.Row{}
	err := s.each(q.From, q.To, func(r *flow.Record) {
		packet := flowspec.Packet{Src: r.Source, Dst: r.Destination}
		if !slices.ContainsFunc(q.Where, func(m flowspec.Match) bool { return m.Matches(&packet) }) {
			return
		}
		key := r.Destination
		if slices.Contains(q.By, flow.DestinationNet) {
			key = flow.Network(key).Addr()
		}
		scale := float64(r.Rate) * r.Weight
		sum := sums[key]
		sum.Destination = key
		sum.Packets += uint64(scale * float64(r.Packets))
		sum.Bytes += uint64(scale * float64(r.Bytes))
		sums[key] = sum
	})
	rows := slices.SortedFunc(maps.Values(sums), func(a, b flow.Row) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), a.Destination.Compare(b.Destination))
	})
	return &flow.Answer{Rows: rows, Missing: max(s.since.Sub(q.From), 0)}, err
}
