package bgp_test

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

func bothFamilies() []flowspec.Family { return []flowspec.Family{flowspec.IPv4, flowspec.IPv6} }

// The discard next hops of the routers of these tests.
const discard4, discard6 = "192.0.2.66", "100::1"

// offersUnicast makes a test router offer unicast and FlowSpec for both address families.
func offersUnicast(c *receiver.Config) { c.Families, c.Unicast = bothFamilies(), bothFamilies() }

// carriesRTBH configures a router's session for RTBH routes.
func carriesRTBH(w *wanted.Router) {
	w.Carries = wanted.RTBH
	w.DiscardIPv4, w.DiscardIPv6 = netip.MustParseAddr(discard4), netip.MustParseAddr(discard6)
}

// blackhole returns the RTBH route for dst.
func blackhole(t testing.TB, dst string) *wanted.Route {
	t.Helper()
	r := discard(t, dst)
	p := netip.MustParsePrefix(dst)
	r.Kind, r.Key, r.Rule.Actions = wanted.RTBH, wanted.RTBHKey(p), nil
	return r
}

// TestRTBHRouteHasDiscardNextHopAndCommunities checks the attributes of RTBH routes at the router.
// The discard next hop must be unchanged, even over eBGP, and the route must have BLACKHOLE,
// NO_EXPORT and the tidegate community.
func TestRTBHRouteHasDiscardNextHopAndCommunities(t *testing.T) {
	rows := []struct {
		name string
		asn  flowspec.ASN
		hops uint8
		want receiver.Route
	}{
		{"eBGP", 65010, 0, receiver.Route{ASPath: []flowspec.ASN{ourASN}, External: true}},
		{"eBGP over several hops", 65010, 8, receiver.Route{ASPath: []flowspec.ASN{ourASN}, External: true}},
		{"iBGP", ourASN, 0, receiver.Route{LocalPref: 100}},
	}
	w := baseSet(1)
	w.ShortestRTBH = wanted.Lengths{IPv4: 25, IPv6: 48}
	routers := make([]*receiver.Router, len(rows))
	for i, c := range rows {
		routers[i] = startRouter(t, offersUnicast, func(cfg *receiver.Config) { cfg.ASN = c.asn })
		w.Routers = append(w.Routers, routerConfig(c.name, routers[i], carriesRTBH, func(w *wanted.Router) { w.ASN, w.Multihop = c.asn, c.hops }))
	}
	for i, text := range []string{"203.0.113.7/32", "203.0.113.128/25", "2001:db8::1/128", "2001:db8:1::/48"} {
		w.Routes = append(w.Routes, blackhole(t, text))
		w.Routes[i].MED = 4_294_967_000 + uint32(i)
	}
	b := startParallelSpeaker(t)
	b.set(w)
	for i, c := range rows {
		waitRoutes(t, routers[i], c.name+": four routes", has(keysOf(w.Routes...)...))
		for _, want := range w.Routes {
			got, _ := routers[i].Table().Best(want.Key)
			exp := c.want
			exp.Key, exp.Unicast, exp.MED, exp.HasMED = want.Key, true, want.MED, true
			exp.Prefix, _ = want.Rule.Match.Destination()
			exp.NextHop = netip.MustParseAddr(discard4)
			if exp.Prefix.Addr().Is6() {
				exp.NextHop, exp.NextHopLength = netip.MustParseAddr(discard6), 16
			}
			exp.Communities = []uint32{0xffff029a, 0xffffff01} // BLACKHOLE, 65535:666, and NO_EXPORT, 65535:65281
			// The tidegate community is the large community ASN:0x7467:1.
			exp.Large = [][3]uint32{{ourASN, 0x7467, 1}}
			exp.Session, exp.From, exp.Since = got.Session, netip.MustParseAddr("192.0.2.101"), got.Since
			if diff := cmp.Diff(exp, got, cmp.Comparer(func(a, b netip.Prefix) bool { return a == b }),
				cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); diff != "" {
				t.Errorf("%s: route (-want +got):\n%s", c.name, diff)
			}
		}
		if s := routers[i].Sessions()[0]; len(s.Families) > 0 || !slices.Equal(s.Unicast, bothFamilies()) {
			t.Errorf("%s: session has FlowSpec families %v and unicast families %v, want none and both", c.name, s.Families, s.Unicast)
		}
		waitStatus(t, b, "the families", func() bool { return slices.Equal(b.session(c.name).Families, bothFamilies()) })
	}
}

