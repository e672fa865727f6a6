package impact

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxLoadRows is the maximum number of rows that CustomerLoads requests from the flow store. The
// omitted destinations are those with the least traffic.
const maxLoadRows = 20_000

// IsNearlyFull reports whether a load, in bits per second on the wire, nearly fills a stated capacity. It
// returns false if the capacity is 0.
func IsNearlyFull(bits, capacity float64) bool {
	return capacity > 0 && bits >= congestion.NearlyFull*capacity
}

// OwnPrefixes returns a customer's official prefixes and links, without the prefixes and links of
// other customers inside them.
func OwnPrefixes(s *policy.State, c *inventory.Customer) []netip.Prefix {
	var own []netip.Prefix
	for _, official := range c.Official {
		own = append(own, space.Subtract([]netip.Prefix{official}, otherCustomersPrefixes(s, official, c.ID))...)
	}
	for _, l := range c.Links {
		own = append(own, l.Prefix)
	}
	return space.Fewest(own)
}

// otherCustomersPrefixes returns the official prefixes and links within p that belong to customers
// other than the given one.
func otherCustomersPrefixes(s *policy.State, p netip.Prefix, except inventory.CustomerID) []netip.Prefix {
	var others []netip.Prefix
	for inner := range s.OfficialInside(p) {
		if _, owner, ok := s.Owner(inner); ok && owner.ID != except {
			// A nested customer may have the same prefix as its parent.
			others = append(others, inner)
		}
	}
	for _, e := range s.ProtectedOverlapping(p) {
		if e.Kind == space.ExemptLink && e.Name != string(except) {
			others = append(others, e.Prefix)
		}
	}
	return space.Fewest(others)
}

// LineOwner returns the customer whose line carries the traffic to an address, or "" if there is
// none.
func LineOwner(s *policy.State, a netip.Addr) inventory.CustomerID {
	l := s.Lookup(a)
	switch {
	case l.Protected && l.Protection.Kind == space.ExemptLink:
		return inventory.CustomerID(l.Protection.Name)
	case l.Customer != nil:
		return l.Customer.ID
	default:
		return ""
	}
}

// Loads holds the mean inbound rate of each customer, and the number of sampled packets on which
// that rate is based. The number is 0 if the store does not report it.
type Loads struct {
	Rates   map[inventory.CustomerID]signature.Rate
	Samples map[inventory.CustomerID]uint64
	// Seconds is the length of the part of the period for which the store has flows.
	Seconds float64
}

// CustomerLoads returns the mean inbound traffic of each customer that had any in the period. It
// queries sums per /24 or /48, so that carpet bombing does not multiply the rows. It queries single
// addresses only in networks that several customers share.
func CustomerLoads(ctx context.Context, store flow.Store, s *policy.State, from, to time.Time) (*Loads, error) {
	loads := &Loads{Rates: map[inventory.CustomerID]signature.Rate{}, Samples: map[inventory.CustomerID]uint64{}}
	targets := allCustomerSpace(s)
	for _, column := range []flow.Column{flow.DestinationNet, flow.Destination} {
		if len(targets) == 0 {
			break
		}
		q := flow.SampleQuery{From: from, To: to, Targets: targets}.AsSumQuery()
		q.By = []flow.Column{column}
		q.Most = maxLoadRows
		answer, err := store.Sum(ctx, q)
		if err != nil {
			return nil, err
		}
		seconds := (cmp.Or(answer.Until, to).Sub(from) - answer.Missing).Seconds()
		if seconds <= 0 {
			return nil, flow.ErrNoFlows
		}
		loads.Seconds = seconds
		targets = nil
		for _, row := range answer.Rows {
			owner := LineOwner(s, row.Destination)
			network := flow.Network(row.Destination)
			if column == flow.DestinationNet && len(otherCustomersPrefixes(s, network, owner)) > 0 {
				targets = append(targets, network)
			} else if owner != "" {
				loads.Samples[owner] += row.Samples
				loads.Rates[owner] = loads.Rates[owner].Plus(signature.Rate{Bits: 8 * float64(row.Bytes) / seconds, Packets: float64(row.Packets) / seconds})
			}
		}
	}
	return loads, nil
}

func allCustomerSpace(s *policy.State) []netip.Prefix {
	var all []netip.Prefix
	for c := range s.Customers() {
		all = append(all, c.Official...)
		for _, l := range c.Links {
			all = append(all, l.Prefix)
		}
	}
	return space.Fewest(all)
}

// FullestLines returns the current load of all lines and shared circuits with traffic, the fullest
// first.
func FullestLines(ctx context.Context, store flow.Store, s *policy.State, now time.Time) (*pb.ListLinesResponse, error) {
	everything := &Victim{Targets: []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)}}
	sampler, ok := store.(flow.Sampler)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	latest, err := sampleLatest(ctx, sampler, everything, now)
	if err != nil {
		return nil, err
	}
	loads, err := CustomerLoads(ctx, store, s, latest.From, latest.To)
	if err != nil {
		return nil, err
	}
	return &pb.ListLinesResponse{Lines: rankLines(s, loads.Rates), Sampled: timestamppb.New(latest.To), Unknown: strings.Join(missingFlowNotes(latest), "; ")}, nil
}

func rankLines(s *policy.State, loads map[inventory.CustomerID]signature.Rate) []*pb.LineLoad {
	busiestFirst := slices.SortedFunc(maps.Keys(loads), func(a, b inventory.CustomerID) int {
		return cmp.Or(cmp.Compare(loads[b].WireBits(), loads[a].WireBits()), cmp.Compare(a, b))
	})
	var lines []*pb.LineLoad
	circuits := map[string]*pb.LineLoad{}
	for _, id := range busiestFirst {
		c, ok := s.Customer(id)
		if !ok {
			continue
		}
		load := loads[id].WireBits()
		lines = append(lines, &pb.LineLoad{Customer: string(id), CustomerName: c.Name, BitsPerSecond: load, CapacityBitsPerSecond: 8 * float64(c.Capacity)})
		name := c.Circuit.Name
		if name == "" {
			continue
		}
		if circuits[name] == nil {
			circuits[name] = &pb.LineLoad{Customer: string(id), CustomerName: c.Name, Circuit: name, CapacityBitsPerSecond: 8 * float64(c.Circuit.Capacity)}
			lines = append(lines, circuits[name])
		}
		circuits[name].BitsPerSecond += load
	}
	utilization := func(l *pb.LineLoad) float64 {
		if l.GetCapacityBitsPerSecond() == 0 {
			return 0
		}
		return l.GetBitsPerSecond() / l.GetCapacityBitsPerSecond()
	}
	slices.SortStableFunc(lines, func(a, b *pb.LineLoad) int { return cmp.Compare(utilization(b), utilization(a)) })
	return lines
}
