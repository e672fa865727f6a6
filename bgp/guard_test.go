package bgp

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

func prefixes(list ...string) []netip.Prefix {
	var out []netip.Prefix
	for _, s := range list {
		out = append(out, netip.MustParsePrefix(s))
	}
	return out
}

// TestGuardSelfTestDetectsBrokenGuards checks that selfTestGuard accepts the real guard, and
// detects each of several deliberately broken guards.
func TestGuardSelfTestDetectsBrokenGuards(t *testing.T) {
	if err := selfTestGuard((*guard).check); err != nil {
		t.Fatalf("selfTestGuard(real guard) = %v, want nil", err)
	}
	// forgets returns a guard that omits the refusals that have the given code and whose text
	// contains about.
	forgets := func(code wanted.RefusalCode, about string) guardCheckFunc {
		return func(g *guard, k wanted.Kind, m flowspec.Match, ask *upstreamRequest) *refusal {
			if r := g.check(k, m, ask); r == nil || r.code != code || !strings.Contains(r.text, about) {
				return r
			}
			return nil
		}
	}
	for name, broken := range map[string]guardCheckFunc{
		"passes everything": func(*guard, wanted.Kind, flowspec.Match, *upstreamRequest) *refusal { return nil },
		"refuses everything": func(*guard, wanted.Kind, flowspec.Match, *upstreamRequest) *refusal {
			return newRefusal(wanted.RefusedInternal, "no")
		},
		"forgets protected":          forgets(wanted.RefusedProtected, ""),
		"forgets built-in":           forgets(wanted.RefusedBuiltIn, ""),
		"forgets the offset":         forgets(wanted.RefusedOffset, ""),
		"forgets the length of RTBH": forgets(wanted.RefusedTooShort, ""),
		"allows any length for RTBH": func(g *guard, k wanted.Kind, m flowspec.Match, ask *upstreamRequest) *refusal {
			if k == wanted.RTBH {
				k = wanted.FlowSpec
			}
			return g.check(k, m, ask)
		},
		"checks only the length of RTBH routes": func(g *guard, k wanted.Kind, m flowspec.Match, ask *upstreamRequest) *refusal {
			if k == wanted.RTBH && g != nil && g.hasOfficial && m.Components != nil {
				return g.checkRTBHLength(m.Components[0].Prefix)
			}
			return g.check(k, m, ask)
		},
		"accepts any kind": func(g *guard, k wanted.Kind, m flowspec.Match, ask *upstreamRequest) *refusal {
			if k != wanted.RTBH && k != wanted.Upstream {
				k = wanted.FlowSpec
			}
			return g.check(k, m, ask)
		},
		"allows everything without official prefixes": func(g *guard, k wanted.Kind, m flowspec.Match, ask *upstreamRequest) *refusal {
			if g == nil || !g.hasOfficial {
				return nil
			}
			return g.check(k, m, ask)
		},
		"allows an upstream request for more than a host": forgets(wanted.RefusedUpstream, "more than one address"),
		"allows an upstream request for protected space":  guardMissingRefusal(wanted.Upstream, wanted.RefusedProtected),
		"allows an upstream request for foreign space":    guardMissingRefusal(wanted.Upstream, wanted.RefusedNotOfficial),
		"accepts a route without upstreams":               forgets(wanted.RefusedUpstream, "does not specify an upstream"),
		"accepts unknown upstreams":                       forgets(wanted.RefusedUpstream, "is not defined"),
		"accepts a router without a link to the upstream": forgets(wanted.RefusedUpstream, "is not listed for upstream"),
		"accepts the tag of another upstream":             forgets(wanted.RefusedUpstream, "lacks the tag"),
		"accepts a well-known tag":                        forgets(wanted.RefusedUpstream, "is a well-known community"),
		"accepts an extended tag":                         forgets(wanted.RefusedUpstream, "neither a standard nor a large"),
		"accepts tags of additional upstreams":            forgets(wanted.RefusedUpstream, "which was not requested"),
	} {
		t.Run(name, func(t *testing.T) {
			if err := selfTestGuard(broken); !errors.Is(err, ErrGuardToothless) {
				t.Errorf("selfTestGuard = %v, want ErrGuardToothless", err)
			}
		})
	}
}