// TestRTBHAnnounceReplaceAndWithdraw repeatedly announces, changes and withdraws RTBH routes in one
// session. It checks the router's table and the status after each step, and that each change is
// sent only once.
func TestRTBHAnnounceReplaceAndWithdraw(t *testing.T) {
	r := startRouter(t, offersUnicast)
	b := startParallelSpeaker(t)
	to := routerConfig("r1", r, carriesRTBH)
	routes := []*wanted.Route{blackhole(t, "203.0.113.7/32"), blackhole(t, "203.0.113.8/32"), blackhole(t, "2001:db8::1/128")}
	revision := uint64(0)
	set := func(routes ...*wanted.Route) {
		t.Helper()
		revision++
		w := baseSet(revision, to)
		w.Routes = routes
		b.set(w)
		waitRoutes(t, r, "the routes", has(keysOf(routes...)...))
		states := map[flowspec.Key]wanted.RouteState{}
		for _, r := range routes {
			states[r.Key] = wanted.RouteSent
		}
		b.waitStates("r1", states)
		waitSettled(t, b, revision)
	}
	// These six Sets cause 7 announcements and 5 withdrawals. The new MED and the new next hop
	// below add 1 and 2 announcements.
	set(routes...)
	set(routes[1:]...)
	set(routes...)
	set()
	set(routes[2])
	set(routes[:2]...)
	// A new MED replaces the route without a withdrawal.
	newest := *routes[0]
	newest.MED--
	newer := []*wanted.Route{&newest, routes[1]}
	set(newer...)
	waitRoutes(t, r, "the newer route", func(t receiver.Table) bool {
		best, ok := t.Best(newer[0].Key)
		return ok && best.MED == newer[0].MED
	})
	// Another discard next hop replaces all routes of the family, on the same session.
	to.DiscardIPv4 = netip.MustParseAddr("192.0.2.77")
	set(newer...)
	waitRoutes(t, r, "the other next hop", func(t receiver.Table) bool {
		for _, n := range newer {
			if best, ok := t.Best(n.Key); !ok || best.NextHop != to.DiscardIPv4 {
				return false
			}
		}
		return true
	})
	waitStatus(t, b, "10 announcements and 2 sent routes", func() bool { got := b.session("r1"); return got.Announced == 10 && got.Sent == 2 })
	if got := b.session("r1"); got.Withdrawn != 5 || got.Resets != 0 || len(r.Sessions()) != 1 {
		t.Errorf("router had %d sessions, status %+v; want 1 session, Withdrawn = 5 and Resets = 0", len(r.Sessions()), got)
	}
	// A new session announces the current routes again.
	if err := r.DropConnection(1); err != nil {
		t.Fatal(err)
	}
	waitSessionDown(t, r, 1)
	waitRoutes(t, r, "all again", has(keysOf(newer...)...))
	b.waitStates("r1", map[flowspec.Key]wanted.RouteState{newer[0].Key: wanted.RouteSent, newer[1].Key: wanted.RouteSent})
	set()
}

// TestFlowSpecAndRTBHUseSeparateSessions uses a FlowSpec session and an RTBH session in the same
// group. Each must carry only its own kind of route, and routes of different kinds for the same
// destination must not affect each other.
func TestFlowSpecAndRTBHUseSeparateSessions(t *testing.T) {
	rules, holes := startRouter(t, offersUnicast), startRouter(t, offersUnicast)
	b := startParallelSpeaker(t)
	w := baseSet(1, routerConfig("rules", rules), routerConfig("holes", holes, carriesRTBH))
	rule, hole := discard(t, "203.0.113.7/32"), blackhole(t, "203.0.113.7/32")
	six, hole6 := discard(t, "2001:db8::1/128"), blackhole(t, "2001:db8::1/128")
	w.Routes = []*wanted.Route{rule, hole, six, hole6}
	b.set(w)
	waitRoutes(t, rules, "the rules", has(rule.Key, six.Key))
	waitRoutes(t, holes, "the RTBH routes", has(hole.Key, hole6.Key))
	waitSettled(t, b, 1)
	for _, c := range []struct {
		name string
		r    *receiver.Router
		want receiver.Session
	}{
		{"rules", rules, receiver.Session{Families: bothFamilies()}}, {"holes", holes, receiver.Session{Unicast: bothFamilies()}},
	} {
		s := c.r.Sessions()[0]
		if !slices.Equal(s.Families, c.want.Families) || !slices.Equal(s.Unicast, c.want.Unicast) {
			t.Errorf("%s: session has FlowSpec families %v and unicast families %v, want %v and %v", c.name, s.Families, s.Unicast, c.want.Families, c.want.Unicast)
		}
		if got := b.session(c.name); got.Wanted != 2 || len(got.Routes) != 2 {
			t.Errorf("%s: status = %+v, want Wanted = 2 and 2 routes", c.name, got)
		}
	}
	// Withdrawing one kind of route leaves the other kind for the same destination in place.
	w = baseSet(2, w.Routers...)
	w.Routes = []*wanted.Route{rule, hole6}
	b.set(w)
	waitRoutes(t, rules, "one rule", has(rule.Key))
	waitRoutes(t, holes, "one RTBH route", has(hole6.Key))

	// Swap the kinds of the two sessions. Neither router may keep a route of its previous kind.
	w = baseSet(3, routerConfig("rules", rules, carriesRTBH), routerConfig("holes", holes))
	w.Routes = []*wanted.Route{rule, hole, hole6}
	b.set(w)
	waitRoutes(t, rules, "RTBH routes at the other router", has(hole.Key, hole6.Key))
	waitRoutes(t, holes, "the rule at the other router", has(rule.Key))
	waitSettled(t, b, 3)
	if h := append(rules.History(six.Key), holes.History(hole.Key)...); len(h) != 4 {
		t.Errorf("history of one rule and one RTBH route = %v, want 4 changes: an announcement and a withdrawal each", h)
	}
}

