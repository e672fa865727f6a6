package bgp_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// TestFlowSpecRouteHasCommunitiesAndMED checks the path attributes with which FlowSpec routes
// arrive over eBGP and iBGP. They include NO_EXPORT, the tidegate community, and the MED by which
// routers prefer the newest version of a rule.
func TestFlowSpecRouteHasCommunitiesAndMED(t *testing.T) {
	rows := []struct {
		name string
		asn  flowspec.ASN
		want receiver.Route
	}{
		{"eBGP", 65010, receiver.Route{ASPath: []flowspec.ASN{ourASN}, External: true}},
		{"iBGP", ourASN, receiver.Route{LocalPref: 100}},
	}
	w := baseSet(1)
	routers := make([]*receiver.Router, len(rows))
	for i, c := range rows {
		routers[i] = startRouter(t, func(cfg *receiver.Config) { cfg.ASN = c.asn })
		w.Routers = append(w.Routers, routerConfig(c.name, routers[i], func(w *wanted.Router) { w.ASN = c.asn }))
	}
	for i, text := range []string{"203.0.113.0/25", "2001:db8:1::/48"} {
		w.Routes = append(w.Routes, route(netip.MustParsePrefix(text), flowspec.RateLimit(125_000)))
		w.Routes[i].MED = 4_294_967_000 + uint32(i)
		w.Routes[i].Rule.Actions[0].ASN = ourASN
	}
	b := startParallelSpeaker(t)
	b.set(w)
	for i, c := range rows {
		waitRoutes(t, routers[i], c.name+": two rules", has(keysOf(w.Routes...)...))
		for _, want := range w.Routes {
			got, _ := routers[i].Table().Best(want.Key)
			exp := c.want
			exp.Key, exp.Rule, exp.MED, exp.HasMED = want.Key, want.Rule, want.MED, true
			exp.Communities = []uint32{0xffffff01} // NO_EXPORT, 65535:65281
			exp.Large = [][3]uint32{{ourASN, 0x7467, 1}}
			exp.Extended = [][8]byte{{0x80, 0x06, 0xfd, 0xe9, 0x47, 0xf4, 0x24, 0x00}} // traffic-rate-bytes, AS 65001, 125000
			exp.Session, exp.From, exp.Since = got.Session, netip.MustParseAddr("192.0.2.101"), got.Since
			if diff := cmp.Diff(exp, got, cmp.Comparer(func(a, b netip.Prefix) bool { return a == b }),
				cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); diff != "" {
				t.Errorf("%s: route (-want +got):\n%s", c.name, diff)
			}
		}
	}
}

// TestUpdatesStayWithin4096DespiteExtendedMessages checks that 3,001 rules, including the longest
// safe one, arrive over a session with extended messages, and that no UPDATE exceeds 4,096 octets
// nevertheless.
func TestUpdatesStayWithin4096DespiteExtendedMessages(t *testing.T) {
	r := startRouter(t, func(c *receiver.Config) { c.ExtendedMessages, c.KeepUpdates = true, true })
	b := startParallelSpeaker(t)
	w := baseSet(1, routerConfig("r1", r))
	w.Routes = hosts(3000)
	longest := route(netip.MustParsePrefix("2001:db8::1/128"), flowspec.Discard())
	longest.Rule.Match = bgp.LongestSafe()
	longest.Key = longest.Rule.Match.Key()
	w.Routes = append(w.Routes, longest)
	b.set(w)
	waitRoutes(t, r, "3,001 rules", func(t receiver.Table) bool { return t.Len() == 3001 })
	if best, ok := r.Table().Best(longest.Key); !ok || !best.Rule.Equal(longest.Rule) {
		t.Errorf("longest rule arrived as %q, want %q", best.Rule, longest.Rule)
	}
	s := r.Sessions()[0]
	if !s.Extended {
		t.Fatal("session.Extended = false, want extended messages to be negotiated")
	}
	for _, u := range r.Updates() {
		if u.Length > 4096 {
			t.Errorf("update %d has %d octets, want at most 4096", u.Seq, u.Length)
		}
	}
}

