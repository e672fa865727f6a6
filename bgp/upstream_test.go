package bgp_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// providers returns three upstream blackhole services. Both routers reach transit-a and its class
// transit-a/ntp, and only edge1 reaches transit-b.
func providers(t testing.TB) []wanted.Service {
	t.Helper()
	var out []wanted.Service
	for _, s := range [][]string{{"transit-a", "64500:9001", "edge1", "edge2"}, {"transit-a/ntp", "4200000000:9001:123", "edge1", "edge2"}, {"transit-b", "64500:9002", "edge1"}} {
		tag, err := community.Parse(s[1])
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, wanted.Service{Name: s[0], Tag: tag, Routers: s[2:]})
	}
	return out
}

// The numeric values of NO_EXPORT, which every route has, and of the standard communities of
// transit-a and transit-b.
const (
	noExport = 0xffffff01
	tagA     = 64500<<16 | 9001
	tagB     = 64500<<16 | 9002
)

// startEdgeRouter starts an edge router in our AS, and returns it with the configuration of its
// session for upstream routes.
func startEdgeRouter(t *testing.T, name string) (*receiver.Router, wanted.Router) {
	t.Helper()
	r := startRouter(t, offersUnicast, func(c *receiver.Config) { c.ASN = ourASN })
	return r, routerConfig(name, r, carriesRTBH, func(w *wanted.Router) { w.Carries, w.Group, w.ASN = wanted.Upstream, name, ourASN })
}

// upstreamRoute returns a route that requests a blackhole for dst from the space-separated
// upstreams, through the given routers.
func upstreamRoute(t testing.TB, dst, upstreams string, routers ...string) *wanted.Route {
	t.Helper()
	r := blackhole(t, dst)
	r.Kind, r.Key = wanted.Upstream, wanted.UpstreamKey(netip.MustParsePrefix(dst))
	r.Upstreams, r.Groups = strings.Fields(upstreams), routers
	return r
}

// receivedKey returns the key under which a test router stores r. To the router, an upstream route
// is a plain unicast route.
func receivedKey(r *wanted.Route) flowspec.Key {
	p, _ := r.Rule.Match.Destination()
	return wanted.RTBHKey(p)
}

// waitCommunities waits until the router has the route with exactly the given standard communities.
func waitCommunities(t *testing.T, r *receiver.Router, what string, route *wanted.Route, standard ...uint32) {
	t.Helper()
	waitRoutes(t, r, what, func(t receiver.Table) bool {
		best, ok := t.Best(receivedKey(route))
		return ok && slices.Equal(best.Communities, standard)
	})
}

// TestUpstreamRouteHasNoExportButNotBlackhole checks that an upstream route has the discard next
// hop, NO_EXPORT and the upstreams' communities. It must not have BLACKHOLE, on which the edge
// router would act itself.
func TestUpstreamRouteHasNoExportButNotBlackhole(t *testing.T) {
	r, to := startEdgeRouter(t, "edge1")
	b := startParallelSpeaker(t)
	w := baseSet(1, to)
	w.Upstreams = providers(t)
	w.Routes = []*wanted.Route{upstreamRoute(t, "203.0.113.7/32", "transit-a transit-a/ntp transit-b", "edge1"), upstreamRoute(t, "2001:db8::1/128", "transit-b", "edge1")}
	b.set(w)
	waitRoutes(t, r, "both routes", has(receivedKey(w.Routes[0]), receivedKey(w.Routes[1])))
	// Large communities: the tidegate community, and the tag of transit-a/ntp.
	own, class := [3]uint32{ourASN, 0x7467, 1}, [3]uint32{4200000000, 9001, 123}
	for i, want := range []receiver.Route{
		{NextHop: netip.MustParseAddr(discard4), Communities: []uint32{noExport, tagA, tagB}, Large: [][3]uint32{own, class}},
		{NextHop: netip.MustParseAddr(discard6), NextHopLength: 16, Communities: []uint32{noExport, tagB}, Large: [][3]uint32{own}},
	} {
		route := w.Routes[i]
		got, _ := r.Table().Best(receivedKey(route))
		want.Key, want.Unicast, want.MED, want.HasMED, want.LocalPref = receivedKey(route), true, route.MED, true, 100
		want.Prefix, _ = route.Rule.Match.Destination()
		want.Session, want.From, want.Since = got.Session, netip.MustParseAddr("192.0.2.101"), got.Since
		if diff := cmp.Diff(want, got, cmp.Comparer(func(a, b netip.Prefix) bool { return a == b }),
			cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); diff != "" {
			t.Errorf("upstream route as received by the router (-want +got):\n%s", diff)
		}
	}
}

