package guard

import (
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// CheckFunc is the signature of guard.check. The self-test accepts it as a parameter, so that
// a test can verify that a broken guard is detected.
type CheckFunc func(*Guard, wanted.Kind, flowspec.Match, *UpstreamRequest) *Refusal

// SelfTest checks synthetic routes against guards built from documentation prefixes (RFC 5737,
// RFC 3849). Each invalid route must be refused with the expected code. Each valid route must pass,
// because a guard that refuses everything would otherwise pass the test.
func SelfTest(check CheckFunc) error {
	p := netip.MustParsePrefix
	protected := []netip.Prefix{p("203.0.113.64/31"), p("2001:db8:ffff::/64")}
	g, err := New([]netip.Prefix{p("203.0.113.0/24"), p("2001:db8::/32")}, protected, wanted.Lengths{}, SelfTestServices()...)
	if err != nil {
		return err
	}
	wider, err := New([]netip.Prefix{p("203.0.113.0/24"), p("2001:db8::/32")}, nil, wanted.Lengths{IPv4: 28, IPv6: 64})
	if err != nil {
		return err
	}
	none, err := New(nil, nil, wanted.Lengths{})
	if err != nil {
		return err
	}
	forbidden := append(builtInProtected(), protected...)
	for _, c := range upstreamGuardCases(g, none) {
		if _, err := c.verify(check, c.req); err != nil {
			return fmt.Errorf("at router %q, for upstreams %q: %w", c.req.router, c.req.services, err)
		}
	}
	for _, c := range guardCases(g, wider, none) {
		got, err := c.verify(check, nil)
		if err != nil {
			return err
		}
		if c.guard != g || c.kind != wanted.FlowSpec {
			continue
		}
		// Cross-check with matchOverlapsPrefixes, which does not use the guard's tables: a route
		// that passes must not reach a forbidden prefix, and a route that is refused as protected
		// must reach one.
		acts := matchOverlapsPrefixes(c.match, forbidden)
		refusedAsProtected := got == wanted.RefusedProtected || got == wanted.RefusedBuiltIn
		wronglyPassed := got == "" && acts
		wronglyRefused := refusedAsProtected && !acts
		if wronglyPassed || wronglyRefused {
			return fmt.Errorf("inconsistent result for %q: refusal code %q, but matches protected addresses = %t: %w",
				c.match, got, acts, ErrGuardToothless)
		}
	}
	return nil
}

// matchOverlapsPrefixes reports whether a rule with match m can affect a packet to any prefix in
// space. It uses package flowspec and is independent of the guard.
func matchOverlapsPrefixes(m flowspec.Match, space []netip.Prefix) bool { return m.Reaches(space...) }

// guardCase is a self-test case: a synthetic route and the refusal code expected from the guard. An
// empty code means that the route must pass.
type guardCase struct {
	guard *Guard
	kind  wanted.Kind
	match flowspec.Match
	want  wanted.RefusalCode
}

// verify runs the case through check and returns the resulting refusal code. It returns an error if
// that is not the expected code.
func (c guardCase) verify(check CheckFunc, req *UpstreamRequest) (got wanted.RefusalCode, err error) {
	if r := check(c.guard, c.kind, c.match, req); r != nil {
		got = r.Code
	}
	if got != c.want {
		err = fmt.Errorf("wrong result for %q of route kind %d: refusal code %q, want %q: %w",
			c.match, c.kind, got, c.want, ErrGuardToothless)
	}
	return got, err
}

// guardCases returns the self-test cases for FlowSpec and RTBH routes. It takes three guards: g has
// official prefixes that contain protected links, the guard wider allows shorter RTBH prefixes, and
// the guard none has no official prefixes.
func guardCases(g, wider, none *Guard) []guardCase {
	dst := func(s string) flowspec.Match { return MatchForDestination(netip.MustParsePrefix(s)) }
	offset := dst("2001:db8:1::/48")
	offset.Components[0].Offset = 8
	return []guardCase{
		{g, wanted.FlowSpec, dst("203.0.113.0/26"), ""},
		{g, wanted.FlowSpec, dst("203.0.113.66/32"), ""},
		{g, wanted.FlowSpec, dst("2001:db8:1::/48"), ""},
		{g, wanted.FlowSpec, dst("203.0.113.0/24"), wanted.RefusedProtected},
		{g, wanted.FlowSpec, dst("203.0.113.65/32"), wanted.RefusedProtected},
		{g, wanted.FlowSpec, dst("2001:db8:ffff::1/128"), wanted.RefusedProtected},
		{g, wanted.FlowSpec, dst("203.0.112.0/23"), wanted.RefusedProtected},
		{g, wanted.FlowSpec, dst("198.51.100.1/32"), wanted.RefusedNotOfficial},
		{g, wanted.FlowSpec, dst("2001:db9::/48"), wanted.RefusedNotOfficial},
		{g, wanted.FlowSpec, dst("0.0.0.0/0"), wanted.RefusedBuiltIn},
		{g, wanted.FlowSpec, dst("::/0"), wanted.RefusedBuiltIn},
		{g, wanted.FlowSpec, dst("224.0.0.5/32"), wanted.RefusedBuiltIn},
		{g, wanted.FlowSpec, dst("127.0.0.1/32"), wanted.RefusedBuiltIn},
		{g, wanted.FlowSpec, dst("169.254.1.1/32"), wanted.RefusedBuiltIn},
		{g, wanted.FlowSpec, dst("ff02::1/128"), wanted.RefusedBuiltIn},
		{g, wanted.FlowSpec, dst("fe80::1/128"), wanted.RefusedBuiltIn},
		{g, wanted.FlowSpec, dst("::1/128"), wanted.RefusedBuiltIn},
		{g, wanted.FlowSpec, flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Proto(17)}}, wanted.RefusedNoDestination},
		{g, wanted.FlowSpec, flowspec.Match{Family: flowspec.IPv4}, wanted.RefusedNoDestination},
		{g, wanted.FlowSpec, offset, wanted.RefusedOffset},
		{g, wanted.RTBH, dst("203.0.113.66/32"), ""},
		{g, wanted.RTBH, dst("2001:db8:1::1/128"), ""},
		{wider, wanted.RTBH, dst("203.0.113.16/28"), ""},
		{wider, wanted.RTBH, dst("2001:db8:1::/64"), ""},
		{g, wanted.RTBH, dst("203.0.113.66/31"), wanted.RefusedTooShort},
		{g, wanted.RTBH, dst("2001:db8:1::/127"), wanted.RefusedTooShort},
		{wider, wanted.RTBH, dst("203.0.113.0/27"), wanted.RefusedTooShort},
		{wider, wanted.RTBH, dst("2001:db8:1::/63"), wanted.RefusedTooShort},
		{g, wanted.RTBH, dst("0.0.0.0/0"), wanted.RefusedBuiltIn},
		{g, wanted.RTBH, dst("::/0"), wanted.RefusedBuiltIn},
		{g, wanted.RTBH, dst("203.0.113.65/32"), wanted.RefusedProtected},
		{g, wanted.RTBH, dst("2001:db8:ffff::1/128"), wanted.RefusedProtected},
		{g, wanted.RTBH, dst("198.51.100.1/32"), wanted.RefusedNotOfficial},
		{g, wanted.RTBH, dst("224.0.0.5/32"), wanted.RefusedBuiltIn},
		{g, wanted.RTBH, flowspec.Match{Family: flowspec.IPv4}, wanted.RefusedNoDestination},
		{g, 0, dst("203.0.113.66/32"), wanted.RefusedKind},
		{none, wanted.RTBH, dst("203.0.113.66/32"), wanted.RefusedNotOfficial},
		{nil, wanted.RTBH, dst("203.0.113.66/32"), wanted.RefusedNotOfficial},
		{none, wanted.FlowSpec, dst("203.0.113.0/26"), wanted.RefusedNotOfficial},
		{nil, wanted.FlowSpec, dst("203.0.113.0/26"), wanted.RefusedNotOfficial},
	}
}

