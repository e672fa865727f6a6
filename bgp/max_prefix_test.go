package bgp_test

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestSpeakerAdaptsToRoutersLowerMaxPrefixLimit uses a router whose real max-prefix limit is lower
// than its configured MaxRoutes, so that it ends the session. No rule may be quarantined, the
// router must get as many rules as it accepts, and the status must name the setting to change. The
// remaining rules are announced when slots become free, when the router's configuration changes, or
// after ReleaseRules.
func TestSpeakerAdaptsToRoutersLowerMaxPrefixLimit(t *testing.T) {
	for _, row := range []struct {
		name string
		told bool
	}{{"the Cease includes the limit", true}, {"the Cease omits the limit", false}} {
		t.Run(row.name, func(t *testing.T) {
			var most atomic.Int32
			most.Store(3)
			r := startRouter(t, func(c *receiver.Config) {
				c.Limit, c.SendsLimit = func() int { return int(most.Load()) }, row.told
			})
			const proven = 500 * time.Millisecond // a busy machine notices a limit late
			b := startParallelSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) { c.ProvenAfter(proven) })
			w := baseSet(1, routerConfig("r1", r))
			// The limit of 3 applies to each family. Routes 0 to 4 are IPv4 and route 5 is IPv6, so
			// the first Set just fits.
			routes := append(hosts(5), discard(t, "2001:db8:1::/48"))
			w.Routes = []*wanted.Route{routes[0], routes[1], routes[2], routes[5]}
			b.set(w)
			waitRoutes(t, r, "the 4 rules within the limit", has(keysOf(w.Routes...)...))
			waitStatus(t, b, "4 proven rules", func() bool {
				return b.session("r1").Sent == 4 && newestRouteAge(b, "r1") > proven
			})

			// Two more IPv4 rules exceed the limit, and the speaker must learn it.
			w.Revision, w.Routes = 2, routes
			b.set(w)
			waitStatus(t, b, "two over the limit", func() bool { s := b.session("r1"); return s.Sent == 4 && s.OverBudget == 2 })
			s := b.session("r1")
			if s.Refused != 0 || !strings.Contains(s.LastError, "max_prefix") || len(b.OwnQuarantined()) != 0 {
				t.Errorf("session = %+v, want no refused or quarantined rule, and a LastError that mentions max_prefix", s)
			}
			for _, route := range s.Routes {
				if route.State == wanted.RouteOverBudget && route.Detail != s.LastError {
					t.Errorf("over-budget route = %+v, want Detail %q", route, s.LastError)
				}
			}
			// Freed slots are filled with other rules, without exceeding the limit again.
			sessions := len(r.Sessions())

			w.Revision, w.Routes = 3, []*wanted.Route{routes[0], routes[3], routes[4], routes[5]}
			b.set(w)
			waitRoutes(t, r, "others in place of two", has(keysOf(w.Routes...)...))
			w.Revision, w.Routes = 4, routes
			b.set(w)
			waitStatus(t, b, "two over the limit again", func() bool { s := b.session("r1"); return s.Sent == 4 && s.OverBudget == 2 })
			if n := len(r.Sessions()); n != sessions {
				t.Errorf("%d more sessions ended after the limit was learned, want 0", n-sessions)
			}

			// The router's limit rises to 4. A change of MaxRoutes discards the learned limit.
			most.Store(4)
			// The speaker still reads the previous slice.
			w.Revision, w.Routers = 5, slices.Clone(w.Routers)
			w.Routers[0].MaxRoutes = 4
			b.set(w)
			waitRoutes(t, r, "the configured 4 rules", func(t receiver.Table) bool { return t.Len() == 4 })
			// With a high MaxRoutes, the speaker learns the new limit: 4 IPv4 rules and the IPv6
			// rule are sent.
			w.Revision, w.Routers = 6, slices.Clone(w.Routers)
			w.Routers[0].MaxRoutes = 100
			b.set(w)
			waitStatus(t, b, "the limit to be learned again", func() bool { s := b.session("r1"); return s.Sent == 5 && s.OverBudget == 1 })
			// After the limit is lifted, ReleaseRules lets the last rule through.
			most.Store(100)
			if n := b.ReleaseRules("r1"); n != 1 {
				t.Errorf("ReleaseRules(r1) = %d, want 1", n)
			}
			waitRoutes(t, r, "all", has(keysOf(routes...)...))
		})
	}
}

// newestRouteAge returns the time since the newest route was sent to the named router.
func newestRouteAge(b *testSpeaker, name string) time.Duration {
	var last time.Time
	for _, r := range b.session(name).Routes {
		if r.Since.After(last) {
			last = r.Since
		}
	}
	return time.Since(last)
}