// TestUpstreamChangeReplacesCommunities checks that a prefix has one route for all upstreams.
// Adding or removing an upstream, or changing its tag, replaces the route's communities without a
// withdrawal.
func TestUpstreamChangeReplacesCommunities(t *testing.T) {
	r, to := startEdgeRouter(t, "edge1")
	b := startParallelSpeaker(t)
	w := baseSet(0, to)
	w.Upstreams = providers(t)
	set := func(upstreams string) *wanted.Route {
		t.Helper()
		w.Revision++
		w.Routes = []*wanted.Route{upstreamRoute(t, "203.0.113.7/32", upstreams, "edge1")}
		b.set(w)
		return w.Routes[0]
	}
	waitCommunities(t, r, "one upstream", set("transit-a"), noExport, tagA)
	waitCommunities(t, r, "a second one", set("transit-a transit-b"), noExport, tagA, tagB)
	waitCommunities(t, r, "the first one has ended", set("transit-b"), noExport, tagB)

	w.Upstreams = providers(t)
	w.Upstreams[2].Tag.Local[0] = 9003
	w.Revision++ // the Set shares its routes with the previous one
	b.set(w)
	waitCommunities(t, r, "another tag", w.Routes[0], noExport, tagB+1)
	waitSettled(t, b, w.Revision)
	if h := r.History(receivedKey(w.Routes[0])); len(h) != 4 || slices.ContainsFunc(h, func(c receiver.Change) bool { return !c.Announce }) {
		t.Errorf("history %+v, want four announcements", h)
	}

	w.Upstreams = w.Upstreams[:2] // transit-b is no longer configured
	w.Revision++
	b.set(w)
	waitRoutes(t, r, "nothing without the upstream", has())
	b.waitStates("edge1", map[flowspec.Key]wanted.RouteState{w.Routes[0].Key: wanted.RouteRefused})
}

// TestUpstreamRouteReachesOnlyItsEdgeRouters checks that an upstream route is sent only on the
// upstream sessions of routers that reach its upstreams, and that those sessions carry no RTBH
// routes.
func TestUpstreamRouteReachesOnlyItsEdgeRouters(t *testing.T) {
	r1, to1 := startEdgeRouter(t, "edge1")
	r2, to2 := startEdgeRouter(t, "edge2")
	holes := startRouter(t, offersUnicast)
	b := startParallelSpeaker(t)
	w := baseSet(1, to1, to2, routerConfig("holes", holes, carriesRTBH))
	w.Upstreams = providers(t)
	// Both upstream routes are addressed to both routers, but edge2 does not reach transit-b. The
	// RTBH route also lists the group of edge1, whose upstream session must not carry it.
	both, first, hole := upstreamRoute(t, "203.0.113.7/32", "transit-a", "edge1", "edge2"), upstreamRoute(t, "203.0.113.8/32", "transit-b", "edge1", "edge2"), blackhole(t, "203.0.113.9/32")
	hole.Groups = []string{"edge", "edge1"}
	w.Routes = []*wanted.Route{both, first, hole}
	b.set(w)
	waitRoutes(t, r1, "what both upstreams are asked for", has(receivedKey(both), receivedKey(first)))
	waitRoutes(t, r2, "what its upstream is asked for", has(receivedKey(both)))
	waitRoutes(t, holes, "the blackhole of our own", has(hole.Key))
	waitSettled(t, b, 1)
	b.waitStates("edge1", map[flowspec.Key]wanted.RouteState{both.Key: wanted.RouteSent, first.Key: wanted.RouteSent})
	b.waitStates("edge2", map[flowspec.Key]wanted.RouteState{both.Key: wanted.RouteSent, first.Key: wanted.RouteRefused})
	got := b.session("edge2")
	if i := slices.IndexFunc(got.Routes, func(r wanted.RouteStatus) bool { return r.Key == first.Key }); got.Refused != 1 ||
		got.Routes[i].Refusal != wanted.RefusedUpstream || !strings.Contains(got.Routes[i].Detail, `router "edge2" is not listed for upstream "transit-b"`) {
		t.Errorf("session of edge2 = %+v, want only the transit-b route refused, with RefusedUpstream because edge2 does not reach it", got)
	}
	for name, r := range map[string]*receiver.Router{"edge2": r2, "holes": holes} {
		if announced, _ := r.UpdateCounts(); announced != 1 {
			t.Errorf("router %s received %d routes, want 1", name, announced)
		}
	}

	// When edge2 loses its link to transit-a, edge1 keeps the route.
	w.Revision, w.Upstreams = 2, providers(t)
	w.Upstreams[0].Routers = []string{"edge1"}
	b.set(w)
	waitRoutes(t, r2, "nothing at a router without the link", has())
	waitSettled(t, b, 2)
	if _, withdrawn := r1.UpdateCounts(); withdrawn != 0 {
		t.Errorf("edge1 received %d withdrawals, want 0", withdrawn)
	}
}