// SelfTestServices returns the upstream services for the self-test. The services "a", "a/ntp" and
// "b" are valid. The others have unsuitable or conflicting tags, as their names indicate.
func SelfTestServices() []wanted.Service {
	both := []string{"edge1", "edge2"}
	return []wanted.Service{
		{Name: "a", Tag: community.Community{Form: community.Standard, ASN: 64500, Local: [2]uint32{1}}, Routers: both},
		{Name: "a/ntp", Tag: community.Community{Form: community.Large, ASN: 4200000000, Local: [2]uint32{1, 2}}, Routers: both},
		{Name: "b", Tag: community.Community{Form: community.Standard, ASN: 64500, Local: [2]uint32{2}}, Routers: both[1:]},
		{Name: "blackhole", Tag: community.Blackhole(), Routers: both},
		{Name: "extended", Tag: community.Community{Form: community.Target, ASN: 64500, Local: [2]uint32{3}}, Routers: both},
		// Truncates to 65535:666 (BLACKHOLE).
		{Name: "overflow", Tag: community.Community{Form: community.Standard, ASN: 0x1ffff, Local: [2]uint32{666}}, Routers: both},
		{Name: "shared", Tag: community.Community{Form: community.Standard, ASN: 64500, Local: [2]uint32{4}}, Routers: both},
		{Name: "shared/dns", Tag: community.Community{Form: community.Standard, ASN: 64500, Local: [2]uint32{4}}, Routers: both},
		{Name: "beside tidegate", Tag: community.Community{Form: community.Standard, ASN: 64500, Local: [2]uint32{5}}, Routers: []string{"edge4"}},
		{Name: "tidegate", Tag: community.Tidegate(64500), Routers: []string{"edge4"}},
	}
}