// TestRulesFromRoutersAreIgnored checks that rules from a router are neither used nor propagated,
// and do not displace our rules.
//
// The router is an iBGP neighbour and announces its rules with a higher LOCAL_PREF, so they would
// win over ours if they were used.
func TestRulesFromRoutersAreIgnored(t *testing.T) {
	r1 := startRouter(t, func(c *receiver.Config) { c.ASN = ourASN })
	r2 := startRouter(t)
	b := startParallelSpeaker(t)
	theirs := discard(t, "203.0.113.128/25")
	ours := discard(t, "203.0.113.0/25")
	for _, route := range []*wanted.Route{theirs, ours} {
		if err := r1.Announce(receiver.Route{Rule: route.Rule, LocalPref: 200}); err != nil {
			t.Fatal(err)
		}
	}
	w := baseSet(1, routerConfig("r1", r1, func(w *wanted.Router) { w.ASN = ourASN }), routerConfig("r2", r2))
	w.Routes = []*wanted.Route{ours}
	b.set(w)
	for _, r := range []*receiver.Router{r1, r2} {
		waitRoutes(t, r, "our rule", has(ours.Key))
	}
	// A later change must still be sent, and the router's own rules must not be.
	if err := r1.Announce(receiver.Route{Rule: discard(t, "203.0.113.200/32").Rule}); err != nil {
		t.Fatal(err)
	}
	more := discard(t, "2001:db8:1::/48")
	w.Revision, w.Routes = 2, []*wanted.Route{ours, more}
	b.set(w)
	for _, r := range []*receiver.Router{r1, r2} {
		waitRoutes(t, r, "our rules", has(ours.Key, more.Key))
	}
	if h := append(r1.History(theirs.Key), r2.History(theirs.Key)...); len(h) > 0 {
		t.Errorf("history of the router's own rule = %v, want it empty because the rule must not be propagated", h)
	}
	b.set(baseSet(3, w.Routers...))
	for _, r := range []*receiver.Router{r1, r2} {
		waitRoutes(t, r, "nothing", has())
		if announced, withdrawn := r.UpdateCounts(); announced != 2 || withdrawn != 2 {
			t.Errorf("%d rules announced and %d withdrawn, want 2 and 2", announced, withdrawn)
		}
	}
}

// TestRoutesReachOnlyTheirGroupsAndFamilies checks that a route is sent only to the routers that
// are in its groups and have its family enabled, and that it moves when its groups change.
func TestRoutesReachOnlyTheirGroupsAndFamilies(t *testing.T) {
	r1, r2, r3 := startRouter(t), startRouter(t), startRouter(t)
	b := startParallelSpeaker(t)
	group := func(g string) func(*wanted.Router) { return func(w *wanted.Router) { w.Group = g } }
	routers := []wanted.Router{
		routerConfig("r1", r1, group("transit")), routerConfig("r2", r2, group("peering")),
		routerConfig("r3", r3, group("peering"), func(w *wanted.Router) { w.IPv6 = false }),
	}
	a, c, none, six := discard(t, "203.0.113.1/32"), discard(t, "203.0.113.2/32"), discard(t, "203.0.113.3/32"), discard(t, "2001:db8::1/128")
	a.Groups, c.Groups, none.Groups = []string{"transit"}, []string{"transit", "peering"}, nil
	six.Groups = []string{"peering"}
	w := baseSet(1, routers...)
	w.Routes = []*wanted.Route{a, c, none, six}
	b.set(w)
	waitRoutes(t, r1, "transit", has(a.Key, c.Key))
	waitRoutes(t, r2, "peering", has(c.Key, six.Key))
	waitRoutes(t, r3, "peering without IPv6", has(c.Key))

	// Route a moves to peering, and route c leaves it.
	a2, c2 := *a, *c
	a2.Groups, c2.Groups = []string{"peering"}, []string{"transit"}
	w = baseSet(2, routers...)
	w.Routes = []*wanted.Route{&a2, &c2}
	b.set(w)
	waitRoutes(t, r1, "transit after the change", has(c.Key))
	waitRoutes(t, r2, "peering after the change", has(a.Key))
	waitRoutes(t, r3, "peering after the change", has(a.Key))
	waitSettled(t, b, 2)
	if h := append(r1.History(none.Key), r2.History(none.Key)...); len(h) > 0 {
		t.Errorf("history of the route without groups = %v, want it empty", h)
	}

	// A router that is removed from the Set gets a Cease. When it is added again, it gets all its
	// routes.
	w.Revision, w.Routers = 3, routers[:1]
	b.set(w)
	if err := r2.Wait(timeoutContext(t, waitTimeout), func(_ receiver.Table, s []receiver.Session) bool { return !s[0].Down.IsZero() }); err != nil {
		t.Fatal(err)
	}
	if got := r2.Sessions()[0].Why; !strings.Contains(got, "notification 6/3") {
		t.Errorf("the session ended with %q, want Cease, peer de-configured", got)
	}
	w.Revision, w.Routers = 4, routers
	b.set(w)
	waitRoutes(t, r2, "a router that is back", has(a.Key))
	waitSettled(t, b, 4)
}

