package inventory_test

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
)

// TestRouterReceivesRoutesOfItsKindGroupAndFamily checks that a router receives the routes of its
// kind and families that are for its group or for all groups. An upstream router receives only
// routes that name it.
func TestRouterReceivesRoutesOfItsKindGroupAndFamily(t *testing.T) {
	discard := netip.MustParseAddr("192.0.2.1")
	rules := inventory.Router{Name: "edge1", Group: "edge"}
	holes := inventory.Router{Name: "edge1-holes", Group: "edge", Carries: wanted.RTBH, DiscardIPv4: discard}
	upstream := inventory.Router{Name: "edge1-up", Group: "edge1-up", Carries: wanted.Upstream, DiscardIPv4: discard}
	// The fields kind, groups and family describe the route, and nil groups means all. Neither
	// blackhole router has a next hop for IPv6.
	for _, row := range []struct {
		name   string
		router inventory.Router
		kind   wanted.Kind
		groups []string
		family flowspec.Family
		want   bool
	}{
		{"rules for all", rules, wanted.FlowSpec, nil, flowspec.IPv6, true},
		{"rules for its group", rules, wanted.FlowSpec, []string{"edge"}, flowspec.IPv4, true},
		{"rules for its name", rules, wanted.FlowSpec, []string{"edge1"}, flowspec.IPv4, false},
		{"another kind", rules, wanted.RTBH, nil, flowspec.IPv4, false},
		{"blackholes for all", holes, wanted.RTBH, nil, flowspec.IPv4, true},
		{"blackholes without a next hop", holes, wanted.RTBH, nil, flowspec.IPv6, false},
		{"upstream for its name", upstream, wanted.Upstream, []string{"edge0-up", "edge1-up"}, flowspec.IPv4, true},
		{"upstream without a next hop", upstream, wanted.Upstream, []string{"edge1-up"}, flowspec.IPv6, false},
		{"upstream for its group", upstream, wanted.Upstream, []string{"edge"}, flowspec.IPv4, false},
		{"upstream without groups", upstream, wanted.Upstream, nil, flowspec.IPv4, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			if got := row.router.Hears(row.kind, row.groups, row.family); got != row.want {
				t.Errorf("Hears() = %t, want %t", got, row.want)
			}
		})
	}
}
