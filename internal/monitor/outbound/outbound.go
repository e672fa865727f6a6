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
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// interval is the time between two checks, and thus how long a rule may outlast a sampled packet
	// from its destinations.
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
	// minOutboundSamples is the number of packets from customers to other networks that a window must
	// contain. A few may be strays on a router that samples only inbound traffic.
	minOutboundSamples = 20
	// maxOutboundRows limits the destination networks that are examined for those packets.
	maxOutboundRows = 5000
)

// Cluster provides the replicated state to a Checker and receives its results. It is implemented by
// *controller.Controller.
type Cluster interface {
	State() *policy.State
	ReportOutbound(policy.OutboundCheck)
}

// Checker checks the flow stores for traffic from unassigned addresses. Create it with NewChecker.
type Checker struct {
	cluster Cluster
	stores  []flow.Store
	// searched holds, for each store, the addresses for which the search has reached back.
	searched [][]netip.Prefix
	senders  map[netip.Prefix]sighting // keyed by the sender's network
	gapSince map[flowspec.Family]time.Time
}

// sighting is the latest sender in a network.
type sighting struct {
	address netip.Addr
	at      time.Time
}

// NewChecker returns a Checker that queries each of the stores, because any one of them may be the
// only one that receives the outbound flows.
func NewChecker(cluster Cluster, stores []flow.Store) *Checker {
	return &Checker{
		cluster: cluster, stores: stores, searched: make([][]netip.Prefix, len(stores)),
		senders: map[netip.Prefix]sighting{}, gapSince: map[flowspec.Family]time.Time{},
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
func (c *Checker) check(ctx context.Context, s *policy.State, now time.Time) policy.OutboundCheck {
	check := policy.OutboundCheck{Checked: s.MitigableUnassigned(), Gaps: map[flowspec.Family]policy.OutboundGap{}}
	if len(check.Checked) == 0 {
		return check
	}
	maps.DeleteFunc(c.senders, func(_ netip.Prefix, seen sighting) bool {
		forget := !isUnassigned(s, seen.address) || now.Sub(seen.at) > senderMemory
		if forget {
			clear(c.searched) // The forgotten sender may have hidden another one in its network.
		}
		return forget
	})
	exported := map[flowspec.Family]bool{}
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
		case !exported[family]:
			problem = fmt.Sprintf("no outbound %s flows are exported; sample both directions on the border routers", family)
		default:
			delete(c.gapSince, family)
			continue
		}
		if c.gapSince[family].IsZero() {
			c.gapSince[family] = now
		}
		check.Gaps[family] = policy.OutboundGap{Problem: problem, For: now.Sub(c.gapSince[family])}
	}
	for _, network := range slices.SortedFunc(maps.Keys(c.senders), space.Compare) {
		check.Senders = append(check.Senders, policy.UnassignedSender{Address: c.senders[network].address, Network: network})
	}
	return check
}

// queryStore records the senders among the given addresses that the store with index i shows. It
// marks the address families in which that store receives outbound flows in the map exported.
func (c *Checker) queryStore(ctx context.Context, s *policy.State, i int, unassigned []netip.Prefix, exported map[flowspec.Family]bool, now time.Time) error {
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
		sent, err = store.Sum(ctx, flow.SumQuery{From: now.Add(-period), To: now, Where: sentFrom(unassigned), By: []flow.Column{flow.Source, flow.Destination}})
		if !errors.Is(err, flow.ErrNoFlows) {
			break
		}
	}
	if err != nil {
		return err
	}
	if err := c.recordSenders(s, sent.Rows, now); err != nil {
		return err
	}

	aggregates := s.Aggregates()
	out, err := store.Sum(ctx, flow.SumQuery{From: now.Add(-window), To: now, Where: sentFrom(aggregates), By: []flow.Column{flow.DestinationNet}, Most: maxOutboundRows})
	switch {
	case err != nil:
		return err
	case len(sent.Unknown)+len(out.Unknown)+len(sent.Uncounted) > 0:
		return errors.New("it does not record the source addresses of all flows")
	case !out.Until.IsZero() && now.Sub(out.Until) > maxLag:
		return fmt.Errorf("its flows end %s ago", now.Sub(out.Until).Round(time.Second))
	case out.Missing > 0:
		return errors.New("it has less than a minute of flows")
	}
	c.searched[i] = unassigned
	samples := map[flowspec.Family]uint64{}
	for _, row := range out.Rows {
		destination := netip.PrefixFrom(row.Destination, row.Destination.BitLen())
		_, inAggregate := space.Holding(aggregates, destination)
		// Traffic within the network is also sampled by routers that export only inbound flows.
		if l := s.Lookup(row.Destination); !inAggregate && l.Customer == nil && !l.Protected {
			family := space.FamilyOf(destination)
			samples[family] += row.Samples
			exported[family] = exported[family] || samples[family] >= minOutboundSamples
		}
	}
	return nil
}

// recordSenders remembers the sources of the rows. It ignores packets toward unassigned addresses,
// which belong to floods with forged sources.
func (c *Checker) recordSenders(s *policy.State, rows []flow.Row, now time.Time) error {
	for _, row := range rows {
		if !row.Source.IsValid() || isUnassigned(s, row.Destination) {
			continue
		}
		network := flow.Network(row.Source)
		if _, known := c.senders[network]; !known && len(c.senders) >= maxSenders {
			return errors.New("it shows traffic from too many unassigned addresses")
		}
		c.senders[network] = sighting{row.Source, now}
	}
	return nil
}

func isUnassigned(s *policy.State, a netip.Addr) bool {
	_, _, inAggregate := s.NetworkOf(a)
	l := s.Lookup(a)
	return inAggregate && l.Customer == nil && !l.Protected
}

// sentFrom returns the matches for all traffic from the prefixes.
func sentFrom(prefixes []netip.Prefix) []flowspec.Match {
	var matches []flowspec.Match
	for _, p := range prefixes {
		matches = append(matches, flowspec.Match{Family: space.FamilyOf(p), Components: []flowspec.Component{flowspec.Source(p)}})
	}
	return matches
}
