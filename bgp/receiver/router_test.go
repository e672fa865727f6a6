package receiver

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

func startRouter(t *testing.T, cfg Config) *Router {
	t.Helper()
	r, err := NewRouter(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	return r
}

func discard(t *testing.T, text string) flowspec.Rule {
	t.Helper()
	p := netip.MustParsePrefix(text)
	f := flowspec.IPv6
	if p.Addr().Is4() {
		f = flowspec.IPv4
	}
	m, err := flowspec.NewMatch(f, flowspec.Destination(p))
	if err != nil {
		t.Fatal(err)
	}
	return flowspec.Rule{Match: m, Actions: []flowspec.Action{flowspec.Discard()}}
}

func timeoutContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	t.Cleanup(cancel)
	return ctx
}

func id(s string) netip.Addr { return netip.MustParseAddr(s) }

// TestRouterTracksRoutesOfTwoSpeakers connects two Routers that act as speakers to a third one. It
// checks the third Router's table, best path selection, withdrawal, the history and a session
// reset.
func TestRouterTracksRoutesOfTwoSpeakers(t *testing.T) {
	r := startRouter(t, Config{ASN: 65010, RouterID: id("192.0.2.1"), KeepUpdates: true})
	a := startRouter(t, Config{ASN: 65001, RouterID: id("192.0.2.2")})
	b := startRouter(t, Config{ASN: 65001, RouterID: id("192.0.2.3"), Families: []flowspec.Family{flowspec.IPv4}})
	rule := discard(t, "203.0.113.0/24")
	six := discard(t, "2001:db8::/48")
	key := rule.Match.Key()
	for _, s := range []struct {
		*Router
		med uint32
	}{{a, 200}, {b, 100}} {
		for _, rule := range []flowspec.Rule{rule, six} {
			if err := s.Announce(Route{Rule: rule, MED: s.med, HasMED: true}); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.Dial(timeoutContext(t), r.Addr()); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.WaitRoutes(timeoutContext(t), func(t Table) bool { return len(t.Paths(key)) == 2 && t.Has(six.Match.Key()) }); err != nil {
		t.Fatal(err)
	}
	if n := len(r.Table().Paths(six.Match.Key())); n != 1 {
		t.Errorf("got %d paths for the IPv6 rule, want 1 because b does not offer IPv6", n)
	}
	best, _ := r.Table().Best(key)
	if best.From != id("192.0.2.3") || best.MED != 100 || !best.External || !cmp.Equal(best.ASPath, []flowspec.ASN{65001}) {
		t.Errorf("Best() = %+v, want the eBGP path from 192.0.2.3 with MED 100 and AS path 65001", best)
	}

	// After b's withdrawal, a's path remains.
	if err := b.Withdraw(rule.Match); err != nil {
		t.Fatal(err)
	}
	if err := r.WaitRoutes(timeoutContext(t), func(t Table) bool { return len(t.Paths(key)) == 1 }); err != nil {
		t.Fatal(err)
	}
	if gaps := r.AbsentIntervals(key); len(gaps) != 0 {
		t.Errorf("AbsentIntervals() = %v, want no intervals while one session announces the rule", gaps)
	}
	// Resetting a's session (6/4 is Cease, Administrative Reset) removes the last path.
	s, err := r.WaitSession(timeoutContext(t), id("192.0.2.2"))
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Reset(s.ID, Notification{6, 4}); err != nil {
		t.Fatal(err)
	}
	if err := r.WaitRoutes(timeoutContext(t), func(t Table) bool { return !t.Has(key) }); err != nil {
		t.Fatal(err)
	}
	if gaps := r.AbsentIntervals(key); len(gaps) != 1 || !gaps[0].End.IsZero() {
		t.Errorf("after the reset: AbsentIntervals() = %v, want one open interval", gaps)
	}
	if err := r.Reset(s.ID, Notification{6, 4}); !errors.Is(err, ErrNoSession) {
		t.Errorf("Reset(ended session) = %v, want ErrNoSession", err)
	}
	if err := a.Wait(timeoutContext(t), func(_ Table, s []Session) bool { return len(s) == 1 && s[0].Why != "" }); err != nil {
		t.Fatal(err)
	}
	if got := a.Sessions()[0].Why; got != "received\nnotification 6/4" {
		t.Errorf("a's session ended with %q, want \"received\\nnotification 6/4\"", got)
	}
	// Speaker a announced two rules, and b announced one and withdrew it.
	if announced, withdrawn := r.UpdateCounts(); announced != 3 || withdrawn != 1 || len(r.Updates()) != 4 {
		t.Errorf("got %d announced, %d withdrawn, %d updates; want 3, 1, 4", announced, withdrawn, len(r.Updates()))
	}
}

// TestStopReadingKeepsSessionAndDelaysUpdates checks that a router that stops reading keeps its
// session, and receives all updates after StartReading.
func TestStopReadingKeepsSessionAndDelaysUpdates(t *testing.T) {
	r := startRouter(t, Config{ASN: 65010, RouterID: id("192.0.2.1"), HoldTime: 3 * time.Second})
	a := startRouter(t, Config{ASN: 65010, RouterID: id("192.0.2.2")})
	if err := a.Dial(timeoutContext(t), r.Addr()); err != nil {
		t.Fatal(err)
	}
	if _, err := r.WaitSession(timeoutContext(t), id("192.0.2.2")); err != nil {
		t.Fatal(err)
	}
	first := discard(t, "203.0.113.0/25")
	r.StopReading()
	for _, rule := range []flowspec.Rule{first, discard(t, "203.0.113.128/25")} {
		if err := a.Announce(Route{Rule: rule}); err != nil {
			t.Fatal(err)
		}
	}
	// One message may still be read if a read was in progress when StopReading was called.
	if n := r.Table().Len(); n > 1 {
		t.Errorf("after StopReading: got %d rules, want at most 1", n)
	}
	r.StartReading()
	if err := r.WaitRoutes(timeoutContext(t), func(t Table) bool { return t.Len() == 2 }); err != nil {
		t.Fatal(err)
	}
	if best, _ := r.Table().Best(first.Match.Key()); best.External || best.LocalPref != 100 || len(best.ASPath) != 0 {
		t.Errorf("Best() = %+v, want an iBGP route with LOCAL_PREF 100 and an empty AS path", best)
	}
}

// TestBestPathSelectionFollowsRFC4271 checks the order of the steps of best path selection (RFC
// 4271 section 9.1.2.2). In each row, the named step decides between the two routes.
func TestBestPathSelectionFollowsRFC4271(t *testing.T) {
	from := id("192.0.2.9")
	base := Route{ASPath: []flowspec.ASN{1}, MED: 10, From: from, Session: 5}
	// The two functions of a row modify copies of base. Most rows also give the better route a
	// disadvantage in a later step, such as a higher MED, which must not count.
	for _, c := range []struct {
		name   string
		better func(*Route)
		worse  func(*Route)
	}{
		{"higher local preference", func(r *Route) { r.LocalPref = 200; r.MED = 99 }, func(r *Route) { r.LocalPref = 100 }},
		{"shorter AS path", func(r *Route) { r.MED = 99 }, func(r *Route) { r.ASPath = []flowspec.ASN{1, 2} }},
		{"lower origin", func(r *Route) { r.MED = 99 }, func(r *Route) { r.Origin = 2 }},
		{"lower MED", func(r *Route) { r.MED = 9; r.From = id("192.0.2.10") }, func(*Route) {}},
		{"MED of another AS does not count", func(r *Route) { r.MED = 99; r.From = id("192.0.2.1") }, func(r *Route) { r.ASPath = []flowspec.ASN{2} }},
		{"eBGP", func(r *Route) { r.External = true; r.From = id("192.0.2.10") }, func(*Route) {}},
		{"lower router id", func(r *Route) { r.From = id("192.0.2.8"); r.Session = 6 }, func(*Route) {}},
		{"older session", func(r *Route) { r.Session = 4 }, func(*Route) {}},
	} {
		t.Run(c.name, func(t *testing.T) {
			better, worse := base, base
			c.better(&better)
			c.worse(&worse)
			if comparePaths(better, worse) >= 0 || comparePaths(worse, better) <= 0 {
				t.Errorf("comparePaths(better, worse) = %d, reversed = %d; want negative and positive", comparePaths(better, worse), comparePaths(worse, better))
			}
		})
	}
}

// TestOpenAndUpdateRoundTrip checks that an OPEN, an announcement and a withdrawal are parsed as
// they were encoded, and that every truncation of the withdrawal is rejected.
func TestOpenAndUpdateRoundTrip(t *testing.T) {
	o := openMessage{asn: 4_200_000_000, holdTime: 90 * time.Second, routerID: id("192.0.2.7"), families: []flowspec.Family{1, 2}, unicast: []flowspec.Family{2}, extended: true}
	got, err := parseOpen(o.marshal())
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(o, got, cmp.AllowUnexported(openMessage{}), cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); diff != "" {
		t.Errorf("OPEN (-want +got):\n%s", diff)
	}
	rule := discard(t, "203.0.113.0/24")
	body, err := marshalAnnouncement(Route{Rule: rule, MED: 7, HasMED: true}, 65001, true)
	if err != nil {
		t.Fatal(err)
	}
	u, err := parseUpdate(body, false)
	if err != nil {
		t.Fatal(err)
	}
	if len(u.routes) != 1 || u.routes[0].MED != 7 || u.routes[0].Key != rule.Match.Key() || !u.routes[0].Rule.Equal(rule) {
		t.Errorf("parseUpdate() routes = %+v, want one route for %q with MED 7", u.routes, rule)
	}
	if body, err = marshalWithdrawal(rule.Match); err != nil {
		t.Fatal(err)
	}
	if u, err = parseUpdate(body, false); err != nil || !slices.Equal(u.withdrawn, []flowspec.Key{rule.Match.Key()}) {
		t.Errorf("parseUpdate(withdrawal) = %+v, %v; want %q withdrawn", u, err, rule.Match)
	}
	for n := range body {
		if _, err := parseUpdate(body[:n], false); err == nil {
			t.Errorf("parseUpdate(first %d octets of an UPDATE) succeeded, want an error", n)
		}
	}
}

// TestActionCommunitiesRoundTrip checks that a rule's actions are encoded in two path attributes
// (extended and IPv6 extended communities), and are decoded in the order of their types.
func TestActionCommunitiesRoundTrip(t *testing.T) {
	rule := discard(t, "2001:db8::/48")
	rule.Actions = []flowspec.Action{
		flowspec.RateLimit(1000), flowspec.Redirect(flowspec.RouteTargetAddress(id("2001:db8::1"), 9)), flowspec.Mark(8),
	}
	body, err := marshalAnnouncement(Route{Rule: rule}, 65001, true)
	if err != nil {
		t.Fatal(err)
	}
	u, err := parseUpdate(body, false)
	if err != nil || len(u.routes) != 1 {
		t.Fatalf("parseUpdate() = %d routes, %v; want 1 route", len(u.routes), err)
	}
	got := u.routes[0]
	if !got.Rule.Equal(rule) || len(got.Extended) != 2 || len(got.Extended6) != 1 {
		t.Errorf("got rule %q with communities %x and IPv6 communities %x, want %q with 2 and 1", got.Rule, got.Extended, got.Extended6, rule)
	}
	// A community in attribute 25 has 20 octets, so 19 are invalid.
	if _, err := parseUpdate(append([]byte{0, 0, 0, 22, 0xc0, 25, 19}, make([]byte, 19)...), false); err == nil {
		t.Error("parseUpdate(IPv6 extended community of 19 octets) succeeded, want an error")
	}
}

// TestUnicastUpdatesAreEncodedAndParsed checks the wire encoding of a unicast route of each family,
// the parsing of announcements and withdrawals, and the rejection of malformed ones.
func TestUnicastUpdatesAreEncodedAndParsed(t *testing.T) {
	for _, c := range []struct {
		name              string
		route             Route
		announce, retract []byte // UPDATE bodies that announce and withdraw the route
	}{
		{
			"IPv4 in the fields of RFC 4271",
			Route{Prefix: netip.MustParsePrefix("203.0.113.7/32"), NextHop: id("192.0.2.66"), MED: 7, HasMED: true, Communities: []uint32{0xffff029a}},
			[]byte{
				0, 0, // no withdrawn routes
				0, 39, // path attributes
				0x50, 1, 0, 1, 0, // ORIGIN IGP
				0x50, 2, 0, 6, 2, 1, 0, 0, 0xfd, 0xe9, // AS_PATH 65001
				0x90, 4, 0, 4, 0, 0, 0, 7, // MULTI_EXIT_DISC 7
				0xd0, 8, 0, 4, 0xff, 0xff, 0x02, 0x9a, // COMMUNITIES: BLACKHOLE
				0x50, 3, 0, 4, 192, 0, 2, 66, // NEXT_HOP
				32, 203, 0, 113, 7, // NLRI
			},
			[]byte{0, 5, 32, 203, 0, 113, 7, 0, 0},
		},
		{
			"IPv6 in MP_REACH_NLRI",
			Route{Prefix: netip.MustParsePrefix("2001:db8::/33"), NextHop: id("100::1")},
			[]byte{
				0, 0,
				0, 46,
				0x50, 1, 0, 1, 0,
				0x50, 2, 0, 6, 2, 1, 0, 0, 0xfd, 0xe9,
				0x90, 14, 0, 27, 0, 2, 1, 16, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 33, 0x20, 0x01, 0x0d, 0xb8, 0,
			},
			[]byte{0, 0, 0, 13, 0x90, 15, 0, 9, 0, 2, 1, 33, 0x20, 0x01, 0x0d, 0xb8, 0},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.route.Unicast = true
			body, err := marshalAnnouncement(c.route, 65001, true)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(c.announce, body); diff != "" {
				t.Errorf("UPDATE (-want +got):\n%s", diff)
			}
			want := c.route.withPrefix(c.route.Prefix)
			want.ASPath = []flowspec.ASN{65001}
			if !want.Prefix.Addr().Is4() {
				want.NextHopLength = 16
			}
			u, err := parseUpdate(body, false)
			if err != nil {
				t.Fatal(err)
			}
			same := cmp.Options{cmp.Comparer(func(a, b netip.Addr) bool { return a == b }), cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })}
			if diff := cmp.Diff([]Route{want}, u.routes, same); diff != "" {
				t.Errorf("routes (-want +got):\n%s", diff)
			}
			if u, err = parseUpdate(c.retract, false); err != nil || !slices.Equal(u.withdrawn, []flowspec.Key{want.Key}) || u.endOfRIB != 0 {
				t.Errorf("parseUpdate(withdrawal) = %+v, %v; want %s withdrawn and no End-of-RIB", u, err, want.Prefix)
			}
		})
	}
	for _, b := range [][]byte{
		{0, 2, 33, 1, 0, 0},                      // 33 bits
		{0, 2, 24, 1, 0, 0},                      // too few octets
		{0, 0, 0, 0, 8},                          // NLRI without octets
		{0, 0, 0, 6, 0x80, 15, 3, 0, 3, 1},       // AFI 3
		{0, 0, 0, 8, 0x80, 14, 5, 0, 1, 1, 0, 0}, // no next hop
		{0, 0, 0, 8, 0x80, 14, 5, 0, 1, 2, 0, 0}, // multicast
	} {
		if u, err := parseUpdate(b, false); err == nil {
			t.Errorf("parseUpdate(%x) = %+v, want an error", b, u)
		}
	}
}

