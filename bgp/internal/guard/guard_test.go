package guard

import (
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

// TestGuardSelfTestDetectsBrokenGuards checks that SelfTest accepts the real guard, and
// detects each of several deliberately broken guards.
func TestGuardSelfTestDetectsBrokenGuards(t *testing.T) {
	if err := SelfTest((*Guard).Check); err != nil {
		t.Fatalf("selfTestGuard(real guard) = %v, want nil", err)
	}
	// forgets returns a guard that omits the refusals that have the given code and whose text
	// contains about.
	forgets := func(code wanted.RefusalCode, about string) CheckFunc {
		return func(g *Guard, k wanted.Kind, m flowspec.Match, ask *UpstreamRequest) *Refusal {
			if r := g.Check(k, m, ask); r == nil || r.Code != code || !strings.Contains(r.Text, about) {
				return r
			}
			return nil
		}
	}
	for name, broken := range map[string]CheckFunc{
		"passes everything": func(*Guard, wanted.Kind, flowspec.Match, *UpstreamRequest) *Refusal { return nil },
		"refuses everything": func(*Guard, wanted.Kind, flowspec.Match, *UpstreamRequest) *Refusal {
			return NewRefusal(wanted.RefusedInternal, "no")
		},
		"forgets protected":          forgets(wanted.RefusedProtected, ""),
		"forgets built-in":           forgets(wanted.RefusedBuiltIn, ""),
		"forgets the offset":         forgets(wanted.RefusedOffset, ""),
		"forgets the length of RTBH": forgets(wanted.RefusedTooShort, ""),
		"allows any length for RTBH": func(g *Guard, k wanted.Kind, m flowspec.Match, ask *UpstreamRequest) *Refusal {
			if k == wanted.RTBH {
				k = wanted.FlowSpec
			}
			return g.Check(k, m, ask)
		},
		"checks only the length of RTBH routes": func(g *Guard, k wanted.Kind, m flowspec.Match, ask *UpstreamRequest) *Refusal {
			if k == wanted.RTBH && g != nil && g.hasOfficial && m.Components != nil {
				return g.checkRTBHLength(m.Components[0].Prefix)
			}
			return g.Check(k, m, ask)
		},
		"accepts any kind": func(g *Guard, k wanted.Kind, m flowspec.Match, ask *UpstreamRequest) *Refusal {
			if k != wanted.RTBH && k != wanted.Upstream {
				k = wanted.FlowSpec
			}
			return g.Check(k, m, ask)
		},
		"allows everything without official prefixes": func(g *Guard, k wanted.Kind, m flowspec.Match, ask *UpstreamRequest) *Refusal {
			if g == nil || !g.hasOfficial {
				return nil
			}
			return g.Check(k, m, ask)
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
			if err := SelfTest(broken); !errors.Is(err, ErrGuardToothless) {
				t.Errorf("selfTestGuard = %v, want ErrGuardToothless", err)
			}
		})
	}
}

