// Package outbound searches the flow stores for traffic from unassigned addresses. Rules toward such
// addresses are permitted only while the stores receive outbound flows and show no such traffic.
//
// Package node runs a Checker on every node, so that previews work everywhere and a new leader knows
// the earlier senders. Package decide evaluates the result.
package outbound

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// interval is the time between two checks. A rule may stay in force for this long after one of
	// its destinations is seen sending.
	interval = 5 * time.Second
	// queryTimeout limits the queries to one store in one check.
	queryTimeout = 10 * time.Second
	// window is the period that each check covers. It is the usual active timeout of IPFIX, so every
	// exporter has reported within it.
	window = time.Minute
	// lookback is how far the search for senders reaches back for addresses that were not checked
	// before. A collector keeps about this many minutes of flows.
	lookback = 15 * time.Minute
	// maxLag is how far a store's data may end before the present.
	maxLag = 30 * time.Second
	// senderMemory is how long a sender counts as in use. An idle link is rarely sampled.
	senderMemory = 24 * time.Hour
	// maxSenders bounds the memory that forged source addresses can take.
	maxSenders = 1 << 16
	// minSamples is the number of packets in a window that shows that a router samples a direction. A
	// few outbound packets may be strays on a router that samples only inbound traffic.
	minSamples = 20
	// maxOutboundRows limits the pairs of router and destination network that are examined for
	// outbound packets.
	maxOutboundRows = 20_000
)

// Cluster provides the replicated state to a Checker and receives its results. It is implemented by
// *controller.Controller.
type Cluster interface {
	State() *policy.State
	ReportOutbound(record.OutboundCheck)
}

// Checker checks the flow stores for traffic from unassigned addresses. Create it with NewChecker.
type Checker struct {
	cluster Cluster
	stores  []flow.Store
	// searched holds, for each store, the addresses for which the search has reached back.
	searched [][]netip.Prefix
	senders  map[netip.Addr]time.Time // when each sender was last seen
	gapSince map[flowspec.Family]time.Time
}

// directions holds the routers that export inbound and outbound flows of one address family.
type directions struct{ inbound, outbound map[string]bool }

// inboundOnlyRouters returns the sorted names of the routers that export no outbound flows. Traffic from an
// unassigned address could leave through them unnoticed.
func (d directions) inboundOnlyRouters() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(d.inbound)), func(router string) bool { return d.outbound[router] })
}

// NewChecker returns a Checker that queries each of the stores, because any one of them may be the
// only one that receives the outbound flows.
func NewChecker(cluster Cluster, stores []flow.Store) *Checker {
	return &Checker{
		cluster: cluster, stores: stores, searched: make([][]netip.Prefix, len(stores)),
		senders: map[netip.Addr]time.Time{}, gapSince: map[flowspec.Family]time.Time{},
	}
}

// Run reports a check every few seconds while a Network document sets mitigate_unassigned, until ctx
// is done.
func (c *Checker) Run(ctx context.Context) error {
	t := time.NewTicker(interval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
			if check := c.check(ctx, c.cluster.State(), time.Now()); len(check.Checked) > 0 {
				c.cluster.ReportOutbound(check)
			}
		}
	}
}

// check queries all stores. It does nothing if no unassigned address may get rules.
func (c *Checker) check(ctx context.Context, s *policy.State, now time.Time) record.OutboundCheck {
	check := record.OutboundCheck{Checked: s.MitigableUnassigned(), Gaps: map[flowspec.Family]record.OutboundGap{}}
	if len(check.Checked) == 0 {
		return check
	}
	maps.DeleteFunc(c.senders, func(address netip.Addr, seen time.Time) bool {
		return !isUnassigned(s, address) || now.Sub(seen) > senderMemory
	})
	exported := map[flowspec.Family]directions{
		flowspec.IPv4: {map[string]bool{}, map[string]bool{}},
		flowspec.IPv6: {map[string]bool{}, map[string]bool{}},
	}
	var failure error
	for i := range c.stores {
		if err := c.queryStore(ctx, s, i, check.Checked, exported, now); err != nil {
			failure = err
		}
	}
	for _, family := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		var problem string
		switch {
		case len(c.stores) == 0:
			problem = "this node has no flow store; set flows in its config file"
		case failure != nil:
			problem = fmt.Sprintf("a flow store has no usable data (%v); check it with tidegate detector status", failure)
		case len(c.senders) >= maxSenders:
			problem = "too many unassigned addresses send traffic; check whether their sources are forged"
		case len(exported[family].outbound) == 0:
			problem = fmt.Sprintf("no outbound %s flows are exported; sample both directions on the border routers", family)
		case len(exported[family].inboundOnlyRouters()) > 0:
			problem = fmt.Sprintf("no outbound %s flows are exported by %s; sample both directions there",
				family, strings.Join(exported[family].inboundOnlyRouters(), ", "))
		default:
			delete(c.gapSince, family)
			continue
		}
		if c.gapSince[family].IsZero() {
			c.gapSince[family] = now
		}
		check.Gaps[family] = record.OutboundGap{Problem: problem, For: now.Sub(c.gapSince[family])}
	}
	for _, address := range slices.SortedFunc(maps.Keys(c.senders), netip.Addr.Compare) {
		check.Senders = append(check.Senders, record.UnassignedSender{Address: address, Network: flow.Network(address)})
	}
	check.Senders = slices.CompactFunc(check.Senders, func(a, b record.UnassignedSender) bool { return a.Network == b.Network })
	return check
}