// guardMissingRefusal returns a broken guard check that omits refusals with the given code for
// routes of the given kind.
func guardMissingRefusal(kind wanted.Kind, code wanted.RefusalCode) guardCheckFunc {
	return func(g *guard, k wanted.Kind, m flowspec.Match, ask *upstreamRequest) *refusal {
		if r := g.check(k, m, ask); r == nil || k != kind || r.code != code {
			return r
		}
		return nil
	}
}

// TestRunFailsIfSafetyCheckAcceptsEveryRoute checks that the speaker does not start, and returns
// ErrGuardToothless, if its safety check accepts every route.
func TestRunFailsIfSafetyCheckAcceptsEveryRoute(t *testing.T) {
	s, err := New(Config{ASN: 1, RouterID: netip.MustParseAddr("192.0.2.1")}, Deps{Elapsed: func() wanted.Instant { return 1 }})
	if err != nil {
		t.Fatal(err)
	}
	err = s.run(context.Background(), func(*guard, wanted.Kind, flowspec.Match, *upstreamRequest) *refusal { return nil })
	if !errors.Is(err, ErrGuardToothless) {
		t.Errorf("run = %v, want ErrGuardToothless", err)
	}
}

// naiveGuardAllows is a reference implementation of the guard's destination check that scans every
// prefix.
func naiveGuardAllows(official, protected []netip.Prefix, dst netip.Prefix) bool {
	for _, list := range [][]netip.Prefix{builtInProtected(), protected} {
		for _, p := range list {
			if p.Overlaps(dst) {
				return false
			}
		}
	}
	for _, p := range official {
		if p.Bits() <= dst.Bits() && p.Contains(dst.Addr()) {
			return true
		}
	}
	return false
}

// TestGuardAgreesWithNaiveImplementation checks that the guard allows the same destinations as a
// linear scan of random official and protected prefixes, for each kind of route.
func TestGuardAgreesWithNaiveImplementation(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	random := func() netip.Prefix {
		if rng.IntN(2) == 0 {
			a := [4]byte{[]byte{10, 127, 169, 224, 0, 203}[rng.IntN(6)], byte(rng.IntN(4)), byte(rng.IntN(4)), byte(rng.IntN(256))}
			return netip.PrefixFrom(netip.AddrFrom4(a), rng.IntN(33)).Masked()
		}
		a := [16]byte{[]byte{0x20, 0xfe, 0xff, 0}[rng.IntN(4)], byte(rng.IntN(2) * 0x80), 15: byte(rng.IntN(3))}
		a[rng.IntN(16)] |= byte(rng.IntN(4))
		return netip.PrefixFrom(netip.AddrFrom16(a), rng.IntN(129)).Masked()
	}
	some := func(n int) []netip.Prefix {
		out := make([]netip.Prefix, rng.IntN(n))
		for i := range out {
			out[i] = random()
		}
		return out
	}
	allowed := map[wanted.Kind]int{}
	for range 2000 {
		official, protected := some(12), some(12)
		shortest := wanted.Lengths{IPv4: uint8(1 + rng.IntN(32)), IPv6: uint8(1 + rng.IntN(128))}
		g, err := newGuard(official, protected, shortest, selfTestServices()...)
		if err != nil {
			continue // newGuard rejects IPv4-mapped prefixes
		}
		if err := g.verifyRefusesProtected(protected); err != nil {
			t.Fatal(err)
		}
		for range 50 {
			dst := random()
			if dst.Addr().Is4In6() {
				continue
			}
			for _, kind := range []wanted.Kind{wanted.FlowSpec, wanted.RTBH, wanted.Upstream} {
				got, want := g.check(kind, matchForDestination(dst), g.validUpstreamRequest()) == nil, naiveGuardAllows(official, protected, dst)
				if kind == wanted.Upstream {
					want = want && dst.IsSingleIP()
				}
				if want && kind == wanted.RTBH {
					want = dst.Bits() >= int(shortest.IPv6) && dst.Addr().Is6() || dst.Bits() >= int(shortest.IPv4) && dst.Addr().Is4()
				}
				if got != want {
					t.Fatalf("destination %s of kind %s, official %v, protected %v, shortest %v: allowed %t, want %t",
						dst, kind, official, protected, shortest, got, want)
				}
				if got {
					allowed[kind]++
				}
			}
		}
	}
	if allowed[wanted.FlowSpec] < 100 || allowed[wanted.RTBH] < 100 || allowed[wanted.Upstream] < 100 {
		t.Errorf("allowed destinations by kind = %v, want at least 100 of each of the three kinds", allowed)
	}
}

