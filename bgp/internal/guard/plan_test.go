package guard

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestUpstreamRouterInAnotherGroupIsRefused checks that upstream routes are refused at a router
// whose group is not its own name. It would otherwise receive routes that were checked for another
// router.
func TestUpstreamRouterInAnotherGroupIsRefused(t *testing.T) {
	j := &CheckedRoute{Route: wanted.Route{Kind: wanted.Upstream, Groups: []string{"edge1"}, Rule: flowspec.Rule{Match: flowspec.Match{Family: flowspec.IPv4}}}}
	r := wanted.Router{Name: "edge2", Group: "edge1", Carries: wanted.Upstream, DiscardIPv4: netip.MustParseAddr("192.0.2.66")}
	if no := RefusalForRouter(&r, j); no == nil || no.Code != wanted.RefusedUpstream {
		t.Errorf("refusalForRouter(edge2 in group edge1) = %+v, want RefusedUpstream", no)
	}
}
