package bgp_test

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestRouteCountersMatchFullRecount checks that the route counts of the metrics and of the status
// equal a count of all routes, for a healthy, a full and an unreachable router.
func TestRouteCountersMatchFullRecount(t *testing.T) {
	whole, small := startRouter(t), startRouter(t)
	b := startParallelSpeaker(t)
	w := baseSet(1, routerConfig("whole", whole), routerConfig("small", small, func(r *wanted.Router) { r.MaxRoutes = 5 }),
		routerConfig("gone", whole, func(r *wanted.Router) { r.Address, r.Port = netip.MustParseAddr("127.0.0.99"), 1 }))
	w.Routes = hosts(20)
	check := func(name string, want bgp.RouteCounts) {
		t.Helper()
		waitStatus(t, b, name, func() bool {
			kept, counted := b.MetricCounts(name)
			return kept == want && counted == want
		})
		waitStatus(t, b, name, func() bool {
			moving, all, ok := b.ReportCounts(name)
			if diff := cmp.Diff(all, moving, cmpopts.EquateComparable(netip.Addr{})); ok && diff != "" {
				t.Errorf("router %s: route counts (-countAllRoutes +countRoutesIncrementally):\n%s", name, diff)
			}
			return ok
		})
	}
	b.set(w)
	// The counts are the routes that are sent, queued, being withdrawn and over budget.
	check("whole", bgp.RouteCounts{20, 0, 0, 0})
	check("small", bgp.RouteCounts{5, 0, 0, 15})
	check("gone", bgp.RouteCounts{0, 20, 0, 0})

	// Four routes are removed, and one gets another action.
	w.Revision, w.Routes = 2, hosts(20)[4:]
	w.Routes[0] = route(netip.MustParsePrefix("10.0.0.4/32"), flowspec.RateLimit(1000))
	b.set(w)
	check("whole", bgp.RouteCounts{16, 0, 0, 0})
	check("small", bgp.RouteCounts{5, 0, 0, 11})
	check("gone", bgp.RouteCounts{0, 16, 0, 0})

	w.Revision, w.Protected = 3, []netip.Prefix{netip.MustParsePrefix("10.0.0.6/31")} // two are refused
	b.set(w)
	check("whole", bgp.RouteCounts{14, 0, 0, 0})
	// One more route is quarantined, but only at the router "whole".
	w.Revision, w.Withheld = 4, []wanted.Withheld{{Router: "whole", Key: w.Routes[0].Key, Code: wanted.RefusedQuarantined, Why: "3/1"}}
	b.set(w)
	check("whole", bgp.RouteCounts{13, 0, 0, 0})
	check("small", bgp.RouteCounts{5, 0, 0, 9})
}