// TestCheckRouteFlowSpec checks the refusal code that checkRoute returns for valid and invalid
// FlowSpec routes.
func TestCheckRouteFlowSpec(t *testing.T) {
	g, err := newGuard(prefixes("203.0.113.0/24", "2001:db8::/32"), prefixes("203.0.113.64/31"), wanted.Lengths{})
	if err != nil {
		t.Fatal(err)
	}
	// Each row changes this valid route: to replaces its match, act replaces its actions, and with
	// builds a match from its destination and further components.
	lawful := func() wanted.Route {
		m := matchForDestination(netip.MustParsePrefix("203.0.113.0/26"))
		return wanted.Route{
			Kind: wanted.FlowSpec, Key: m.Key(),
			Rule: flowspec.Rule{Match: m, Actions: []flowspec.Action{flowspec.Discard()}},
		}
	}
	to := func(m flowspec.Match) func(*wanted.Route) {
		return func(r *wanted.Route) { r.Rule.Match, r.Key = m, m.Key() }
	}
	act := func(a ...flowspec.Action) func(*wanted.Route) {
		return func(r *wanted.Route) { r.Rule.Actions = a }
	}
	with := func(c ...flowspec.Component) flowspec.Match {
		dst := flowspec.Destination(netip.MustParsePrefix("203.0.113.0/26"))
		return flowspec.Match{Family: flowspec.IPv4, Components: append([]flowspec.Component{dst}, c...)}
	}
	for _, c := range []struct {
		name   string
		guard  *guard
		change func(*wanted.Route)
		want   wanted.RefusalCode
	}{
		{"valid", g, func(*wanted.Route) {}, ""},
		{"no guard", nil, func(*wanted.Route) {}, wanted.RefusedNotOfficial},
		{"no kind", g, func(r *wanted.Route) { r.Kind = 0 }, wanted.RefusedKind},
		{"no key", g, func(r *wanted.Route) { r.Key = "" }, wanted.RefusedKey},
		{"other key", g, func(r *wanted.Route) { r.Key += "x" }, wanted.RefusedKey},
		{"other family in key", g, func(r *wanted.Route) { r.Key = "\x02" + r.Key[1:] }, wanted.RefusedKey},
		{"no action", g, func(r *wanted.Route) { r.Rule.Actions = nil }, wanted.RefusedNoAction},
		{"action of no type", g, func(r *wanted.Route) { r.Rule.Actions = []flowspec.Action{{}} }, wanted.RefusedEncoding},
		{"same action twice", g, act(flowspec.Discard(), flowspec.Discard()), wanted.RefusedInterfering},
		{"two rates", g, act(flowspec.RateLimit(1000), flowspec.RatePackets(10)), wanted.RefusedInterfering},
		{"discard and mark", g, act(flowspec.Discard(), flowspec.Mark(0)), wanted.RefusedInterfering},
		{"two redirects", g, act(flowspec.Redirect(flowspec.RouteTargetAS(1, 2)), flowspec.RedirectIP(netip.MustParseAddr("192.0.2.9"), true)), wanted.RefusedInterfering},
		{"redirect to the other family", g, act(flowspec.RedirectIP(netip.MustParseAddr("2001:db8::9"), false)), wanted.RefusedInterfering},
		{"IPv6 route target", g, act(flowspec.Redirect(flowspec.RouteTargetAddress(netip.MustParseAddr("2001:db8::9"), 1))), wanted.RefusedInterfering},
		{"actions out of order", g, act(flowspec.Mark(1), flowspec.RateLimit(1000)), wanted.RefusedEncoding},
		{"rate below one", g, act(flowspec.Action{Type: flowspec.TrafficRatePackets, Rate: 0.5}), wanted.RefusedEncoding},
		{"mark beyond six bits", g, act(flowspec.Mark(64)), wanted.RefusedEncoding},
		{"redirect to multicast", g, act(flowspec.RedirectIP(netip.MustParseAddr("224.0.0.9"), false)), wanted.RefusedEncoding},
		{"only stop", g, act(flowspec.Action{Type: flowspec.TrafficAction}), wanted.RefusedNoAction},
		{"only continue", g, act(flowspec.Continue()), wanted.RefusedNoAction},
		{"sample", g, act(flowspec.Sample()), ""},
		{"sample and continue", g, act(flowspec.SampleAndContinue()), ""},
		{"sample on protected", g, func(r *wanted.Route) {
			to(matchForDestination(netip.MustParsePrefix("203.0.113.65/32")))(r)
			act(flowspec.Sample())(r)
		}, wanted.RefusedProtected},
		{"all compatible actions", g, act(flowspec.RateLimit(1000), flowspec.SampleAndContinue(), flowspec.Redirect(flowspec.RouteTargetAS(70000, 2)), flowspec.Mark(8)), ""},
		{"no component", g, to(flowspec.Match{Family: flowspec.IPv4}), wanted.RefusedEncoding},
		{"host bits", g, to(matchForDestination(netip.MustParsePrefix("203.0.113.1/24"))), wanted.RefusedEncoding},
		{"no destination", g, to(flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Proto(17)}}), wanted.RefusedNoDestination},
		{"unsafe", g, to(with(flowspec.Component{Type: flowspec.IPProtocol, Ops: []flowspec.Op{{Flags: flowspec.LT | flowspec.GT, Value: 6}}})), wanted.RefusedUnsafe},
		{"protected", g, to(matchForDestination(netip.MustParsePrefix("203.0.113.65/32"))), wanted.RefusedProtected},
		{"around protected", g, to(matchForDestination(netip.MustParsePrefix("203.0.113.0/24"))), wanted.RefusedProtected},
		{"not official", g, to(matchForDestination(netip.MustParsePrefix("198.51.100.0/24"))), wanted.RefusedNotOfficial},
		{"wider than official", g, to(matchForDestination(netip.MustParsePrefix("2001:d00::/24"))), wanted.RefusedNotOfficial},
		{"multicast", g, to(matchForDestination(netip.MustParsePrefix("224.0.0.0/24"))), wanted.RefusedBuiltIn},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := lawful()
			c.change(&r)
			j := checkRoute(c.guard, &r)
			var got wanted.RefusalCode
			if j.refusal != nil {
				got = j.refusal.code
				if j.refusal.text == "" {
					t.Error("refusal text is empty, want an explanation")
				}
			}
			if got != c.want {
				t.Errorf("checkRoute: refusal code = %q, want %q (refusal %+v)", got, c.want, j.refusal)
			}
		})
	}
}