// TestSessionCarriesOnlyNegotiatedFamilies checks that a session carries only the FlowSpec and
// unicast families that both sides offer, and that Matching skips unicast routes.
func TestSessionCarriesOnlyNegotiatedFamilies(t *testing.T) {
	r := startRouter(t, Config{ASN: 65010, RouterID: id("192.0.2.1"), Families: []flowspec.Family{flowspec.IPv4}, Unicast: []flowspec.Family{flowspec.IPv4, flowspec.IPv6}})
	// With only Unicast set, a offers no FlowSpec family, so IPv4 unicast is the only common
	// family.
	a := startRouter(t, Config{ASN: 65010, RouterID: id("192.0.2.2"), Unicast: []flowspec.Family{flowspec.IPv4}})
	route := Route{Unicast: true, Prefix: netip.MustParsePrefix("203.0.113.7/32"), NextHop: id("192.0.2.66")}
	six := Route{Unicast: true, Prefix: netip.MustParsePrefix("2001:db8::1/128"), NextHop: id("100::1")}
	for _, route := range []Route{six, {Rule: discard(t, "203.0.113.7/32")}, route} {
		if err := a.Announce(route); err != nil {
			t.Fatal(err)
		}
	}
	if err := a.Dial(timeoutContext(t), r.Addr()); err != nil {
		t.Fatal(err)
	}
	if err := r.WaitRoutes(timeoutContext(t), func(t Table) bool { return t.Has(unicastKey(route.Prefix)) }); err != nil {
		t.Fatal(err)
	}
	s := r.Sessions()[0]
	if r.Table().Len() != 1 || len(s.Families) != 0 || !slices.Equal(s.Unicast, []flowspec.Family{flowspec.IPv4}) {
		t.Errorf("got %d routes and session %+v, want 1 route and IPv4 unicast as the only family", r.Table().Len(), s)
	}
	r.Table().Matching(&flowspec.Packet{Dst: route.Prefix.Addr()}, func(got Route) bool {
		t.Errorf("Matching returned the unicast route %+v, want it skipped", got)
		return true
	})
	if err := a.Announce(Route{Unicast: true}); err == nil {
		t.Error("Announce(unicast route without a prefix) succeeded, want an error")
	}
}