// TestUnsafeUpstreamRoutesAreRefused checks that upstream routes are refused for protected, foreign
// and multicast addresses, for more than one host, for a missing or unknown upstream, and for an
// upstream whose tag is BLACKHOLE.
func TestUnsafeUpstreamRoutesAreRefused(t *testing.T) {
	r, to := startEdgeRouter(t, "edge1")
	b := startParallelSpeaker(t)
	w := baseSet(1, to)
	w.Upstreams = append(providers(t), wanted.Service{Name: "careless", Tag: community.Blackhole(), Routers: []string{"edge1"}})
	w.Protected = []netip.Prefix{netip.MustParsePrefix("203.0.113.64/31"), netip.MustParsePrefix("2001:db8:ffff::/64")}
	w.ShortestRTBH = wanted.Lengths{IPv4: 24, IPv6: 48} // applies only to RTBH routes
	lawful := upstreamRoute(t, "203.0.113.7/32", "transit-a", "edge1")
	w.Routes = []*wanted.Route{lawful}
	want := map[flowspec.Key]wanted.RefusalCode{lawful.Key: ""}
	for _, row := range []struct {
		dst, upstreams string
		code           wanted.RefusalCode
	}{
		{"203.0.113.65/32", "transit-a", wanted.RefusedProtected},
		{"2001:db8:ffff::1/128", "transit-a", wanted.RefusedProtected},
		{"203.0.113.8/31", "transit-a", wanted.RefusedUpstream},
		{"2001:db8:1::/64", "transit-a", wanted.RefusedUpstream},
		{"192.0.2.1/32", "transit-a", wanted.RefusedNotOfficial},
		{"224.0.0.5/32", "transit-a", wanted.RefusedBuiltIn},
		{"203.0.113.1/32", "", wanted.RefusedUpstream},
		{"203.0.113.2/32", "transit-a transit-c", wanted.RefusedUpstream},
		{"203.0.113.3/32", "careless", wanted.RefusedUpstream},
	} {
		route := upstreamRoute(t, row.dst, row.upstreams, "edge1")
		w.Routes, want[route.Key] = append(w.Routes, route), row.code
	}
	b.set(w)
	waitRoutes(t, r, "the permitted route", has(receivedKey(lawful)))
	waitSettled(t, b, 1)
	got := map[flowspec.Key]wanted.RefusalCode{}
	for _, s := range b.session("edge1").Routes {
		got[s.Key] = s.Refusal
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("refusal code by route key (-want +got):\n%s", diff)
	}
	if announced, _ := r.UpdateCounts(); announced != 1 {
		t.Errorf("router received %d routes, want only the 1 permitted route", announced)
	}
}

