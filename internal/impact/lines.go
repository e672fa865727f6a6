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

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxLoadRows bounds an answer of the flow store. The destinations beyond it carry the least traffic.
const maxLoadRows = 20_000

// Full reports whether a load on the wire fills a stated capacity.
func Full(bits, capacity float64) bool { return capacity > 0 && bits >= congestion.NearlyFull*capacity }

// OwnSpace returns a customer's official prefixes and links, without the prefixes and links of other customers inside them.
func OwnSpace(s *policy.State, c *inventory.Customer) []netip.Prefix {
	var own []netip.Prefix
	for _, official := range c.Official {
		own = append(own, space.Subtract([]netip.Prefix{official}, othersInside(s, official, c.ID))...)
	}
	for _, l := range c.Links {
		own = append(own, l.Prefix)
	}
	return space.Fewest(own)
}

// othersInside returns the official prefixes and links within p that belong to other customers than one.
func othersInside(s *policy.State, p netip.Prefix, except inventory.CustomerID) []netip.Prefix {
	var others []netip.Prefix
	for inner := range s.OfficialInside(p) {
		if _, owner, ok := s.Owner(inner); ok && owner.ID != except { // a nested customer may have the same prefix as its parent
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

// LineOwner returns the customer whose line carries the traffic to an address, or "".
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

// Loads is the mean inbound traffic of customers, and from how many sampled packets it is estimated; 0 if the store does not say.
type Loads struct {
	Rates   map[inventory.CustomerID]signature.Rate
	Samples map[inventory.CustomerID]uint64
	Seconds float64 // of the period that the store has flows of
}

// CustomerLoads returns the mean inbound traffic of every customer that had any in a period. It asks for sums by /24 and /48, so that
// carpet bombing does not multiply the rows, and by address only in the networks that customers share.
func CustomerLoads(ctx context.Context, store flow.Store, s *policy.State, from, to time.Time) (*Loads, error) {
	loads := &Loads{Rates: map[inventory.CustomerID]signature.Rate{}, Samples: map[inventory.CustomerID]uint64{}}
	targets := allCustomerSpace(s)
	for _, column := range []flow.Column{flow.DestinationNet, flow.Destination} {
		if len(targets) == 0 {
			break
		}
		q := flow.SampleQuery{From: from, To: to, Targets: targets}.AsQuestion()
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
			if column == flow.DestinationNet && len(othersInside(s, network, owner)) > 0 {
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

// FullestLines returns the current load of all lines and shared circuits with traffic, the fullest first.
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
	return &pb.ListLinesResponse{Lines: rankLines(s, loads.Rates), Sampled: timestamppb.New(latest.To), Unknown: strings.Join(missingFlows(latest), "; ")}, nil
}

func rankLines(s *policy.State, loads map[inventory.CustomerID]signature.Rate) []*pb.LineLoad {
	busiestFirst := slices.SortedFunc(maps.Keys(loads), func(a, b inventory.CustomerID) int {
		return cmp.Or(cmp.Compare(loads[b].Wire(), loads[a].Wire()), cmp.Compare(a, b))
	})
	var lines []*pb.LineLoad
	circuits := map[string]*pb.LineLoad{}
	for _, id := range busiestFirst {
		c, ok := s.Customer(id)
		if !ok {
			continue
		}
		load := loads[id].Wire()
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