// FuzzParseUpdate checks that parseUpdate finds the same number of routes with and without decoding
// the rules, and that each route has the key of its match or prefix.
func FuzzParseUpdate(f *testing.F) {
	f.Fuzz(func(t *testing.T, b []byte) {
		u, err := parseUpdate(b, false)
		if cut, cerr := parseUpdate(b, true); err == nil && (cerr != nil || len(cut.keys)+len(cut.routes) != len(u.routes)) {
			t.Fatalf("parseUpdate returned %d routes, but with keysOnly %d keys, %d routes and error %v; want the same total", len(u.routes), len(cut.keys), len(cut.routes), cerr)
		}
		if err != nil {
			return
		}
		for _, r := range u.routes {
			if want := r.Rule.Match.Key(); !r.Unicast && r.Key != want || r.Unicast && r.Key != unicastKey(r.Prefix) {
				t.Errorf("route %q has key %s, want the key of its match or unicast prefix", r.Rule, r.Key)
			}
		}
	})
}

// FuzzParseOpen checks that parseOpen accepts no OPEN with a zero router ID, or with a hold time of
// one or two seconds.
func FuzzParseOpen(f *testing.F) {
	f.Fuzz(func(t *testing.T, b []byte) {
		o, err := parseOpen(b)
		if err != nil {
			return
		}
		if !o.routerID.Is4() || o.routerID.IsUnspecified() || o.holdTime == time.Second || o.holdTime == 2*time.Second {
			t.Errorf("parseOpen accepted %+v, want a non-zero IPv4 router ID and a hold time other than 1 or 2 s", o)
		}
	})
}