// TestRTBHWithdrawnOnExpiryRefusalOrStop checks that RTBH routes are withdrawn for the same reasons
// as FlowSpec rules: at NotAfter, when the lease expires, when the guard refuses them, and when the
// speaker stops.
func TestRTBHWithdrawnOnExpiryRefusalOrStop(t *testing.T) {
	r := startRouter(t, offersUnicast)
	b := startParallelSpeaker(t)
	to := routerConfig("r1", r, carriesRTBH)
	short, long, six := blackhole(t, "203.0.113.1/32"), blackhole(t, "203.0.113.2/32"), blackhole(t, "2001:db8::1/128")
	short.NotAfter, six.NotAfter = b.clock.in(time.Hour), b.clock.in(time.Hour)
	w := baseSet(1, to)
	w.LeaseUntil = b.clock.in(2 * time.Hour)
	w.Routes = []*wanted.Route{short, long, six}
	b.set(w)
	waitRoutes(t, r, "all", has(short.Key, long.Key, six.Key))
	// Two routes expire after the first hour, and the lease after the second.
	b.clock.advance(time.Hour)
	waitRoutes(t, r, "the longer one", has(long.Key))
	b.waitStates("r1", map[flowspec.Key]wanted.RouteState{
		short.Key: wanted.RouteExpired, long.Key: wanted.RouteSent, six.Key: wanted.RouteExpired,
	})
	b.clock.advance(time.Hour)
	waitRoutes(t, r, "nothing after the lease", has())

	// The guard refuses one route when its address becomes protected, and the other when
	// ShortestRTBH returns to its default, which allows only hosts.
	wide := blackhole(t, "203.0.113.64/26")
	w = baseSet(2, to)
	w.ShortestRTBH = wanted.Lengths{IPv4: 26}
	w.Routes = []*wanted.Route{long, wide}
	b.set(w)
	waitRoutes(t, r, "both", has(long.Key, wide.Key))
	w.Revision, w.Protected = 3, []netip.Prefix{netip.MustParsePrefix("203.0.113.2/31")}
	b.set(w)
	waitRoutes(t, r, "only the route outside protected space", has(wide.Key))
	w.Revision, w.ShortestRTBH = 4, wanted.Lengths{}
	b.set(w)
	waitRoutes(t, r, "nothing shorter than a host", has())
	b.waitStates("r1", map[flowspec.Key]wanted.RouteState{long.Key: wanted.RouteRefused, wide.Key: wanted.RouteRefused})
	for _, s := range b.session("r1").Routes {
		if want := map[flowspec.Key]wanted.RefusalCode{long.Key: wanted.RefusedProtected, wide.Key: wanted.RefusedTooShort}[s.Key]; s.Refusal != want || s.Detail == "" {
			t.Errorf("route %s: Refusal = %q, Detail = %q; want %q and a non-empty detail", s.Key, s.Refusal, s.Detail, want)
		}
	}
	// Stopping the speaker removes the route that is allowed again.
	w.Revision, w.Protected = 5, nil
	b.set(w)
	waitRoutes(t, r, "the host", has(long.Key))
	b.stop()
	waitRoutes(t, r, "nothing after the stop", has())
}

