package sampler

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/monitor/upstream"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// currentSamples is the number of current samples in an analysis. A flood with 1 % of the
	// packets then has enough for a signature.
	currentSamples = 8000
	// oversampling is the factor by which a query asks for more records than it needs, because the
	// store also returns outbound traffic and that of other circuits.
	oversampling = 4
	// maxBaselineAttempts limits the periods that are tried in the search for a baseline. Each
	// attempt reads half an hour of flows.
	maxBaselineAttempts = 3
)

// inboundStore is a flow.Sampler that returns only the traffic that arrives over one circuit. If
// the store does not know the circuit's interfaces, it returns all inbound traffic.
type inboundStore struct {
	store flow.Sampler
	// collectors holds the collectors behind the field store that have answered so far, if there are
	// several. The field incomplete is true once one has failed.
	collectors []flow.Sampler
	incomplete bool

	state    *policy.State
	upstream *inventory.Upstream
	indexOf  func(inventory.UpstreamRouter) string // see Deps.InterfaceIndex
	// interfaces holds the circuit's interfaces if the field attributed is true. The first query
	// sets both, so that all samples of an analysis are selected in the same way.
	interfaces          []flow.Interface
	attributed, queried bool
}

// sampleLatest returns the latest samples. They cover a longer period if flow records are long.
func (in *inboundStore) sampleLatest(ctx context.Context, network *impact.Victim, now time.Time) (*flow.Samples, error) {
	end, period, err := (&impact.Observer{Store: in.store}).CurrentPeriod(ctx, network, now)
	if err != nil {
		return nil, err
	}
	q := flow.SampleQuery{From: end.Add(-period), To: end, Targets: network.Targets, Limit: currentSamples}
	samples, err := in.Sample(ctx, q)
	switch {
	case errors.Is(err, flow.ErrNoFlows): // An exporter may send its records once a minute.
		q.From = end.Add(-time.Minute)
		samples, err = in.Sample(ctx, q)
	case err == nil && samples.TypicalRecordDuration() > period:
		q.From = end.Add(-min(samples.TypicalRecordDuration(), impact.BaselinePeriod))
		samples, err = in.Sample(ctx, q)
	}
	if err == nil && len(samples.Records) == 0 {
		return nil, flow.ErrNoFlows
	}
	return samples, err
}

// Sample implements flow.Sampler.
func (in *inboundStore) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	kept := flow.NewReservoir(q.Limit)
	q.Limit = min(oversampling*q.Limit, flow.MaxSamples)
	q.WithInterfaces = true
	samples, err := in.sampleAll(ctx, q)
	if err != nil {
		return nil, err
	}
	if !in.queried {
		in.queried = true
		in.interfaces, in.attributed = upstream.SelectInterfaces(in.state, in.upstream, samples.Interfaces, in.indexOf)
	}
	if !in.attributed && len(in.collectors) > 1 {
		samples.Records = withoutRoutersInSeries(samples.Records)
	}
	for i := range samples.Records {
		if r := &samples.Records[i]; in.isInbound(r) {
			kept.Add(*r)
		}
	}
	samples.Records = kept.Records()
	return samples, nil
}

// isInbound reports whether the record belongs to the analysed traffic. Without interfaces, that is
// all traffic except that from the network's own addresses to foreign ones.
func (in *inboundStore) isInbound(r *flow.Record) bool {
	if !r.Destination.IsGlobalUnicast() {
		return false
	}
	if in.attributed {
		return slices.ContainsFunc(in.interfaces, func(i flow.Interface) bool { return i.Exporter == r.Exporter && i.Index == r.Input })
	}
	isOwn := func(a netip.Addr) bool {
		l := in.state.Lookup(a)
		_, _, inAggregate := in.state.NetworkOf(a)
		return inAggregate || l.Customer != nil || l.Protected
	}
	return isOwn(r.Destination) || !isOwn(r.Source)
}

// baseline returns the traffic before the circuit filled, or nil if it is unknown. The attack may
// be much older than this node's leadership, so the search goes back until the circuit had room. If
// it finds no such period, it prefers the baseline that a detector has learned.
func (in *inboundStore) baseline(ctx context.Context, network impact.Victim) (*impact.Baseline, error) {
	var latest *impact.Baseline
	now := network.Reported
	for range maxBaselineAttempts {
		b, err := (&impact.Observer{Store: in}).Baseline(ctx, &network, now)
		if err != nil {
			return nil, err
		}
		if b == nil {
			break
		}
		if !in.isCircuitFullAtEnd(b) {
			return b, nil
		}
		latest = cmp.Or(latest, b)
		network.Reported = b.From
	}
	if learner, ok := in.store.(flow.Learner); ok {
		if learned, err := learner.Learned(ctx, network.Targets); err == nil {
			return &impact.Baseline{Records: learned.Records, Duration: learned.To.Sub(learned.From), Learned: true}, nil
		}
	}
	return latest, nil
}

// isCircuitFullAtEnd reports whether the last minute of the baseline fills the circuits on which it was
// sampled.
func (in *inboundStore) isCircuitFullAtEnd(b *impact.Baseline) bool {
	period := min(b.To.Sub(b.From), time.Minute)
	capacity := in.capacity()
	var total signature.Rate
	for i := range b.Records {
		if r := &b.Records[i]; b.To.Sub(r.Time) <= period {
			total = total.Plus(signature.Rate{Bits: 8 * float64(r.Bytes), Packets: float64(r.Packets)}.Times(float64(r.Rate) * r.Weight))
		}
	}
	return capacity > 0 && total.WireBits()/period.Seconds() >= record.FullShare*capacity
}

// capacity returns the total capacity of the circuits that the samples cover, in bits per second.
func (in *inboundStore) capacity() (total float64) {
	total = 8 * float64(in.upstream.Capacity)
	for u := range in.state.Upstreams() {
		if !in.attributed && u.Name != in.upstream.Name {
			total += 8 * float64(u.Capacity)
		}
	}
	return total
}
