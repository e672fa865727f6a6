//go:build slow

package integration_test

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/integration/routers"
)

// frrTagged makes the edge router originate a route with the tag for transit-a, which does not come
// from a node.
const frrTagged = `
route-map tagged permit 10
 set community 65010:9001
exit
router bgp 65010
 no bgp network import-check
 address-family ipv4 unicast
  network 203.0.113.50/32 route-map tagged
 exit-address-family
exit
`

const birdTagged = `
protocol static tagged { ipv4 { import filter { bgp_community.add((65010, 9001)); accept; }; }; route 203.0.113.50/32 via "lo"; }
`

// TestUpstreamIgnoresTagOnForeignRoute checks that the printed export policies for FRR, BIRD and
// gobgpd pass on a tagged route as a blackhole request only if a node announced it. The same tag on
// a locally originated route must not reach a provider.
func TestUpstreamIgnoresTagOnForeignRoute(t *testing.T) {
	routers.Require(t)
	edge := netip.MustParseAddr("127.0.0.11")
	providers := func(ctx context.Context, t *testing.T, l *routers.Lab) neighbourTables {
		if _, err := l.StartBIRDWith(ctx, birdNeighbours, 64510, netip.MustParseAddr("127.0.0.21")); err != nil {
			t.Fatal(err)
		}
		return birdTables(l)
	}
	for _, tt := range []struct {
		format setup.Format
		start  func(ctx context.Context, t *testing.T, l *routers.Lab) neighbourTables
	}{
		{setup.FRR, func(ctx context.Context, t *testing.T, l *routers.Lab) neighbourTables {
			text, _ := setup.Print(setup.FRR, upstreamEdge(t))
			text = frrOperator + frrTagged + fillExportMaps(removeShutdown(t, text, " neighbor tidegate-edge shutdown\n"))
			if _, err := l.StartFRRWith(ctx, text, 65010, edge, netip.MustParseAddr("127.0.0.12"), netip.MustParseAddr("127.0.0.13")); err != nil {
				t.Fatal(err)
			}
			return providers(ctx, t, l)
		}},
		{setup.BIRD, func(ctx context.Context, t *testing.T, l *routers.Lab) neighbourTables {
			if _, err := l.StartFRRWith(ctx, frrNeighbours, 64510, netip.MustParseAddr("127.0.0.21"), netip.MustParseAddr("127.0.0.22"), netip.MustParseAddr("127.0.0.23")); err != nil {
				t.Fatal(err)
			}
			text, _ := setup.Print(setup.BIRD, upstreamEdge(t))
			text = removeShutdown(t, text, "disabled yes;") + birdTagged +
				fmt.Sprintf(birdOperator, "", "tidegate_edge_to_transit_a();", "tidegate_edge_to_transit_b();", "tidegate_edge_reject();")
			if _, err := l.StartBIRDWith(ctx, text, 65010, edge); err != nil {
				t.Fatal(err)
			}
			return frrTables(l)
		}},
		{setup.GoBGP, func(ctx context.Context, t *testing.T, l *routers.Lab) neighbourTables {
			c := upstreamEdge(t)
			for i := range c.Upstreams {
				c.Upstreams[i].Neighbours = []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, byte(21 + i)})}
			}
			text, _ := setup.Print(setup.GoBGP, c)
			text = strings.Replace(text, `["127.0.0.11"]`, `["127.0.0.11", "127.0.0.12", "127.0.0.13"]`, 1)
			for i := 1; i <= 3; i++ {
				text += fmt.Sprintf(gobgpOperator, i, i)
			}
			if _, err := l.StartGoBGPWith(ctx, text, 65010, edge); err != nil {
				t.Fatal(err)
			}
			r, err := l.Run(ctx, nil, "gobgp", "-u", edge.String(), "global", "rib", "add", "203.0.113.50/32", "nexthop", "192.0.2.50", "community", "65010:9001")
			if err != nil || r.Code != 0 {
				t.Fatalf("gobgpd rejected the route: %+v, %v", r, err)
			}
			return providers(ctx, t, l)
		}},
	} {
		t.Run(string(tt.format), func(t *testing.T) {
			l := newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) })
			ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
			defer cancel()
			// The edge router itself originates 203.0.113.50/32 with 65010:9001, the tag for
			// transit-a. The node announces 203.0.113.20/32 with the same tag.
			heard := tt.start(ctx, t, l)
			startAnnouncer(ctx, t, l, edge.String()).route("add", "203.0.113.20/32", "65010:9001,no-export")
			heard.waitRoutes(t, "transit-a has only the node's route", map[string][]string{
				"transit-a": {"203.0.113.20/32 discards 65535:666 rt:64510:666 64510:1:666 med 0"},
			})
		})
	}
}
