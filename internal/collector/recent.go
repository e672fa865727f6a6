package collector

import (
	"context"
	"iter"
	"net/netip"
	"slices"
	"time"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/flow"
)

// sumRecent answers a query from the records in a view of the ring.
func (c *Collector) sumRecent(q *flow.SumQuery, v ringView, s *servicePortSet, now time.Time) (*flow.SumResult, error) {
	if v.isEmpty() {
		return nil, flow.ErrNoFlows
	}
	g, f := grouping{by: q.By, step: q.Step, services: s}, newFilter(q.Where)
	rows := newRowSums(g)
	duplicates := map[uint16]bool{}
	for r := range v.candidateRecords(f.destinations) {
		switch {
		case !f.matches(&r.flowKey, &trafficSum{packets: r.packets, bytes: r.bytes, samples: r.packets}):
		case !g.includes(&r.flowKey):
			duplicates[r.exporter] = true
		case len(rows.sums) > c.limits.maxRows:
			return nil, flow.ErrTooLarge
		default:
			rows.addFlow(&r.flowKey, r.at, r.estimatedTraffic())
		}
	}
	t := rowTotals{}
	for k, s := range rows.sums {
		t.add(g.toRow(&k, c.resolveNames), *s)
	}
	a, err := topRows(q, t)
	if err != nil {
		return nil, err
	}
	a.Unknown, a.Duplicates = f.unknown, c.exporterNames(duplicates)
	if q.To.After(now) {
		a.Until = now
	}
	return a, nil
}

func (c *Collector) exporterNames(indexes map[uint16]bool) (out []string) {
	addresses := *c.addresses.Load()
	for idx := range indexes {
		out = append(out, addresses[idx].String())
	}
	slices.Sort(out)
	return out
}

// clippedRingView returns a view of the ring for a period, clipped to the time between the oldest
// flow and the present. It also returns the time of the oldest flow.
func (c *Collector) clippedRingView(from, to time.Time) (v ringView, since time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advanceStoreClock(c.now())
	since = c.ring.firstFlowTime()
	if to.After(c.ring.now) {
		to = c.ring.now
	}
	return c.ring.viewBetween(latestTime(from, since), to), since
}

// recordsTo yields the records in the view whose destination is in one of the targets.
func (v ringView) recordsTo(targets []netip.Prefix) iter.Seq[*record] {
	set := &bart.Lite{}
	for _, p := range targets {
		set.Insert(p)
	}
	return func(yield func(*record) bool) {
		for r := range v.candidateRecords(targets) {
			if set.Lookup(keyAddress(r.destination)) && !yield(r) {
				return
			}
		}
	}
}

// Sample implements flow.Sampler.
func (c *Collector) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	select {
	case c.querySlots <- struct{}{}:
		defer func() { <-c.querySlots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	v, _ := c.clippedRingView(q.From, q.To)
	if v.isEmpty() {
		return nil, flow.ErrNoFlows
	}
	exporters := *c.addresses.Load()
	longFlows := flow.NewChooser[*record](q.Limit)
	others := flow.NewChooser[*record](q.Limit)
	duplicates := map[uint16]bool{}
	volumes := map[uint16]float64{}
	for r := range v.recordsTo(q.Targets) {
		if r.duplicate != unique {
			duplicates[r.exporter] = true
			continue
		}
		volumes[r.exporter] += r.volume()
		if q.WithLongFlows && r.packets > 1 {
			longFlows.Add(r)
		} else {
			others.Add(r)
		}
	}
	// Each kind gets half of the limit, and what the other kind leaves unused.
	half := (q.Limit + 1) / 2
	records := appendChosen(nil, longFlows, max(half, q.Limit-others.Len()), exporters)
	records = appendChosen(records, others, max(1, q.Limit-len(records)), exporters)
	interfaces := flow.InterfacesOf(records)
	for i, in := range interfaces {
		interfaces[i].Name = c.laneOf(in.Exporter).decoder.Interface(in.Exporter, in.Index)
	}
	return &flow.Samples{
		Records: records, Interfaces: interfaces, From: time.UnixMilli(v.from), To: time.UnixMilli(v.to),
		Duplicates: c.exporterNames(duplicates), Silent: c.exporterNames(c.silentExportersFor(q.Targets, time.UnixMilli(v.from), time.UnixMilli(v.to))),
		Lost: c.lostShare(volumes, time.UnixMilli(v.from), time.UnixMilli(v.to)), Marked: true,
	}, nil
}

// appendChosen appends at most limit of the chosen records to out. Their weights make up for the
// records that were not chosen.
func appendChosen(out []flow.Record, chosen *flow.Chooser[*record], limit int, exporters []netip.Addr) []flow.Record {
	sample, weight := chosen.TakeAtMost(limit)
	out = slices.Grow(out, len(sample))
	for _, r := range sample {
		out = append(out, flow.Record{
			Time: time.UnixMilli(r.at).UTC(), Duration: time.Duration(r.duration) * time.Second / 10,
			Source: sourceAddress(r.source, r.destination), Destination: keyAddress(r.destination), Protocol: r.protocol, TCPFlags: r.flags,
			SourcePort: r.sourcePort, DestinationPort: r.destinationPort, Fragment: r.fragment, FragmentKnown: r.fragmentKnown,
			Packets: r.packets, Bytes: r.bytes, Rate: uint64(r.rate), Weight: float64(r.weight) * weight, Status: r.status,
			Unknown: r.unknown, LengthSlack: r.lengthSlack, Exporter: exporters[r.exporter], Input: r.input, SourceAS: r.sourceAS,
		})
	}
	return out
}

// silentExportersFor returns the indexes of the exporters whose export had a gap in the given
// period, and that reported traffic to the targets in the minute before that gap.
func (c *Collector) silentExportersFor(targets []netip.Prefix, from, to time.Time) map[uint16]bool {
	// After this much silence, the traffic is assumed to enter at another router.
	const rerouted = 10 * time.Minute
	lastHeard := map[uint16]time.Time{}
	c.in.mu.Lock()
	for place := range c.in.exporters {
		if last, found := c.in.exporters[place].GapDuring(from, to, flow.MaxLost); found && to.Sub(last) < rerouted {
			lastHeard[uint16(place)] = last
		}
	}
	c.in.mu.Unlock()
	silent := map[uint16]bool{}
	for place, last := range lastHeard {
		c.mu.Lock()
		v := c.ring.viewBetween(last.Add(-time.Minute), last.Add(time.Second))
		c.mu.Unlock()
		for r := range v.recordsTo(targets) {
			if r.exporter == place && r.duplicate == unique {
				silent[place] = true
				break
			}
		}
	}
	return silent
}

// Coverage implements flow.Live.
func (c *Collector) Coverage(ctx context.Context, targets []netip.Prefix) (flow.Coverage, error) {
	now := c.now()
	q := flow.SampleQuery{From: now.Add(-15 * time.Minute), To: now, Targets: targets, Limit: 10_000}
	_, since := c.clippedRingView(now, now)
	s, err := c.Sample(ctx, q)
	if err != nil {
		return flow.Coverage{}, err
	}
	return flow.Coverage{Since: since, Interval: s.TypicalRecordDuration(), Onset: s.Onset()}, nil
}