// TestRTBHSessionObeysRouteAndRateLimits checks that an RTBH session with MaxRoutes and
// RulesPerSecond gets only the most urgent routes, and gets a replacement before the replaced route
// is withdrawn.
func TestRTBHSessionObeysRouteAndRateLimits(t *testing.T) {
	r := startRouter(t, offersUnicast)
	b := startParallelSpeaker(t)
	w := baseSet(1, routerConfig("r1", r, carriesRTBH, func(w *wanted.Router) { w.MaxRoutes, w.RulesPerSecond = 2, 1 }))
	for i, text := range []string{"203.0.113.1/32", "203.0.113.2/32", "2001:db8::1/128"} {
		w.Routes = append(w.Routes, blackhole(t, text))
		w.Routes[i].Urgency = uint32(i)
	}
	b.set(w)
	waitRoutes(t, r, "the two most urgent", has(w.Routes[1].Key, w.Routes[2].Key))
	b.waitStates("r1", map[flowspec.Key]wanted.RouteState{
		w.Routes[0].Key: wanted.RouteOverBudget, w.Routes[1].Key: wanted.RouteSent, w.Routes[2].Key: wanted.RouteSent,
	})
	if h := r.History(w.Routes[0].Key); len(h) > 0 {
		t.Errorf("history of the over-budget route = %v, want it empty", h)
	}
	// A wider route is announced once a slot is free, and before the route that it replaces is
	// withdrawn.
	both := blackhole(t, "203.0.113.2/31")
	next := baseSet(2, w.Routers...)
	next.ShortestRTBH.IPv4 = 31
	next.Routes = []*wanted.Route{both}
	b.set(next)
	waitRoutes(t, r, "the wider route", has(both.Key))
	at := func(k flowspec.Key, announce bool) uint64 {
		h := r.History(k)
		i := slices.IndexFunc(h, func(c receiver.Change) bool { return c.Announce == announce })
		if i < 0 {
			t.Fatalf("history of %s = %v, want a change with Announce = %t", k, h, announce)
		}
		return h[i].Seq
	}
	if came, went := at(both.Key, true), at(w.Routes[1].Key, false); came > went {
		t.Errorf("the wider route was announced in UPDATE %d and the narrower one withdrawn in UPDATE %d, want the announcement first", came, went)
	}
}

// TestUnicastRoutesFromRoutersAreIgnored checks that unicast routes from routers are neither used
// nor propagated, and do not displace our routes. An iBGP neighbour announces our prefixes with a
// higher LOCAL_PREF, and another router announces a large table.
func TestUnicastRoutesFromRoutersAreIgnored(t *testing.T) {
	const many = 20_000
	rival, full := startRouter(t, offersUnicast, func(c *receiver.Config) { c.ASN = ourASN }), startRouter(t, offersUnicast)
	b := startParallelSpeaker(t)
	ours, ours6 := blackhole(t, "203.0.113.7/32"), blackhole(t, "2001:db8::1/128")
	announce := func(r *receiver.Router, p netip.Prefix, hop string) {
		t.Helper()
		if err := r.Announce(receiver.Route{Unicast: true, Prefix: p, NextHop: netip.MustParseAddr(hop), LocalPref: 200}); err != nil {
			t.Fatal(err)
		}
	}
	announce(rival, netip.MustParsePrefix("203.0.113.7/32"), "192.0.2.1")
	announce(rival, netip.MustParsePrefix("2001:db8::1/128"), "2001:db8:5::1")
	announce(rival, netip.MustParsePrefix("203.0.113.9/32"), "192.0.2.1")
	announce(full, netip.MustParsePrefix("0.0.0.0/0"), "192.0.2.1")
	announce(full, netip.MustParsePrefix("::/0"), "2001:db8:5::1")
	for i := range many {
		announce(full, netip.PrefixFrom(netip.AddrFrom4([4]byte{20, byte(i >> 8), byte(i), 0}), 24), "192.0.2.1")
	}
	w := baseSet(1, routerConfig("rival", rival, carriesRTBH, func(w *wanted.Router) { w.ASN = ourASN }), routerConfig("full", full, carriesRTBH))
	w.Routes = []*wanted.Route{ours, ours6}
	b.set(w)
	for _, r := range []*receiver.Router{rival, full} {
		waitRoutes(t, r, "our routes", has(ours.Key, ours6.Key))
	}
	// A later change must still be sent, and the routers' own routes must not be.
	more := blackhole(t, "203.0.113.9/32")
	w = baseSet(2, w.Routers...)
	w.Routes = []*wanted.Route{ours, ours6, more}
	b.set(w)
	for _, r := range []*receiver.Router{rival, full} {
		waitRoutes(t, r, "our routes and one more", has(ours.Key, ours6.Key, more.Key))
		for _, k := range []flowspec.Key{ours.Key, more.Key} {
			if best, _ := r.Table().Best(k); best.NextHop != netip.MustParseAddr(discard4) {
				t.Errorf("route %s has next hop %s, want %s", k, best.NextHop, discard4)
			}
		}
	}
	b.set(baseSet(3, w.Routers...))
	for _, r := range []*receiver.Router{rival, full} {
		waitRoutes(t, r, "nothing", has())
		if announced, withdrawn := r.UpdateCounts(); announced != 3 || withdrawn != 3 {
			t.Errorf("%d routes announced and %d withdrawn, want 3 and 3", announced, withdrawn)
		}
		for _, k := range []flowspec.Key{ours.Key, ours6.Key} {
			if h := r.History(k); len(h) != 2 || h[1].Seq <= r.History(more.Key)[0].Seq {
				t.Errorf("history of %s = %+v, want one announcement, and one withdrawal after the third route was announced", k, h)
			}
		}
	}
}