// FuzzReadMessage checks that a message that readMessage accepts is within the length limit, and
// encodes to the same octets again.
func FuzzReadMessage(f *testing.F) {
	f.Fuzz(func(t *testing.T, b []byte) {
		kind, body, err := readMessage(bytes.NewReader(b), maxMessageLength)
		if err != nil {
			return
		}
		if got := marshalMessage(kind, body); !bytes.Equal(got, b[:len(got)]) || len(got) > maxMessageLength {
			t.Errorf("re-encoded message = %x, want a prefix of the input %x of at most %d octets", got, b, maxMessageLength)
		}
	})
}

// TestSendTransmitsUpdateBodyUnchanged checks that Send transmits an UPDATE body unchanged. The
// peer accepts a valid body and answers a truncated one with a NOTIFICATION.
func TestSendTransmitsUpdateBodyUnchanged(t *testing.T) {
	r := startRouter(t, Config{ASN: 65010, RouterID: id("192.0.2.1")})
	a := startRouter(t, Config{ASN: 65001, RouterID: id("192.0.2.2")})
	if err := a.Dial(timeoutContext(t), r.Addr()); err != nil {
		t.Fatal(err)
	}
	s, err := a.WaitSession(timeoutContext(t), id("192.0.2.1"))
	if err != nil {
		t.Fatal(err)
	}
	rule := discard(t, "203.0.113.0/24")
	body, err := marshalAnnouncement(Route{Rule: rule}, 65001, true)
	if err != nil {
		t.Fatal(err)
	}
	if err := a.Send(s.ID, body); err != nil {
		t.Fatal(err)
	}
	if err := r.WaitRoutes(timeoutContext(t), func(t Table) bool { return t.Has(rule.Match.Key()) }); err != nil {
		t.Fatal(err)
	}
	// The truncated body must end the session with an UPDATE Message Error (code 3).
	if err := a.Send(s.ID, body[:len(body)-1]); err != nil {
		t.Fatal(err)
	}
	if err := a.Wait(timeoutContext(t), func(_ Table, s []Session) bool { return s[0].Why != "" }); err != nil {
		t.Fatal(err)
	}
	if got := a.Sessions()[0].Why; got != "received\nnotification 3/0" {
		t.Errorf("the session ended with %q, want \"received\\nnotification 3/0\"", got)
	}
	if err := a.Send(s.ID, body); !errors.Is(err, ErrNoSession) {
		t.Errorf("Send(ended session) = %v, want ErrNoSession", err)
	}
}