// TestRoutesExpireAtNotAfterAndLeaseEnd checks that routes are withdrawn at their NotAfter and when
// the lease expires, without a further call of Set.
func TestRoutesExpireAtNotAfterAndLeaseEnd(t *testing.T) {
	r := startRouter(t)
	b := startParallelSpeaker(t)
	to := routerConfig("r1", r)
	short, long := discard(t, "203.0.113.1/32"), discard(t, "203.0.113.2/32")
	short.NotAfter, long.NotAfter = b.clock.in(time.Hour), b.clock.in(3*time.Hour)
	w := baseSet(1, to)
	w.LeaseUntil = b.clock.in(2 * time.Hour)
	w.Routes = []*wanted.Route{short, long}
	b.set(w)
	waitRoutes(t, r, "both", has(short.Key, long.Key))

	b.clock.advance(time.Hour)
	waitRoutes(t, r, "the longer one", has(long.Key))
	b.waitStates("r1", map[flowspec.Key]wanted.RouteState{short.Key: wanted.RouteExpired, long.Key: wanted.RouteSent})
	// Renewing the lease does not bring back the expired route, although it is still in the Set.
	w.Revision, w.LeaseUntil = 2, b.clock.in(90*time.Minute)
	b.set(w)
	waitSettled(t, b, 2)
	b.clock.advance(65 * time.Minute)
	st := b.Status()
	if left := time.Duration(st.LeaseUntil - st.At); left <= 0 || left > 30*time.Minute {
		t.Errorf("lease of %s left, want about 25 min", left)
	}
	if !r.Table().Has(long.Key) {
		t.Error("route was withdrawn before the renewed lease expired, want it still announced")
	}
	b.clock.advance(30 * time.Minute)
	waitRoutes(t, r, "nothing after the lease", has())
	b.waitStates("r1", map[flowspec.Key]wanted.RouteState{short.Key: wanted.RouteExpired, long.Key: wanted.RouteExpired})

	// A new lease brings back the route whose NotAfter has not passed.
	w.Revision, w.LeaseUntil = 3, b.clock.in(time.Hour)
	w.Routes = []*wanted.Route{short, long}
	b.set(w)
	waitRoutes(t, r, "the route with a new lease", has(long.Key))
	again := *long
	// Expires in real time, without advancing the clock.
	again.NotAfter = b.clock.in(time.Second / 2)
	w.Revision, w.Routes = 4, []*wanted.Route{short, &again}
	b.set(w)
	waitRoutes(t, r, "nothing after half a second", has())
}