// queryStore records the senders among the given addresses that the store with index i shows. It
// adds the routers from which that store receives flows to the map exported.
func (c *Checker) queryStore(ctx context.Context, s *policy.State, i int, unassigned []netip.Prefix, exported map[flowspec.Family]directions, now time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	store := c.stores[i]
	reachedBack := space.Covered(unassigned, c.searched[i])
	c.searched[i] = nil // After a failure, the search must reach back over the missed time.
	// A busy collector does not keep the whole lookback, and refuses a query for more than it has.
	periods := []time.Duration{lookback, lookback / 3, window}
	if reachedBack {
		periods = []time.Duration{window}
	}
	var sent *flow.SumResult
	var err error
	for _, period := range periods {
		sent, err = store.Sum(ctx, flow.SumQuery{From: now.Add(-period), To: now, Where: prefixMatches(unassigned, flowspec.Source), By: []flow.Column{flow.Source, flow.Destination}})
		if !errors.Is(err, flow.ErrNoFlows) {
			break
		}
	}
	if err != nil {
		return err
	}
	c.recordSenders(s, sent.Rows, now)
	if len(sent.Unknown)+len(sent.Uncounted) > 0 {
		return errors.New("it does not record the source addresses of all flows")
	}
	if err := markOutboundRouters(ctx, store, s, exported, now); err != nil {
		return err
	}
	if err := markInboundRouters(ctx, store, s, exported, now); err != nil {
		return err
	}
	c.searched[i] = unassigned
	return nil
}

// markOutboundRouters marks the routers that sample traffic from the aggregates to other networks.
func markOutboundRouters(ctx context.Context, store flow.Store, s *policy.State, exported map[flowspec.Family]directions, now time.Time) error {
	aggregates := s.Aggregates()
	out, err := store.Sum(ctx, flow.SumQuery{
		From: now.Add(-window), To: now, Where: prefixMatches(aggregates, flowspec.Source),
		By: []flow.Column{flow.Exporter, flow.DestinationNet}, Most: maxOutboundRows,
	})
	switch {
	case err != nil:
		return err
	case len(out.Unknown) > 0:
		return errors.New("it does not record the routers and the addresses of all flows")
	case !out.Until.IsZero() && now.Sub(out.Until) > maxLag:
		return fmt.Errorf("its latest flows are %s old", now.Sub(out.Until).Round(time.Second))
	case out.Missing > 0:
		return errors.New("it has less than a minute of flows")
	}
	samples := map[flowspec.Family]map[string]uint64{flowspec.IPv4: {}, flowspec.IPv6: {}}
	for _, row := range out.Rows {
		destination := netip.PrefixFrom(row.Destination, row.Destination.BitLen())
		_, inAggregate := space.Holding(aggregates, destination)
		// Traffic within the network is also sampled by routers that export only inbound flows.
		if l := s.Lookup(row.Destination); inAggregate || l.Customer != nil || l.Protected {
			continue
		}
		family := space.FamilyOf(destination)
		samples[family][row.Exporter] += row.Samples
		if samples[family][row.Exporter] >= minSamples {
			exported[family].outbound[row.Exporter] = true
		}
	}
	return nil
}

// markInboundRouters marks the routers that sample traffic toward the aggregates.
func markInboundRouters(ctx context.Context, store flow.Store, s *policy.State, exported map[flowspec.Family]directions, now time.Time) error {
	for family, routers := range exported {
		where := slices.DeleteFunc(prefixMatches(s.Aggregates(), flowspec.Destination), func(m flowspec.Match) bool { return m.Family != family })
		if len(where) == 0 {
			continue
		}
		in, err := store.Sum(ctx, flow.SumQuery{From: now.Add(-window), To: now, Where: where, By: []flow.Column{flow.Exporter}})
		if err != nil {
			return err
		}
		for _, row := range in.Rows {
			if row.Samples >= minSamples {
				routers.inbound[row.Exporter] = true
			}
		}
	}
	return nil
}

// recordSenders remembers the sources of the rows, up to maxSenders. It ignores a single packet toward
// another unassigned network, because a flood with random sources produces those. The two ends of a
// link share a network, and other real senders recur.
func (c *Checker) recordSenders(s *policy.State, rows []flow.Row, now time.Time) {
	for _, row := range rows {
		forged := row.Samples <= 1 && isUnassigned(s, row.Destination) && !flow.Network(row.Source).Contains(row.Destination)
		_, known := c.senders[row.Source]
		if row.Source.IsValid() && !forged && (known || len(c.senders) < maxSenders) {
			c.senders[row.Source] = now
		}
	}
}

func isUnassigned(s *policy.State, a netip.Addr) bool {
	_, _, inAggregate := s.NetworkOf(a)
	l := s.Lookup(a)
	return inAggregate && l.Customer == nil && !l.Protected
}

// prefixMatches returns the matches for all traffic from or to the prefixes, depending on the component.
func prefixMatches(prefixes []netip.Prefix, component func(netip.Prefix) flowspec.Component) []flowspec.Match {
	var matches []flowspec.Match
	for _, p := range prefixes {
		matches = append(matches, flowspec.Match{Family: space.FamilyOf(p), Components: []flowspec.Component{component(p)}})
	}
	return matches
}
