package api

import (
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// mitigationProtoWithCost converts m like convert.MitigationProto. For an active or pending
// FlowSpec mitigation, it adds the cost of the rules for each router profile, and the table usage
// of each receiving router.
func mitigationProtoWithCost(s *policy.State, m *policy.Mitigation) *pb.Mitigation {
	out := convert.MitigationProto(s, m)
	if m.Phase != policy.Active && m.Phase != policy.Pending || m.Action.RouteKind() != wanted.FlowSpec {
		return out
	}
	byProfile := map[string]*pb.Price{}
	add := func(r *inventory.Router, name string, clients int) {
		price := byProfile[r.Profile]
		if price == nil {
			price = ruleCostProto(s, m, r)
			byProfile[r.Profile] = price
			out.Prices = append(out.Prices, price)
		}
		room := s.Room(r)
		price.Routers = append(price.Routers, &pb.RouterRoom{
			Router: name, Rules: uint32(room.Routes), RulesStop: uint32(room.RoutesStop),
			Entries: uint32(room.Entries), EntriesStop: uint32(room.EntriesStop), Clients: uint32(clients),
		})
	}
	for _, r := range convert.ReceivingRouters(s, wanted.FlowSpec, m.Groups, m.Family()) {
		add(r, r.Name, 0)
		if behind := r.Weakest(); behind != nil {
			add(behind, r.Name, r.Clients)
		}
	}
	return out
}

// ruleCostProto returns the number of table entries that the rules of m use on a router with the
// profile of r.
func ruleCostProto(s *policy.State, m *policy.Mitigation, r *inventory.Router) *pb.Price {
	out := &pb.Price{Profile: r.Profile}
	p := s.Profile(r)
	if p == nil {
		return out
	}
	for _, rule := range m.Rules {
		price := p.Price(rule)
		out.Unit = price.Unit
		out.RuleEntries = append(out.RuleEntries, uint32(price.Entries))
		out.Entries += uint32(price.Entries)
	}
	return out
}