// TestNewlyRefusedRouteIsWithdrawn checks that an announced route is withdrawn as soon as a Set's
// protected or official prefixes make the guard refuse it.
func TestNewlyRefusedRouteIsWithdrawn(t *testing.T) {
	r := startRouter(t)
	b := startParallelSpeaker(t)
	to := routerConfig("r1", r)
	good, bad := discard(t, "203.0.113.0/25"), discard(t, "203.0.113.128/25")
	w := baseSet(1, to)
	w.Routes = []*wanted.Route{good, bad}
	b.set(w)
	waitRoutes(t, r, "both", has(good.Key, bad.Key))

	w.Revision, w.Protected = 2, []netip.Prefix{netip.MustParsePrefix("203.0.113.200/31")}
	b.set(w)
	waitRoutes(t, r, "only the permitted rule", has(good.Key))
	b.waitStates("r1", map[flowspec.Key]wanted.RouteState{good.Key: wanted.RouteSent, bad.Key: wanted.RouteRefused})
	session := b.session("r1")
	for _, s := range session.Routes {
		want := wanted.RouteStatus{Key: s.Key, State: s.State, Since: s.Since}
		if s.Key == bad.Key {
			want.Refusal, want.Detail = wanted.RefusedProtected, "destination 203.0.113.128/25 overlaps a protected prefix"
		}
		if s != want {
			t.Errorf("route %s: %+v, want %+v", s.Key, s, want)
		}
	}
	if session.Refused != 1 || session.Sent != 1 || session.Wanted != 2 {
		t.Errorf("%d routes refused, %d sent, %d wanted; want 1, 1, 2", session.Refused, session.Sent, session.Wanted)
	}

	// Without official prefixes, the guard refuses every rule.
	w.Revision, w.Protected, w.Official = 3, nil, nil
	b.set(w)
	waitRoutes(t, r, "nothing without official space", has())

	w = baseSet(4, to)
	w.Routes = []*wanted.Route{good, bad}
	b.set(w)
	waitRoutes(t, r, "both again", has(good.Key, bad.Key))
	// The zero Set is rejected and withdraws nothing.
	if err := b.Set(context.Background(), wanted.Set{}); !errors.Is(err, bgp.ErrUnset) {
		t.Errorf("Set(zero Set) = %v, want ErrUnset", err)
	}
	if r.Table().Len() != 2 {
		t.Errorf("after the zero Set: router has %d rules, want 2", r.Table().Len())
	}
}

// TestRouterThatStopsReadingIsReportedAndReset checks that the session of a router that stops
// reading is reported as stuck and then reset, and that another router keeps receiving updates in
// the meantime.
func TestRouterThatStopsReadingIsReportedAndReset(t *testing.T) {
	lazy := startRouter(t, func(c *receiver.Config) { c.ReadBuffer = 4096 })
	brisk := startRouter(t)
	b := startParallelSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) { c.StuckAfter, c.ResetAfter = time.Second, 5*time.Second })
	routers := []wanted.Router{
		routerConfig("brisk", brisk, func(w *wanted.Router) { w.Group = "brisk" }), routerConfig("lazy", lazy),
	}
	// set returns a Set with n rules for the lazy router and a last one for the brisk router.
	set := func(rev uint64, n int) wanted.Set {
		w := baseSet(rev, routers...)
		w.Routes = append(hosts(n), discard(t, "203.0.113.1/32"))
		// A distinct MED forces each rule into its own UPDATE.
		for i := range w.Routes {
			w.Routes[i].MED = uint32(rev)<<16 + uint32(i)
		}
		w.Routes[n].Groups = []string{"brisk"}
		return w
	}
	newest := func(w wanted.Set) func(receiver.Table) bool {
		last := w.Routes[len(w.Routes)-1]
		return func(t receiver.Table) bool {
			best, ok := t.Best(last.Key)
			return ok && best.MED == last.MED
		}
	}
	w := set(1, 10)
	b.set(w)
	waitRoutes(t, lazy, "ten rules", has(keysOf(w.Routes[:10]...)...))
	waitRoutes(t, brisk, "one rule", newest(w))

	lazy.StopReading()
	// Keep sending Sets until the socket buffers to the lazy router are full and its session is
	// reset.
	ctx := timeoutContext(t, waitTimeout)
	served := 0 // sets that reached the brisk router while the other one was stuck
	for rev := uint64(2); b.session("lazy").Resets == 0; rev++ {
		if ctx.Err() != nil {
			t.Fatalf("session of the router that stopped reading = %+v, want a reset before the timeout", b.session("lazy"))
		}
		w = set(rev, 1000)
		b.set(w)
		waitRoutes(t, brisk, "its rule", newest(w))
		if b.session("lazy").State == wanted.SessionStuck {
			served++
		}
	}
	if served == 0 {
		t.Error("0 Sets reached the healthy router while the other one was stuck, want at least 1")
	}
	if got := b.session("lazy").LastError; !strings.Contains(got, "stopped reading") {
		t.Errorf("LastError = %q, want it to contain %q", got, "stopped reading")
	}
	lazy.StartReading()
	waitRoutes(t, lazy, "all rules after the reset", func(t receiver.Table) bool {
		best, ok := t.Best(w.Routes[999].Key)
		return t.Len() == 1000 && ok && best.MED == w.Routes[999].MED
	})
}

