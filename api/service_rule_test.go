package api

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// TestRuleProtoShowsActionForRouter checks that a query for one router returns the action that this
// router receives. Router groups may receive different actions for the same match, and an operator
// may paste the result into the router.
func TestRuleProtoShowsActionForRouter(t *testing.T) {
	m, err := flowspec.NewMatch(flowspec.IPv4, flowspec.Destination(netip.MustParsePrefix("203.0.113.7/32")))
	if err != nil {
		t.Fatal(err)
	}
	owner := func(id record.MitigationID, group string, a flowspec.Action, kind attack.ActionKind) *policy.PutMitigation {
		return &policy.PutMitigation{Mitigation: &record.Mitigation{
			ID: id, Customer: "uni-a", Origin: record.FromOperator, Phase: record.Active,
			Action: attack.Action{Kind: kind}, Groups: []string{group}, Expires: time.Unix(1e9, 0), Rules: []flowspec.Rule{{Match: m, Actions: []flowspec.Action{a}}},
		}}
	}
	s, err := policy.NewState().Apply(policy.Entry{Index: 1}, []policy.Change{
		&policy.PutDocument{Document: &inventory.Router{Name: "edge1", Group: "edge"}}, &policy.PutDocument{Document: &inventory.Router{Name: "core1", Group: "core"}},
		owner(1, "edge", flowspec.Discard(), attack.Discard), owner(2, "core", flowspec.RateLimit(1e6), attack.RateLimit),
	})
	if err != nil {
		t.Fatal(err)
	}
	route, ok := s.Route(m.Key())
	if !ok {
		t.Fatal("Route() found nothing, want the route of M1 and M2")
	}
	// Without a router, the stricter action is shown. The limit of 1e6 bytes per second is 8Mbps.
	for router, want := range map[string]string{
		"": "dst 203.0.113.7/32 => discard", "edge1": "dst 203.0.113.7/32 => discard", "core1": "dst 203.0.113.7/32 => rate 8Mbps",
	} {
		if got := ruleProto(s, m.Key(), route, []delivery.NodeStatus{{}}, nil, router); got.GetRule() != want || want != "dst 203.0.113.7/32 => "+got.GetActions()[0] {
			t.Errorf("ruleProto(router %q) = %s with actions %q, want %s", router, got.GetRule(), got.GetActions(), want)
		}
	}
}

// TestRuleProtoShowsUpstreamsForRouter checks that a query for one edge router names only the
// upstreams to which that router passes the route.
func TestRuleProtoShowsUpstreamsForRouter(t *testing.T) {
	p := netip.MustParsePrefix("203.0.113.7/32")
	var changes []policy.Change
	for i, router := range []string{"edge1", "edge2"} {
		name := []string{"transit-a", "transit-b"}[i]
		changes = append(changes,
			&policy.PutDocument{Document: &inventory.Router{Name: router, Group: router, Carries: wanted.Upstream, DiscardIPv4: netip.MustParseAddr("192.0.2.1")}},
			&policy.PutDocument{Document: &inventory.Upstream{Name: name, Tag: "64500:900" + router[4:], Routers: []inventory.UpstreamRouter{{Router: router}}}},
			&policy.PutMitigation{Mitigation: &record.Mitigation{
				ID: record.MitigationID(i + 1), Customer: "uni-a", Origin: record.FromOperator, Phase: record.Active, Action: attack.AskUpstream(name), Edges: []string{router},
				Expires: time.Unix(1e9, 0), Rules: []flowspec.Rule{{Match: flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(p)}}}},
			}})
	}
	s, err := policy.NewState().Apply(policy.Entry{Index: 1}, changes)
	if err != nil {
		t.Fatal(err)
	}
	k := wanted.UpstreamKey(p)
	route, ok := s.Route(k)
	if !ok {
		t.Fatal("Route() found nothing, want the upstream route")
	}
	for router, want := range map[string]string{"": "upstream transit-a, transit-b", "edge1": "upstream transit-a", "edge2": "upstream transit-b"} {
		got := ruleProto(s, k, route, []delivery.NodeStatus{{}}, nil, router)
		if got.GetRule() != "dst 203.0.113.7/32 => "+want || got.GetActions()[0] != want {
			t.Errorf("ruleProto(router %q) = %s with actions %q, want the action %s", router, got.GetRule(), got.GetActions(), want)
		}
	}
}
