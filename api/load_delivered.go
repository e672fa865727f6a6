package api

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// estimateDeliveredLoad estimates how many bits per second of the offered load pass the customer's
// active rules. The second result is false if rules drop traffic but the remaining load has not
// been estimated yet.
func (s *loadService) estimateDeliveredLoad(st *policy.State, customer string, offered float64) (bits float64, known bool) {
	known = true
	for m := range st.ActiveOf(inventory.CustomerID(customer)) {
		e := s.deps.Traffic.Effects().OfMitigation(m.ID)
		if e.LineBits > 0 {
			return min(offered, e.LineBits), true
		}
		known = known && e.DroppedBits == 0
	}
	return offered, known
}

// withDeliveredLoad returns copies of lines with the delivered load filled in, sorted by descending
// utilisation.
func (s *loadService) withDeliveredLoad(st *policy.State, lines []*pb.LineLoad) (out []*pb.LineLoad) {
	circuits := map[string]float64{}
	unknown := map[string]bool{}
	for _, l := range lines {
		if c, ok := st.Customer(inventory.CustomerID(l.GetCustomer())); ok && l.GetCircuit() == "" {
			bits, known := s.estimateDeliveredLoad(st, l.GetCustomer(), l.GetBitsPerSecond())
			circuits[c.Circuit.Name] += bits
			unknown[c.Circuit.Name] = unknown[c.Circuit.Name] || !known
		}
	}
	used := map[*pb.LineLoad]float64{}
	for _, cached := range lines {
		l := proto.CloneOf(cached)
		bits, known := s.estimateDeliveredLoad(st, l.GetCustomer(), l.GetBitsPerSecond())
		if name := l.GetCircuit(); name != "" {
			bits = circuits[name]
			known = !unknown[name]
		}
		if capacity := l.GetCapacityBitsPerSecond(); capacity > 0 {
			used[l] = bits / capacity
			bits = min(bits, capacity)
		}
		if known {
			l.DeliveredBitsPerSecond = &bits
		}
		out = append(out, l)
	}
	slices.SortStableFunc(out, func(a, b *pb.LineLoad) int { return cmp.Compare(used[b], used[a]) })
	return out
}