// guardMissingRefusal returns a broken guard check that omits refusals with the given code for
// routes of the given kind.
func guardMissingRefusal(kind wanted.Kind, code wanted.RefusalCode) CheckFunc {
	return func(g *Guard, k wanted.Kind, m flowspec.Match, ask *UpstreamRequest) *Refusal {
		if r := g.Check(k, m, ask); r == nil || k != kind || r.Code != code {
			return r
		}
		return nil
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
		g, err := New(official, protected, shortest, SelfTestServices()...)
		if err != nil {
			continue // New rejects IPv4-mapped prefixes
		}
		if err := g.VerifyRefusesProtected(protected); err != nil {
			t.Fatal(err)
		}
		for range 50 {
			dst := random()
			if dst.Addr().Is4In6() {
				continue
			}
			for _, kind := range []wanted.Kind{wanted.FlowSpec, wanted.RTBH, wanted.Upstream} {
				got, want := g.Check(kind, MatchForDestination(dst), g.validUpstreamRequest()) == nil, naiveGuardAllows(official, protected, dst)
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

// TestCheckRouteFlowSpec checks the refusal code that CheckRoute returns for valid and invalid
// FlowSpec routes.
func TestCheckRouteFlowSpec(t *testing.T) {
	g, err := New(prefixes("203.0.113.0/24", "2001:db8::/32"), prefixes("203.0.113.64/31"), wanted.Lengths{})
	if err != nil {
		t.Fatal(err)
	}
	// Each row changes this valid route: to replaces its match, act replaces its actions, and with
	// builds a match from its destination and further components.
	lawful := func() wanted.Route {
		m := MatchForDestination(netip.MustParsePrefix("203.0.113.0/26"))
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
		guard  *Guard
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
			to(MatchForDestination(netip.MustParsePrefix("203.0.113.65/32")))(r)
			act(flowspec.Sample())(r)
		}, wanted.RefusedProtected},
		{"all compatible actions", g, act(flowspec.RateLimit(1000), flowspec.SampleAndContinue(), flowspec.Redirect(flowspec.RouteTargetAS(70000, 2)), flowspec.Mark(8)), ""},
		{"no component", g, to(flowspec.Match{Family: flowspec.IPv4}), wanted.RefusedEncoding},
		{"host bits", g, to(MatchForDestination(netip.MustParsePrefix("203.0.113.1/24"))), wanted.RefusedEncoding},
		{"no destination", g, to(flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Proto(17)}}), wanted.RefusedNoDestination},
		{"unsafe", g, to(with(flowspec.Component{Type: flowspec.IPProtocol, Ops: []flowspec.Op{{Flags: flowspec.LT | flowspec.GT, Value: 6}}})), wanted.RefusedUnsafe},
		{"protected", g, to(MatchForDestination(netip.MustParsePrefix("203.0.113.65/32"))), wanted.RefusedProtected},
		{"around protected", g, to(MatchForDestination(netip.MustParsePrefix("203.0.113.0/24"))), wanted.RefusedProtected},
		{"not official", g, to(MatchForDestination(netip.MustParsePrefix("198.51.100.0/24"))), wanted.RefusedNotOfficial},
		{"wider than official", g, to(MatchForDestination(netip.MustParsePrefix("2001:d00::/24"))), wanted.RefusedNotOfficial},
		{"multicast", g, to(MatchForDestination(netip.MustParsePrefix("224.0.0.0/24"))), wanted.RefusedBuiltIn},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := lawful()
			c.change(&r)
			j := CheckRoute(c.guard, &r)
			var got wanted.RefusalCode
			if j.Refusal != nil {
				got = j.Refusal.Code
				if j.Refusal.Text == "" {
					t.Error("refusal text is empty, want an explanation")
				}
			}
			if got != c.want {
				t.Errorf("checkRoute: refusal code = %q, want %q (refusal %+v)", got, c.want, j.Refusal)
			}
		})
	}
}

// TestGuardCheckDetectsUnprotectedLastAddress checks that VerifyRefusesProtected detects a guard
// that covers all but the last address of a protected prefix.
func TestGuardCheckDetectsUnprotectedLastAddress(t *testing.T) {
	// The guard is built from parts, which covers whole except for its last address.
	for _, row := range []struct{ whole, parts []netip.Prefix }{
		{prefixes("203.0.113.4/30"), prefixes("203.0.113.4/31", "203.0.113.6/32")},
		{prefixes("2001:db8:1::4/126"), prefixes("2001:db8:1::4/127", "2001:db8:1::6/128")},
	} {
		official := prefixes("203.0.113.0/24", "2001:db8::/32")
		g, err := New(official, row.parts, wanted.Lengths{})
		if err != nil {
			t.Fatal(err)
		}
		if err := g.VerifyRefusesProtected(row.parts); err != nil {
			t.Errorf("verifyRefusesProtected(%v) = %v, want nil", row.parts, err)
		}
		if err := g.VerifyRefusesProtected(row.whole); !errors.Is(err, ErrGuardToothless) {
			t.Errorf("verifyRefusesProtected(%v) = %v, want ErrGuardToothless", row.whole, err)
		}
	}
}