// TestUpstreamRouteIsWithdrawnOnExpiryOrDrain checks that an upstream route is withdrawn at its
// NotAfter, when the lease expires, and when an operator drains the speaker.
func TestUpstreamRouteIsWithdrawnOnExpiryOrDrain(t *testing.T) {
	r, to := startEdgeRouter(t, "edge1")
	b := startParallelSpeaker(t)
	short, long := upstreamRoute(t, "203.0.113.7/32", "transit-a", "edge1"), upstreamRoute(t, "203.0.113.8/32", "transit-b", "edge1")
	short.NotAfter = b.clock.in(time.Hour)
	w := baseSet(1, to)
	w.Upstreams, w.LeaseUntil, w.Routes = providers(t), b.clock.in(2*time.Hour), []*wanted.Route{short, long}
	b.set(w)
	waitRoutes(t, r, "both", has(receivedKey(short), receivedKey(long)))
	b.clock.advance(time.Hour)
	waitRoutes(t, r, "the longer one", has(receivedKey(long)))
	b.waitStates("edge1", map[flowspec.Key]wanted.RouteState{short.Key: wanted.RouteExpired, long.Key: wanted.RouteSent})
	b.clock.advance(time.Hour)
	waitRoutes(t, r, "nothing after the lease", has())

	w.Revision, w.LeaseUntil = 2, b.clock.in(time.Hour)
	b.set(w)
	waitRoutes(t, r, "the longer one with a new lease", has(receivedKey(long)))
	b.StayOut(wanted.Out{By: "alice", Reason: "a test"})
	waitRoutes(t, r, "nothing after the drain", has())
}

// TestDiversionReachesOnlyItsOwnSession checks that a listed prefix is announced with the scrubbing
// centre's tag, without BLACKHOLE, and only on the centre's session. The guard must refuse all other
// prefixes, and withdraw the route when a link appears in it or its session gets blackhole routes.
func TestDiversionReachesOnlyItsOwnSession(t *testing.T) {
	diverting, toDiverting := startEdgeRouter(t, "divert")
	blackholing, toBlackholing := startEdgeRouter(t, "edge1")
	b := startParallelSpeaker(t)
	tag := community.Community{Form: community.Standard, ASN: 64500, Local: [2]uint32{9100}}
	centre := wanted.Service{Name: "centre", Tag: tag, Routers: []string{"divert"}}
	for _, p := range []string{"203.0.113.0/24", "2001:db8:a::/48", "198.51.100.0/24"} {
		centre.Diverts = append(centre.Diverts, netip.MustParsePrefix(p))
	}
	w := baseSet(1, toDiverting, toBlackholing)
	w.Upstreams = append([]wanted.Service{centre}, providers(t)...)
	w.Protected = []netip.Prefix{netip.MustParsePrefix("198.51.100.64/31")}
	ipv4 := upstreamRoute(t, "203.0.113.0/24", "centre", "divert", "edge1")
	ipv6 := upstreamRoute(t, "2001:db8:a::/48", "centre", "divert")
	w.Routes = []*wanted.Route{ipv4, ipv6}
	want := map[flowspec.Key]wanted.RouteState{ipv4.Key: wanted.RouteSent, ipv6.Key: wanted.RouteSent}
	// The first prefix is listed but contains a protected link. The others are not listed exactly.
	for _, dst := range []string{"198.51.100.0/24", "203.0.113.0/25", "203.0.113.7/32", "10.0.0.0/24", "2001:db8:a::/47"} {
		route := upstreamRoute(t, dst, "centre", "divert")
		w.Routes = append(w.Routes, route)
		want[route.Key] = wanted.RouteRefused
	}
	b.set(w)
	waitRoutes(t, diverting, "the two listed prefixes without a link", has(receivedKey(ipv4), receivedKey(ipv6)))
	waitCommunities(t, diverting, "the centre's tag", ipv4, noExport, 64500<<16|9100)
	waitSettled(t, b, 1)
	b.waitStates("divert", want)
	b.waitStates("edge1", map[flowspec.Key]wanted.RouteState{ipv4.Key: wanted.RouteRefused})

	// A new link inside 203.0.113.0/24 makes the guard refuse that prefix.
	w.Revision = 2
	w.Protected = []netip.Prefix{w.Protected[0], netip.MustParsePrefix("203.0.113.252/31")}
	b.set(w)
	waitRoutes(t, diverting, "only the prefix without a new link", has(receivedKey(ipv6)))

	// Listing the session for transit-a (index 1) makes it a session for blackholes.
	w.Revision = 3
	w.Upstreams = slices.Clone(w.Upstreams)
	w.Upstreams[1].Routers = []string{"divert", "edge1"}
	b.set(w)
	waitRoutes(t, diverting, "nothing on a session that carries blackholes", has())
	if announced, _ := blackholing.UpdateCounts(); announced != 0 {
		t.Errorf("the session for blackholes received %d routes, want 0", announced)
	}
}
