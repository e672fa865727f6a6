package sampler

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

// stragglerWait is how long the first query of an analysis waits for the other collectors once one has
// returned samples. Without a limit, a machine that is down would use up the time of every analysis.
const stragglerWait = 2 * time.Second

// sampleAll returns the samples of all collectors, because each router may export to a different
// one. A collector that fails is not asked again in this analysis.
func (in *inboundStore) sampleAll(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	if len(in.collectors) == 0 {
		return in.store.Sample(ctx, q)
	}
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	limitWait := sync.OnceFunc(func() {
		wait := stragglerWait
		if deadline, ok := ctx.Deadline(); ok && in.queried {
			// These collectors are up. The one that receives the flood may need much longer for a baseline
			// than an idle one, so it gets most of the remaining time.
			wait = time.Until(deadline) * 3 / 4
		}
		time.AfterFunc(wait, cancel)
	})
	results := make([]*flow.Samples, len(in.collectors))
	failures := make([]error, len(in.collectors))
	var queries sync.WaitGroup
	for i, collector := range in.collectors {
		queries.Go(func() {
			results[i], failures[i] = collector.Sample(limited, q)
			if failures[i] == nil {
				limitWait()
			}
		})
	}
	queries.Wait()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	var answered []flow.Sampler
	var parts []*flow.Samples
	var failure error
	for i, err := range failures {
		if err != nil && !errors.Is(err, flow.ErrNoFlows) {
			failure = err
			in.incomplete = true
			continue
		}
		answered = append(answered, in.collectors[i])
		if err == nil {
			parts = append(parts, results[i])
		}
	}
	in.collectors = answered
	if len(parts) == 0 {
		return nil, cmp.Or(failure, flow.ErrNoFlows)
	}
	return mergeSamples(parts), nil
}

// mergeSamples combines the samples of several collectors. A router may export to several of them, so
// its records come only from the first that knows it, preferring those that reach back furthest. The
// result covers the period that all contributing collectors have.
func mergeSamples(parts []*flow.Samples) *flow.Samples {
	slices.SortStableFunc(parts, func(a, b *flow.Samples) int { return a.From.Compare(b.From) })
	out := *parts[0]
	out.Records = nil
	out.Interfaces = nil
	known := map[netip.Addr]bool{}
	for _, part := range parts {
		added := slices.DeleteFunc(part.Records, func(r flow.Record) bool { return known[r.Exporter] })
		out.Records = append(out.Records, added...)
		out.Interfaces = append(out.Interfaces, slices.DeleteFunc(part.Interfaces, func(i flow.Interface) bool { return known[i.Exporter] })...)
		if len(added) > 0 && part.From.After(out.From) {
			out.From = part.From
			out.Records = slices.DeleteFunc(out.Records, func(r flow.Record) bool { return r.Time.Before(part.From) })
		}
		for i := range added {
			known[added[i].Exporter] = true
		}
		// The collector has counted the traffic of these routers at another router.
		for _, name := range part.Duplicates {
			if exporter, err := netip.ParseAddr(name); err == nil {
				known[exporter] = true
			}
		}
	}
	return &out
}

// withoutRoutersInSeries removes the records of routers whose traffic another router has sampled too.
// A collector can do that only among the routers that export to it.
func withoutRoutersInSeries(records []flow.Record) []flow.Record {
	type tuple struct {
		source, destination netip.AddrPort
		protocol            uint8
	}
	pointOf := func(r *flow.Record) flow.ObservationPoint {
		return flow.ObservationPoint{Exporter: r.Exporter.String(), Input: strconv.FormatUint(uint64(r.Input), 10)}
	}
	series := flow.NewSeriesDetector()
	packets := map[tuple]map[flow.ObservationPoint]uint64{}
	for i := range records {
		r := &records[i]
		key := tuple{netip.AddrPortFrom(r.Source, r.SourcePort), netip.AddrPortFrom(r.Destination, r.DestinationPort), r.Protocol}
		if packets[key] == nil {
			packets[key] = map[flow.ObservationPoint]uint64{}
		}
		at := pointOf(r)
		packets[key][at] += r.Packets
		series.Bytes[at] += uint64(r.Volume())
	}
	for _, byPoint := range packets {
		for at, n := range byPoint {
			for other := range byPoint {
				if n > 1 {
					series.Add(at, other, 1)
				}
			}
		}
	}
	duplicates := series.Duplicates()
	return slices.DeleteFunc(records, func(r flow.Record) bool { return duplicates[pointOf(&r)] })
}