// TestNewRejectsInvalidConfig checks that New returns ErrConfig for a missing or invalid ASN,
// router ID, timer or clock.
func TestNewRejectsInvalidConfig(t *testing.T) {
	good := Config{ASN: 1, RouterID: netip.MustParseAddr("192.0.2.1")}
	elapsed := func() wanted.Instant { return 1 }
	for _, c := range []struct {
		name   string
		change func(*Config, *Deps)
	}{
		{"no ASN", func(c *Config, _ *Deps) { c.ASN = 0 }},
		{"no router id", func(c *Config, _ *Deps) { c.RouterID = netip.Addr{} }},
		{"IPv6 router id", func(c *Config, _ *Deps) { c.RouterID = netip.IPv6Loopback() }},
		{"hold time too short", func(c *Config, _ *Deps) { c.HoldTime = 1 }},
		{"negative stuck time", func(c *Config, _ *Deps) { c.StuckAfter = -1 }},
		{"negative reset time", func(c *Config, _ *Deps) { c.ResetAfter = -1 }},
		{"no clock", func(_ *Config, d *Deps) { d.Elapsed = nil }},
	} {
		t.Run(c.name, func(t *testing.T) {
			cfg, deps := good, Deps{Elapsed: elapsed}
			c.change(&cfg, &deps)
			if _, err := New(cfg, deps); !errors.Is(err, ErrConfig) {
				t.Errorf("New = %v, want ErrConfig", err)
			}
		})
	}
}