// TestRulesReturnSoonAfterSessionLoss checks that a router has its rules again within 5 s of a
// Cease, and of a lost connection.
func TestRulesReturnSoonAfterSessionLoss(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		r := &bgp.FakeRouter{Name: "r1"}
		b := startFakeSpeaker(t, r)
		w := baseSet(1, r.Config(1))
		w.Routes = hosts(100)
		b.set(w)
		checkKeysAfter(t, time.Second, r, keysOf(w.Routes...)...)
		for _, cease := range []bool{true, false} {
			r.EndSession(cease)
			checkKeysAfter(t, 5*time.Second, r, keysOf(w.Routes...)...)
		}
		if got := r.Sessions(); got != 3 {
			t.Errorf("the router had %d sessions, want 3", got)
		}
	})
}

// TestTableIsResentAfterSessionLoss checks that the whole table is soon sent again after a reset by
// the router and after a lost connection.
func TestTableIsResentAfterSessionLoss(t *testing.T) {
	r := startRouter(t)
	b := startParallelSpeaker(t)
	w := baseSet(1, routerConfig("r1", r))
	w.Routes = hosts(100)
	b.set(w)
	all := func(t receiver.Table) bool { return t.Len() == 100 }
	waitRoutes(t, r, "100 rules", all)
	// Session 1 ends with a Cease (administrative reset), and session 2 with a lost connection.
	for i, c := range []struct {
		end  func(receiver.SessionID) error
		want string
	}{
		{func(id receiver.SessionID) error { return r.Reset(id, receiver.Notification{Code: 6, Subcode: 4}) }, "the router ended the session"},
		{r.DropConnection, "the connection broke"},
	} {
		if err := c.end(receiver.SessionID(i + 1)); err != nil {
			t.Fatal(err)
		}
		waitSessionDown(t, r, i+1)
		waitRoutes(t, r, "100 rules again", all)
		if got := b.session("r1").LastError; !strings.Contains(got, c.want) {
			t.Errorf("after session loss %d: LastError = %q, want it to contain %q", i, got, c.want)
		}
	}
	// Later changes are still sent.
	w.Revision, w.Routes = 2, w.Routes[50:]
	b.set(w)
	waitRoutes(t, r, "50 rules", has(keysOf(w.Routes...)...))
	waitSettled(t, b, 2)
	waitStatus(t, b, "50 rules sent", func() bool { return b.session("r1").Sent == 50 })
}

// TestGracefulRestartKeepsRulesOverRepeatedLoss checks that a router with graceful restart keeps
// the rules over three lost connections in a row, not only over the first.
func TestGracefulRestartKeepsRulesOverRepeatedLoss(t *testing.T) {
	r := startRouter(t, func(c *receiver.Config) { c.Restart = time.Minute })
	b := startParallelSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) { c.RestartTime = time.Minute })
	w := baseSet(1, routerConfig("r1", r))
	w.Routes = hosts(100)
	b.set(w)
	waitRoutes(t, r, "100 rules", has(keysOf(w.Routes...)...))
	for id := range receiver.SessionID(3) {
		if err := r.DropConnection(id + 1); err != nil {
			t.Fatal(err)
		}
		waitRoutes(t, r, "100 rules of the next session", func(table receiver.Table) bool {
			return !slices.ContainsFunc(w.Routes, func(route *wanted.Route) bool {
				paths := table.Paths(route.Key)
				return len(paths) != 1 || paths[0].Session != id+2
			})
		})
	}
	for _, route := range w.Routes {
		if gaps := r.AbsentIntervals(route.Key); len(gaps) > 0 {
			t.Fatalf("rule %s was absent from the router during %v, want no gap", route.Key, gaps)
		}
	}
}

