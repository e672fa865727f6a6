package api

import (
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestTotalRateAndRuleCostCountRouteReflectorClients checks that total rates and rule costs are
// based on the routers that enforce the rules, which for a route reflector are its clients.
// Reflectors in one group share their clients, so the total is 1 + max(20, 18) + 10 = 31 routers.
func TestTotalRateAndRuleCostCountRouteReflectorClients(t *testing.T) {
	m, err := flowspec.NewMatch(flowspec.IPv4, flowspec.Destination(netip.MustParsePrefix("203.0.113.7/32")))
	if err != nil {
		t.Fatal(err)
	}
	// The function put returns a router. One with clients is a route reflector.
	put := func(name, group string, clients int) *policy.PutDocument {
		r := &inventory.Router{Name: name, Group: group, Profile: "bird", MaxPrefix: 100, Clients: clients}
		if clients > 0 {
			r.ClientProfile = "iosxr-ncs5500"
		}
		return &policy.PutDocument{Document: r}
	}
	s, err := policy.NewState().Apply(policy.Entry{Index: 1}, []policy.Change{
		put("edge1", "edge", 0), put("rr1", "west", 20), put("rr2", "west", 18), put("rr3", "east", 10),
		&policy.PutMitigation{Mitigation: &record.Mitigation{
			ID: 1, Customer: "uni-a", Phase: record.Active, Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}, Expires: time.Unix(1e9, 0),
			Rules: []flowspec.Rule{{Match: m, Actions: []flowspec.Action{flowspec.RateLimit(1e6)}}},
		}},
	})
	if err != nil {
		t.Fatal(err)
	}
	active, _ := s.Mitigation(1)
	got := mitigationProtoWithCost(s, active)
	// The limit of 1e6 bytes per second is 8 Mbit/s on each of the 31 routers.
	if got.GetRouterCount() != 31 || got.GetRateTotal() != "248Mbps" {
		t.Errorf("got %d routers and total rate %s, want 31 and 248Mbps", got.GetRouterCount(), got.GetRateTotal())
	}
	behind := map[string]uint32{}
	for _, p := range got.GetPrices() {
		for _, r := range p.GetRouters() {
			if p.GetProfile() == "iosxr-ncs5500" {
				behind[r.GetRouter()] = r.GetClients()
			} else if r.GetClients() != 0 {
				t.Errorf("cost on %s itself has clients = %d, want 0", r.GetRouter(), r.GetClients())
			}
		}
	}
	if diff := cmp.Diff(map[string]uint32{"rr1": 20, "rr2": 18, "rr3": 10}, behind); diff != "" {
		t.Errorf("client count per route reflector (-want +got):\n%s", diff)
	}
	// A session summary counts the 4 peers, and separately their 20 + 10 clients.
	var sessions []*pb.RuleOnSession
	for _, r := range []string{"edge1", "rr1", "rr2", "rr3"} {
		sessions = append(sessions, &pb.RuleOnSession{Node: "n1", Router: r})
	}
	if all := summariseSessions(s, sessions); len(all) != 1 || all[0].GetRouterCount() != 4 || all[0].GetClientCount() != 30 {
		t.Errorf("summariseSessions() = %v, want one summary with 4 routers and 30 clients", all)
	}
	want := []*pb.Reflector{{Router: "rr1", Clients: 20}, {Router: "rr2", Clients: 18}, {Router: "rr3", Clients: 10}}
	if diff := cmp.Diff(want, routeReflectors(s), protocmp.Transform()); diff != "" {
		t.Errorf("reflectors (-want +got):\n%s", diff)
	}
}