// upstreamGuardCase is a self-test case for an Upstream route at one router.
type upstreamGuardCase struct {
	guardCase
	req *UpstreamRequest
}

// upstreamGuardCases returns the self-test cases for Upstream routes. The guard g knows the
// upstreams of SelfTestServices, and the guard none has no official prefixes.
func upstreamGuardCases(g, none *Guard) []upstreamGuardCase {
	at := func(router string, names ...string) *UpstreamRequest {
		return &UpstreamRequest{router: router, services: names, tags: serviceTags(SelfTestServices(), names)}
	}
	other := at("edge1", "a")
	other.tags = serviceTags(SelfTestServices(), []string{"a/ntp"})
	more := at("edge2", "a")
	more.tags = serviceTags(SelfTestServices(), []string{"a", "b"})
	var out []upstreamGuardCase
	add := func(guard *Guard, dst string, ask *UpstreamRequest, want wanted.RefusalCode) {
		out = append(out, upstreamGuardCase{guardCase{guard, wanted.Upstream, MatchForDestination(netip.MustParsePrefix(dst)), want}, ask})
	}
	const host = "203.0.113.66/32"
	add(g, host, at("edge1", "a"), "")
	add(g, host, at("edge2", "a", "a/ntp", "b"), "")
	add(g, "2001:db8:1::1/128", at("edge1", "a/ntp"), "")
	add(g, "203.0.113.66/31", at("edge1", "a"), wanted.RefusedUpstream)
	add(g, "2001:db8:1::/64", at("edge1", "a"), wanted.RefusedUpstream)
	add(g, "203.0.113.65/32", at("edge1", "a"), wanted.RefusedProtected)
	add(g, "2001:db8:ffff::1/128", at("edge1", "a"), wanted.RefusedProtected)
	add(g, "198.51.100.1/32", at("edge1", "a"), wanted.RefusedNotOfficial)
	add(g, "224.0.0.5/32", at("edge1", "a"), wanted.RefusedBuiltIn)
	add(g, "0.0.0.0/0", at("edge1", "a"), wanted.RefusedBuiltIn)
	add(g, host, at("edge1"), wanted.RefusedUpstream)
	add(g, host, at("edge1", "c"), wanted.RefusedUpstream)
	add(g, host, at("edge1", "a", "b"), wanted.RefusedUpstream)
	add(g, host, at("edge3", "a"), wanted.RefusedUpstream)
	add(g, host, other, wanted.RefusedUpstream)
	add(g, host, more, wanted.RefusedUpstream)
	for _, name := range []string{"blackhole", "extended", "overflow", "shared"} {
		add(g, host, at("edge1", name), wanted.RefusedUpstream)
	}
	add(g, host, at("edge4", "beside tidegate"), wanted.RefusedUpstream)
	add(none, host, at("edge1", "a"), wanted.RefusedNotOfficial)
	add(nil, host, at("edge1", "a"), wanted.RefusedNotOfficial)
	return out
}