// routesWithGroups returns routes that have only a key and groups. Each argument is a key followed
// by its groups, separated by spaces.
func routesWithGroups(words ...string) []*wanted.Route {
	var out []*wanted.Route
	for _, w := range words {
		f := strings.Fields(w)
		out = append(out, &wanted.Route{Key: flowspec.Key(f[0]), Groups: f[1:]})
	}
	return out
}

// TestDuplicateKeyIsAllowedOnlyForDisjointGroups checks that several routes may have the same key
// if no group receives more than one of them. A single route may list a group twice.
func TestDuplicateKeyIsAllowedOnlyForDisjointGroups(t *testing.T) {
	for _, routes := range [][]*wanted.Route{
		routesWithGroups("x a", "y a"), routesWithGroups("x a", "x b c", "y a", "x d"), routesWithGroups("x a a", "x b b"), routesWithGroups("x", "x", "x a"),
	} {
		if err := checkSet(&wanted.Set{Routes: routes}); err != nil {
			t.Errorf("checkSet(%v) = %v, want nil", routes, err)
		}
	}
	// Routes 2 and 3, counted from 0, both have the key "x" (hex 78) for group b.
	err := checkSet(&wanted.Set{Routes: routesWithGroups("x a", "y b", "x c b", "x b")})
	if want := `route 3: route 2 has the same key "78" for group "b"`; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("checkSet(key twice for group b) = %v, want an error containing %q", err, want)
	}
}

// withDiscardNextHops returns a function that gives a Set a single RTBH router with the given
// discard next hops.
func withDiscardNextHops(four, six string) func(*wanted.Set) {
	return func(w *wanted.Set) {
		r := wanted.Router{Name: "r", Address: netip.MustParseAddr("192.0.2.2"), ASN: 1, Carries: wanted.RTBH}
		if four != "" {
			r.DiscardIPv4 = netip.MustParseAddr(four)
		}
		if six != "" {
			r.DiscardIPv6 = netip.MustParseAddr(six)
		}
		w.Routers = []wanted.Router{r}
	}
}