// TestRTBHRouteIsRefusedWithoutDiscardNextHop checks that RTBH routes are refused, with a reason,
// at a router that has no discard next hop for their family. A router without any discard next hop
// is not dialled.
func TestRTBHRouteIsRefusedWithoutDiscardNextHop(t *testing.T) {
	half, none, only4 := startRouter(t, offersUnicast), startRouter(t, offersUnicast), startRouter(t, func(c *receiver.Config) { c.Unicast = bothFamilies()[:1] })
	b := startParallelSpeaker(t)
	// Router "half" has only an IPv6 next hop and "none" has no next hop. Router "neither" has no
	// family enabled, and "only4" offers only IPv4 unicast.
	w := baseSet(1,
		routerConfig("half", half, carriesRTBH, func(w *wanted.Router) { w.DiscardIPv4 = netip.Addr{} }),
		routerConfig("none", none, carriesRTBH, func(w *wanted.Router) { w.DiscardIPv4, w.DiscardIPv6 = netip.Addr{}, netip.Addr{} }),
		routerConfig("neither", none, func(w *wanted.Router) { w.Address, w.IPv4, w.IPv6 = netip.MustParseAddr("127.0.0.99"), false, false }),
		routerConfig("only4", only4, carriesRTBH))
	four, six := blackhole(t, "203.0.113.7/32"), blackhole(t, "2001:db8::1/128")
	w.Routes = []*wanted.Route{four, six}
	b.set(w)
	waitRoutes(t, half, "the IPv6 route", has(six.Key))
	waitRoutes(t, only4, "the IPv4 route", has(four.Key))
	b.waitStates("half", map[flowspec.Key]wanted.RouteState{four.Key: wanted.RouteRefused, six.Key: wanted.RouteSent})
	b.waitStates("only4", map[flowspec.Key]wanted.RouteState{four.Key: wanted.RouteSent, six.Key: wanted.RouteNoFamily})
	b.waitStates("none", map[flowspec.Key]wanted.RouteState{four.Key: wanted.RouteRefused, six.Key: wanted.RouteRefused})
	got := b.session("half")
	if r := got.Routes[0]; r.Refusal != wanted.RefusedNoNextHop || r.Detail != `router "half" has no discard next hop for 203.0.113.7/32` || got.Refused != 1 {
		t.Errorf("IPv4 route at router half: Refusal = %q, Detail = %q, Refused = %d; want RefusedNoNextHop, a detail that names the router and prefix, 1", r.Refusal, r.Detail, got.Refused)
	}
	for name, want := range map[string]string{"none": "no discard next hop", "neither": "neither IPv4 nor IPv6"} {
		waitStatus(t, b, name, func() bool {
			s := b.session(name)
			return s.State == wanted.SessionInvalid && strings.Contains(s.LastError, want)
		})
	}
	if s := half.Sessions()[0]; !slices.Equal(s.Unicast, bothFamilies()[1:]) {
		t.Errorf("session of router half has unicast families %v, want only IPv6", s.Unicast)
	}
	if len(none.Sessions()) > 0 {
		t.Errorf("router without next hops had %d sessions, want 0", len(none.Sessions()))
	}
	// The router is dialled once it has a next hop.
	w = baseSet(2, w.Routers...)
	w.Routers = slices.Clone(w.Routers)
	w.Routers[1].DiscardIPv4 = netip.MustParseAddr(discard4)
	w.Routes = []*wanted.Route{four, six}
	if err := b.Set(context.Background(), w); err != nil {
		t.Fatal(err)
	}
	waitRoutes(t, none, "the IPv4 route", has(four.Key))
}