// TestRouterWithoutEndOfRIBReceivesRules checks that the speaker does not wait for the End-of-RIB
// of a router that offers graceful restart but never sends one.
func TestRouterWithoutEndOfRIBReceivesRules(t *testing.T) {
	r := startRouter(t, func(c *receiver.Config) { c.Restart, c.NoEndOfRIB = time.Minute, true })
	b := startParallelSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) { c.RestartTime = time.Minute })
	w := baseSet(1, routerConfig("r1", r))
	w.Routes = hosts(3)
	b.set(w)
	waitRoutes(t, r, "three rules", has(keysOf(w.Routes...)...))
}

// TestLastErrorExplainsWhySessionIsDown checks that the status names the likely cause for a refused
// connection, a wrong AS, an MD5 mismatch and a TTL security mismatch, and that it never contains a
// password.
func TestLastErrorExplainsWhySessionIsDown(t *testing.T) {
	closed := startRouter(t)
	quiet := routerConfig("refusing", closed)
	quiet.Address = netip.MustParseAddr("127.0.0.99") // nothing listens on this address
	wrongAS := startRouter(t, func(c *receiver.Config) { c.ASN = 65099 })
	password := startRouter(t)
	noFlowSpec := startRouter(t, func(c *receiver.Config) { c.Families = []flowspec.Family{flowspec.IPv6} })
	b := startParallelSpeaker(t)
	w := baseSet(1, quiet, routerConfig("wrong-as", wrongAS),
		routerConfig("password", password, func(r *wanted.Router) { r.Password = "s3cret" }),
		routerConfig("ttl", startRouter(t), func(r *wanted.Router) { r.TTLSecurity = true }),
		routerConfig("only-v6", noFlowSpec))
	w.Routes = []*wanted.Route{discard(t, "203.0.113.1/32"), discard(t, "2001:db8::1/128")}
	b.set(w)
	waitRoutes(t, noFlowSpec, "the IPv6 rule", has(w.Routes[1].Key))
	for name, want := range map[string]string{
		"refusing": "refuses connections",
		"wrong-as": "wrong AS",
		"password": "MD5 passwords differ",
		"ttl":      "TTL security",
	} {
		waitStatus(t, b, name, func() bool {
			return strings.Contains(b.session(name).LastError, want)
		})
	}
	st := b.Status()
	if text := fmt.Sprintf("%+v", st); strings.Contains(text, "s3cret") {
		t.Errorf("status contains the password, want it omitted: %s", text)
	}
	for _, p := range st.Sessions {
		name := p.Router.Name
		if up := name == "only-v6"; up != (p.State == wanted.SessionEstablished) || p.Since.IsZero() || up != p.LastErrorAt.IsZero() {
			t.Errorf("router %q: State = %s, Since = %s, LastErrorAt = %s; want established = %t, a non-zero Since, and an error time only if down", name, p.State, p.Since, p.LastErrorAt, up)
		}
	}
	// The status shows the negotiated families, not the configured ones.
	if got := b.session("only-v6").Families; !slices.Equal(got, []flowspec.Family{flowspec.IPv6}) {
		t.Errorf("Families of router only-v6 = %v, want only IPv6", got)
	}
	b.waitStates("only-v6", map[flowspec.Key]wanted.RouteState{
		w.Routes[0].Key: wanted.RouteNoFamily, w.Routes[1].Key: wanted.RouteSent,
	})
	b.waitStates("refusing", map[flowspec.Key]wanted.RouteState{
		w.Routes[0].Key: wanted.RouteNoSession, w.Routes[1].Key: wanted.RouteNoSession,
	})
}