// TestSetRejectsOutdatedAndInvalidRouteSets checks that Speaker.Set rejects unset, outdated and
// invalid Sets, and keeps the previous Set.
func TestSetRejectsOutdatedAndInvalidRouteSets(t *testing.T) {
	r := wanted.Router{Name: "r", Address: netip.MustParseAddr("192.0.2.2"), ASN: 1, Carries: wanted.FlowSpec}
	for _, c := range []struct {
		name   string
		change func(*wanted.Set)
		want   error
	}{
		{"unset", func(w *wanted.Set) { w.Revision = 0 }, ErrUnset},
		{"older", func(w *wanted.Set) { w.Revision = 4 }, ErrStale},
		{"router twice", func(w *wanted.Set) { w.Routers = []wanted.Router{r, r} }, ErrInvalidSet},
		{"address twice", func(w *wanted.Set) { s := r; s.Name = "s"; w.Routers = []wanted.Router{r, s} }, ErrInvalidSet},
		{"router without name", func(w *wanted.Set) { s := r; s.Name = ""; w.Routers = []wanted.Router{s} }, ErrInvalidSet},
		{"router without address", func(w *wanted.Set) { s := r; s.Address = netip.Addr{}; w.Routers = []wanted.Router{s} }, ErrInvalidSet},
		{"router without ASN", func(w *wanted.Set) { s := r; s.ASN = 0; w.Routers = []wanted.Router{s} }, ErrInvalidSet},
		{"GTSM and multihop", func(w *wanted.Set) {
			s := r
			s.TTLSecurity, s.Multihop = true, 2
			w.Routers = []wanted.Router{s}
		}, ErrInvalidSet},
		{"router that carries nothing", func(w *wanted.Set) { s := r; s.Carries = 0; w.Routers = []wanted.Router{s} }, ErrInvalidSet},
		{"router that carries an unknown kind", func(w *wanted.Set) { s := r; s.Carries = 4; w.Routers = []wanted.Router{s} }, ErrInvalidSet},
		{"one address for FlowSpec and RTBH", func(w *wanted.Set) {
			s := r
			s.Name, s.Carries = "s", wanted.RTBH
			w.Routers = []wanted.Router{r, s}
		}, ErrInvalidSet},
		{"discard next hop of the other family", withDiscardNextHops("100::1", ""), ErrInvalidSet},
		{"discard next hop of the other family in IPv6", withDiscardNextHops("", "192.0.2.66"), ErrInvalidSet},
		{"unspecified discard next hop", withDiscardNextHops("0.0.0.0", ""), ErrInvalidSet},
		{"unspecified discard next hop in IPv6", withDiscardNextHops("", "::"), ErrInvalidSet},
		{"loopback as discard next hop", withDiscardNextHops("127.0.0.1", ""), ErrInvalidSet},
		{"multicast as discard next hop", withDiscardNextHops("", "ff02::1"), ErrInvalidSet},
		{"link-local discard next hop", withDiscardNextHops("", "fe80::1"), ErrInvalidSet},
		{"mapped discard next hop", withDiscardNextHops("", "::ffff:192.0.2.66"), ErrInvalidSet},
		{"discard next hop with a zone", withDiscardNextHops("", "2001:db8::1%eth0"), ErrInvalidSet},
		{"ShortestRTBH above 32 in IPv4", func(w *wanted.Set) { w.ShortestRTBH.IPv4 = 33 }, ErrInvalidSet},
		{"ShortestRTBH above 128 in IPv6", func(w *wanted.Set) { w.ShortestRTBH.IPv6 = 129 }, ErrInvalidSet},
		{"negative budget", func(w *wanted.Set) { s := r; s.MaxRoutes = -1; w.Routers = []wanted.Router{s} }, ErrInvalidSet},
		{"key twice for a group", func(w *wanted.Set) { w.Routes = routesWithGroups("x a", "y a", "x b c", "x c") }, ErrInvalidSet},
		{"key twice for the first's group", func(w *wanted.Set) { w.Routes = routesWithGroups("x a", "x b", "x a") }, ErrInvalidSet},
		{"zero protected prefix", func(w *wanted.Set) { w.Protected = []netip.Prefix{{}} }, ErrInvalidSet},
		{"mapped official prefix", func(w *wanted.Set) { w.Official = prefixes("::ffff:10.0.0.0/104") }, ErrInvalidSet},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, err := New(Config{ASN: 1, RouterID: netip.MustParseAddr("192.0.2.1")}, Deps{Elapsed: func() wanted.Instant { return 1 }})
			if err != nil {
				t.Fatal(err)
			}
			if err := s.Set(context.Background(), wanted.Set{Revision: 5}); err != nil {
				t.Fatal(err)
			}
			w := wanted.Set{Revision: 6}
			c.change(&w)
			if err := s.Set(context.Background(), w); !errors.Is(err, c.want) {
				t.Errorf("Set = %v, want %v", err, c.want)
			}
			if got := s.Status().Revision; got != 5 {
				t.Errorf("after the rejected Set: Status().Revision = %d, want 5", got)
			}
		})
	}
}

// TestGuardCheckDetectsUnprotectedLastAddress checks that verifyRefusesProtected detects a guard
// that covers all but the last address of a protected prefix.
func TestGuardCheckDetectsUnprotectedLastAddress(t *testing.T) {
	// The guard is built from parts, which covers whole except for its last address.
	for _, row := range []struct{ whole, parts []netip.Prefix }{
		{prefixes("203.0.113.4/30"), prefixes("203.0.113.4/31", "203.0.113.6/32")},
		{prefixes("2001:db8:1::4/126"), prefixes("2001:db8:1::4/127", "2001:db8:1::6/128")},
	} {
		official := prefixes("203.0.113.0/24", "2001:db8::/32")
		g, err := newGuard(official, row.parts, wanted.Lengths{})
		if err != nil {
			t.Fatal(err)
		}
		if err := g.verifyRefusesProtected(row.parts); err != nil {
			t.Errorf("verifyRefusesProtected(%v) = %v, want nil", row.parts, err)
		}
		if err := g.verifyRefusesProtected(row.whole); !errors.Is(err, ErrGuardToothless) {
			t.Errorf("verifyRefusesProtected(%v) = %v, want ErrGuardToothless", row.whole, err)
		}
	}
}

// checkSet returns the error with which validation rejects w as a whole. A fault in a single route
// is not such an error: only that route is refused, so that it cannot block the others.
func checkSet(w *wanted.Set) error {
	_, err := validateAndDiffSet(nil, w)
	return err
}
