package bgp

import (
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// judgeFunc is guard.judge's shape. The self-test takes it so that a test can show that a guard without teeth is found.
type judgeFunc func(*guard, wanted.Kind, flowspec.Match, *request) *refusal

// selfTest lets synthetic routes run into a guard over documentation prefixes (RFC 5737, RFC 3849). Each violation
// must be refused for its own reason, and each lawful one must pass: a guard that refuses everything proves nothing.
func selfTest(judge judgeFunc) error {
	p := netip.MustParsePrefix
	protected := []netip.Prefix{p("203.0.113.64/31"), p("2001:db8:ffff::/64")}
	g, err := newGuard([]netip.Prefix{p("203.0.113.0/24"), p("2001:db8::/32")}, protected, wanted.Lengths{}, testServices()...)
	if err != nil {
		return err
	}
	wider, err := newGuard([]netip.Prefix{p("203.0.113.0/24"), p("2001:db8::/32")}, nil, wanted.Lengths{IPv4: 28, IPv6: 64})
	if err != nil {
		return err
	}
	none, err := newGuard(nil, nil, wanted.Lengths{})
	if err != nil {
		return err
	}
	never := append(builtInProtected(), protected...)
	for _, c := range upstreamProbes(g, none) {
		if _, err := c.against(judge, c.ask); err != nil {
			return fmt.Errorf("at router %q, for upstreams %q: %w", c.ask.router, c.ask.services, err)
		}
	}
	for _, c := range probes(g, wider, none) {
		got, err := c.against(judge, nil)
		if err != nil {
			return err
		}
		if c.guard != g || c.kind != wanted.FlowSpec {
			continue
		}
		// The set question, which looks at no table, must agree: what passes reaches nothing that no rule may act on.
		acts := reaches(c.match, never)
		refusedAsProtected := got == wanted.RefusedProtected || got == wanted.RefusedBuiltIn
		wronglyPassed := got == "" && acts
		wronglyRefused := refusedAsProtected && !acts
		if wronglyPassed || wronglyRefused {
			return fmt.Errorf("cannot trust guard on %q: it says %q, and that it acts on protected space is %t: %w", c.match, got, acts, ErrGuardToothless)
		}
	}
	return nil
}

// reaches asks the other way round, by the algebra of rules, whether a rule with this match can act on any packet to space.
func reaches(m flowspec.Match, space []netip.Prefix) bool { return m.Reaches(space...) }

// probe is a synthetic route and what the guard must say of it; an empty code means that it may pass.
type probe struct {
	guard *guard
	kind  wanted.Kind
	match flowspec.Match
	want  wanted.RefusalCode
}

// against compares what the guard says with what it must say.
func (c probe) against(judge judgeFunc, ask *request) (got wanted.RefusalCode, err error) {
	if r := judge(c.guard, c.kind, c.match, ask); r != nil {
		got = r.code
	}
	if got != c.want {
		err = fmt.Errorf("cannot trust guard on %q of kind %d: it says %q instead of %q: %w", c.match, c.kind, got, c.want, ErrGuardToothless)
	}
	return got, err
}

// probes are for a guard over documentation prefixes with links in them, one that allows shorter RTBH prefixes, and one
// without official space.
func probes(g, wider, none *guard) []probe {
	dst := func(s string) flowspec.Match { return destinationOnly(netip.MustParsePrefix(s)) }
	offset := dst("2001:db8:1::/48")
	offset.Components[0].Offset = 8
	return []probe{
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

// testServices are upstreams of the self-test. Those whose names say what is wrong with them must never be asked.
func testServices() []wanted.Service {
	both := []string{"edge1", "edge2"}
	return []wanted.Service{
		{Name: "a", Tag: community.Community{Form: community.Standard, ASN: 64500, Local: [2]uint32{1}}, Routers: both},
		{Name: "a/ntp", Tag: community.Community{Form: community.Large, ASN: 4200000000, Local: [2]uint32{1, 2}}, Routers: both},
		{Name: "b", Tag: community.Community{Form: community.Standard, ASN: 64500, Local: [2]uint32{2}}, Routers: both[1:]},
		{Name: "blackhole", Tag: community.Blackhole(), Routers: both},
		{Name: "extended", Tag: community.Community{Form: community.Target, ASN: 64500, Local: [2]uint32{3}}, Routers: both},
		{Name: "overflow", Tag: community.Community{Form: community.Standard, ASN: 0x1ffff, Local: [2]uint32{666}}, Routers: both}, // 65535:666 in 16 bits
		{Name: "shared", Tag: community.Community{Form: community.Standard, ASN: 64500, Local: [2]uint32{4}}, Routers: both},
		{Name: "shared/dns", Tag: community.Community{Form: community.Standard, ASN: 64500, Local: [2]uint32{4}}, Routers: both},
		{Name: "beside tidegate", Tag: community.Community{Form: community.Standard, ASN: 64500, Local: [2]uint32{5}}, Routers: []string{"edge4"}},
		{Name: "tidegate", Tag: community.Tidegate(64500), Routers: []string{"edge4"}},
	}
}

// upstreamProbe is a probe of an Upstream route.
type upstreamProbe struct {
	probe
	ask *request
}

// upstreamProbes are for a guard with testServices and one without official space.
func upstreamProbes(g, none *guard) []upstreamProbe {
	at := func(router string, names ...string) *request {
		return &request{router: router, services: names, tags: tagsOf(testServices(), names)}
	}
	other := at("edge1", "a")
	other.tags = tagsOf(testServices(), []string{"a/ntp"})
	more := at("edge2", "a")
	more.tags = tagsOf(testServices(), []string{"a", "b"})
	var out []upstreamProbe
	add := func(guard *guard, dst string, ask *request, want wanted.RefusalCode) {
		out = append(out, upstreamProbe{probe{guard, wanted.Upstream, destinationOnly(netip.MustParsePrefix(dst)), want}, ask})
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