// TestRouterPrefersNewerActionOverStaleNode checks that a router prefers the newer action to the
// one that a stale node still announces, because the newest committed action has the lowest MED.
func TestRouterPrefersNewerActionOverStaleNode(t *testing.T) {
	r := startRouter(t)
	// The stale node has the lower router ID and announces first, so it would win if the MEDs were
	// equal.
	stale, err := receiver.NewRouter(receiver.Config{ASN: ourASN, RouterID: netip.MustParseAddr("192.0.2.50")})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- stale.Run(ctx) }()
	defer func() {
		cancel()
		<-done
	}()
	p := netip.MustParsePrefix("203.0.113.0/24")
	old := route(p, flowspec.RateLimit(125_000))
	// The MED is the maximum value minus a number that grows with each commit: 100 here and 101 for
	// the newer action.
	old.MED = 1<<32 - 1 - 100
	if err := stale.Announce(receiver.Route{Rule: old.Rule, MED: old.MED, HasMED: true}); err != nil {
		t.Fatal(err)
	}
	if err := stale.Dial(ctx, r.Addr()); err != nil {
		t.Fatal(err)
	}
	waitRoutes(t, r, "the stale node's rule", has(old.Key))

	b := startParallelSpeaker(t)
	w := baseSet(1, routerConfig("r1", r))
	w.Routes = []*wanted.Route{old}
	both := func(t receiver.Table) bool { return len(t.Paths(old.Key)) == 2 }
	b.set(w)
	waitRoutes(t, r, "both nodes at the older action", both)
	if best, _ := r.Table().Best(old.Key); best.From != netip.MustParseAddr("192.0.2.50") {
		t.Fatalf("at equal MED the best path is from %s, want the stale node 192.0.2.50, or the test proves nothing", best.From)
	}
	newer := route(p, flowspec.Discard())
	newer.MED = 1<<32 - 1 - 101
	w.Revision, w.Routes = 2, []*wanted.Route{newer}
	b.set(w)
	waitRoutes(t, r, "the newer action as best path", func(t receiver.Table) bool {
		best, ok := t.Best(old.Key)
		return ok && best.Rule.Actions[0].Discards() && best.MED == newer.MED
	})
	if gaps := r.AbsentIntervals(old.Key); len(gaps) > 0 {
		t.Errorf("rule was absent from the router during %v, want no gap", gaps)
	}
}

// TestStopLeavesNoRulesMetricsOrGoroutines checks that a stopped speaker leaves no rules at the
// router, no registered metrics and no goroutines, and rejects further calls of Set and Run.
func TestStopLeavesNoRulesMetricsOrGoroutines(t *testing.T) {
	r := startRouter(t)
	before := runtime.NumGoroutine()
	reg := prometheus.NewRegistry()
	b := startSpeaker(t, func(_ *bgp.Config, d *bgp.Deps) { d.Registerer = reg })
	w := baseSet(1, routerConfig("r1", r))
	w.Routes = hosts(10)
	b.set(w)
	waitRoutes(t, r, "ten rules", has(keysOf(w.Routes...)...))
	waitStatus(t, b, "ten rules sent", func() bool { return b.session("r1").Sent == 10 })
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]float64{}
	for _, f := range families {
		m := f.GetMetric()[0]
		seen[f.GetName()] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
	}
	for name, want := range map[string]float64{
		"tidegate_bgp_session_established": 1, "tidegate_bgp_session_stuck": 0, "tidegate_bgp_revision": 1,
		"tidegate_bgp_announcements_total": 10, "tidegate_bgp_guard_refusals_total": 0,
	} {
		if got, ok := seen[name]; !ok || got != want {
			t.Errorf("metric %s = %v (present: %t), want %v", name, got, ok, want)
		}
	}

	b.stop()
	waitRoutes(t, r, "nothing after the stop", has())
	if err := b.Set(context.Background(), baseSet(2)); !errors.Is(err, bgp.ErrStopped) {
		t.Errorf("Set after Run = %v, want ErrStopped", err)
	}
	if err := b.Run(context.Background()); !errors.Is(err, bgp.ErrAlreadyRan) {
		t.Errorf("second Run = %v, want ErrAlreadyRan", err)
	}
	if families, err := reg.Gather(); err != nil || len(families) > 0 {
		t.Errorf("after the stop: Gather() = %d metric families, %v; want 0, nil", len(families), err)
	}
	// Some goroutines exit shortly after Run has returned.
	deadline := time.Now().Add(5 * time.Second)
	for runtime.NumGoroutine() > before+2 && time.Now().Before(deadline) {
		// Goroutines of the test router's ended session may linger.
		runtime.Gosched()
	}
	if after := runtime.NumGoroutine(); after > before+2 {
		buf := make([]byte, 1<<20)
		t.Errorf("%d goroutines before the start and %d after the stop, want at most 2 more\n%s", before, after, buf[:runtime.Stack(buf, true)])
	}
}
