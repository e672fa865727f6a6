package sim

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

// Store is a simulated flow store that generates samples on demand. Repeated queries for the same
// second generate the same samples.
type Store struct {
	Since   time.Time
	Streams func(at time.Time) []Stream
	Fault   func(context.Context) error // may be nil
}

// Sample implements flow.Sampler.
func (s *Store) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	if s.Fault != nil {
		if err := s.Fault(ctx); err != nil {
			return nil, err
		}
	}
	out, chosen := &flow.Samples{From: q.From.Truncate(time.Second), To: q.To.Truncate(time.Second)}, flow.NewReservoir(q.Limit)
	if out.From.Before(s.Since) {
		out.From = s.Since
	}
	if !out.From.Before(out.To) {
		return nil, flow.ErrNoFlows
	}
	for at := out.From; at.Before(out.To); at = at.Add(time.Second) {
		for _, r := range Sample(rand.New(rand.NewPCG(uint64(at.Sub(s.Since)), 1)), q.Targets[0], 2000, 1, s.Streams(at)...) {
			chosen.Add(flow.Record{
				Time: at, Source: r.Source, Destination: r.Destination, Protocol: r.Protocol, TCPFlags: r.TCPFlags,
				SourcePort: r.SourcePort, DestinationPort: r.DestinationPort, Fragment: r.Fragment, FragmentKnown: true,
				Packets: r.Packets, Bytes: r.Bytes, Rate: r.Rate, Weight: 1,
			})
		}
	}
	out.Records = chosen.Records()
	return out, nil
}

// Coverage implements flow.Live.
func (s *Store) Coverage(context.Context, []netip.Prefix) (flow.Coverage, error) {
	return flow.Coverage{Since: s.Since}, nil
}

// Sum implements flow.Store. It always returns flow.ErrNoFlows, because the simulated store keeps
// no sums.
func (*Store) Sum(context.Context, flow.SumQuery) (*flow.SumResult, error) {
	return nil, flow.ErrNoFlows
}

// OfficeTrafficWith returns a function for Store.Streams that yields the OfficeTraffic streams, plus the
// additional streams from the given time on.
func OfficeTrafficWith(from time.Time, more ...Stream) func(time.Time) []Stream {
	return func(at time.Time) []Stream {
		if at.Before(from) {
			return OfficeTraffic()
		}
		return append(OfficeTraffic(), more...)
	}
}
