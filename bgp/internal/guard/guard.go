// Package guard is the last safety check before a route is announced. It decodes the wire form of
// each route, and refuses one that acts on a protected address, lies outside official prefixes or
// could reset a router's session. It shares no code with the decision in package policy/decide, and
// proves at start-up, with synthetic violations, that it refuses them. Package bgp calls it.
package guard

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/gaissmai/bart"
	"go4.org/netipx"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Guard is the speaker's final safety check on a route, based on the match decoded from the bytes
// that will be sent. The route must have exactly one destination, which lies inside an official
// prefix and overlaps neither a protected nor a built-in protected prefix. The prefix of an RTBH
// route must not be shorter than allowed. An Upstream route is checked separately for each router,
// together with its communities. A FlowSpec rule may also lie in the Set's unassigned prefixes.
//
// The guard is the second of two independent checks; package policy/decide performs the first. A
// guard is immutable after Speaker.buildGuard.
type Guard struct {
	official     bart.Lite
	Unassigned   bart.Lite // destinations that are permitted only for FlowSpec rules
	protected    bart.Lite
	builtIn      bart.Lite
	hasOfficial  bool // true if official is not empty
	shortestRTBH wanted.Lengths
	upstreams    []wanted.Service
}

// builtInProtected returns the prefixes that no route may affect, regardless of the Set: the
// unspecified, loopback, link-local and multicast ranges (RFC 6890; RFC 4291 sections 2.4 and 2.5;
// RFC 5771). It is a function so that the list cannot be modified.
func builtInProtected() []netip.Prefix {
	return []netip.Prefix{
		netip.MustParsePrefix("0.0.0.0/8"),
		netip.MustParsePrefix("127.0.0.0/8"),
		netip.MustParsePrefix("169.254.0.0/16"),
		netip.MustParsePrefix("224.0.0.0/4"),
		netip.MustParsePrefix("::/128"),
		netip.MustParsePrefix("::1/128"),
		netip.MustParsePrefix("fe80::/10"),
		netip.MustParsePrefix("ff00::/8"),
	}
}

// New returns a guard for the given official and protected prefixes. It returns an error for
// an invalid prefix instead of skipping it, because skipping a protected prefix would leave it
// unprotected.
func New(official, protected []netip.Prefix, shortest wanted.Lengths, upstreams ...wanted.Service) (*Guard, error) {
	g := &Guard{shortestRTBH: shortest, upstreams: upstreams}
	if g.shortestRTBH.IPv4 == 0 {
		g.shortestRTBH.IPv4 = 32
	}
	if g.shortestRTBH.IPv6 == 0 {
		g.shortestRTBH.IPv6 = 128
	}
	for _, p := range builtInProtected() {
		g.builtIn.Insert(p)
	}
	for _, p := range protected {
		if !p.IsValid() || p.Addr().Is4In6() {
			return nil, fmt.Errorf("cannot protect prefix %q: %w", p, ErrInvalidSet)
		}
		g.protected.Insert(p.Masked())
	}
	for _, p := range official {
		if !p.IsValid() || p.Addr().Is4In6() {
			return nil, fmt.Errorf("cannot use official prefix %q: %w", p, ErrInvalidSet)
		}
		g.official.Insert(p.Masked())
		g.hasOfficial = true
	}
	return g, nil
}

// Check returns nil if a route of the given kind may be announced with the match m, and the reason
// for the refusal otherwise. The match must have been decoded from the route's encoded bytes. For
// an Upstream route, req describes the route at one router and is checked too; for other kinds it
// is nil. A nil guard refuses every route.
func (g *Guard) Check(kind wanted.Kind, m flowspec.Match, req *UpstreamRequest) *Refusal {
	if g == nil || !g.hasOfficial {
		return NewRefusal(wanted.RefusedNotOfficial, "no official prefixes are configured, so no route may be announced")
	}
	dst, refused := singleDestination(m)
	if refused != nil {
		return refused
	}
	switch {
	case g.builtIn.OverlapsPrefix(dst):
		return NewRefusal(wanted.RefusedBuiltIn, "destination %s overlaps multicast, link-local, loopback or unspecified space", dst)
	case g.protected.OverlapsPrefix(dst):
		return NewRefusal(wanted.RefusedProtected, "destination %s overlaps a protected prefix", dst)
	case kind == wanted.FlowSpec && g.Unassigned.LookupPrefix(dst):
	case !g.official.LookupPrefix(dst):
		return NewRefusal(wanted.RefusedNotOfficial, "destination %s is not inside an official prefix", dst)
	}
	switch kind {
	case wanted.FlowSpec:
		return nil
	case wanted.RTBH:
		return g.checkRTBHLength(dst)
	case wanted.Upstream:
		return g.checkUpstreamRequest(dst, req)
	default:
		return NewRefusal(wanted.RefusedKind, "unknown route kind %d", kind)
	}
}

// checkRTBHLength refuses an RTBH prefix that is shorter than the configured minimum, because it
// would blackhole more addresses than allowed (RFC 7999 section 3.3).
func (g *Guard) checkRTBHLength(dst netip.Prefix) *Refusal {
	least := g.shortestRTBH.IPv6
	if dst.Addr().Is4() {
		least = g.shortestRTBH.IPv4
	}
	if dst.Bits() < int(least) {
		return NewRefusal(wanted.RefusedTooShort, "destination %s of an RTBH route is shorter than /%d", dst, least)
	}
	return nil
}

// checkUpstreamRequest refuses an Upstream route unless every requested service is known, is
// reachable through the router and may be asked for dst, and the route's tags are valid communities
// that trigger those services and no others.
func (g *Guard) checkUpstreamRequest(dst netip.Prefix, req *UpstreamRequest) *Refusal {
	reject := func(format string, args ...any) *Refusal { return NewRefusal(wanted.RefusedUpstream, format, args...) }
	if req == nil || len(req.services) == 0 {
		return reject("the route for %s does not specify an upstream", dst)
	}
	for _, name := range req.services {
		i := slices.IndexFunc(g.upstreams, func(s wanted.Service) bool { return s.Name == name })
		switch {
		case i < 0:
			return reject("upstream %q is not defined: apply its Upstream document, or withdraw the mitigation", name)
		case !slices.Contains(g.upstreams[i].Routers, req.router):
			return reject("router %q is not listed for upstream %q: "+
				"if it connects to that upstream, add it to routers in the Upstream document", req.router, name)
		case !slices.Contains(req.tags, g.upstreams[i].Tag):
			return reject("the route for %s lacks the tag of upstream %q", dst, name)
		}
		if refused := g.checkServiceDestination(&g.upstreams[i], dst, req.router); refused != nil {
			return refused
		}
	}
	for _, tag := range req.tags {
		read, err := community.Parse(tag.String())
		roundTrips := err == nil && read == tag
		supportedForm := tag.Form == community.Standard || tag.Form == community.Large
		if !roundTrips || !supportedForm {
			return reject("tag %s is neither a standard nor a large community: correct it in the Upstream document", tag)
		}
		if tag.WellKnown() {
			return reject("tag %s is a well-known community, on which routers act automatically: "+
				"use one of your own communities in the Upstream document", tag)
		}
	}
	for _, s := range g.upstreams {
		// Every route carries tidegate's own community.
		tagPresent := slices.Contains(req.tags, s.Tag) || s.Tag == community.Tidegate(s.Tag.ASN)
		if tagPresent && slices.Contains(s.Routers, req.router) && !slices.Contains(req.services, s.Name) {
			return reject("tag %s also belongs to upstream %q, which was not requested: give each Upstream document a unique tag",
				s.Tag, s.Name)
		}
	}
	return nil
}

// checkServiceDestination refuses a blackhole for more than one address, and a diversion of any
// prefix that the scrubbing centre does not list. It also refuses a diversion through a session
// that carries blackholes, because that router would discard the traffic of the whole prefix.
func (g *Guard) checkServiceDestination(s *wanted.Service, dst netip.Prefix, router string) *Refusal {
	isBlackholeAtRouter := func(other wanted.Service) bool {
		return len(other.Diverts) == 0 && slices.Contains(other.Routers, router)
	}
	switch {
	case len(s.Diverts) == 0 && !dst.IsSingleIP():
		return NewRefusal(wanted.RefusedUpstream, "destination %s has more than one address, but upstream blackholing is for single addresses only", dst)
	case len(s.Diverts) == 0:
		return nil
	case !slices.Contains(s.Diverts, dst):
		return NewRefusal(wanted.RefusedUpstream, "destination %s is not one of the prefixes that upstream %q scrubs", dst, s.Name)
	case slices.ContainsFunc(g.upstreams, isBlackholeAtRouter):
		return NewRefusal(wanted.RefusedUpstream, "router %q also carries blackhole routes, so it could discard the traffic to %s: "+
			"give upstream %q a Router document of its own", router, dst, s.Name)
	}
	return nil
}

// singleDestination returns the destination prefix of m. It refuses m unless m has exactly one
// destination, which is a valid masked prefix of m's address family and has no offset.
func singleDestination(m flowspec.Match) (netip.Prefix, *Refusal) {
	var dst netip.Prefix
	for _, c := range m.Components {
		if c.Type != flowspec.DestinationPrefix {
			continue
		}
		if dst.IsValid() {
			return dst, NewRefusal(wanted.RefusedNoDestination, "the rule has two destinations")
		}
		if c.Offset != 0 {
			return dst, NewRefusal(wanted.RefusedOffset, "destination %s has an offset of %d bits, which is not allowed",
				c.Prefix, c.Offset)
		}
		if !c.Prefix.IsValid() || c.Prefix != c.Prefix.Masked() {
			return dst, NewRefusal(wanted.RefusedNoDestination, "destination %q is not a prefix", c.Prefix)
		}
		dst = c.Prefix
	}
	if !dst.IsValid() {
		return dst, NewRefusal(wanted.RefusedNoDestination, "the rule has no destination and would act on all traffic")
	}
	is4 := dst.Addr().Is4()
	validIPv4 := is4 && m.Family == flowspec.IPv4
	validIPv6 := !is4 && m.Family == flowspec.IPv6 && !dst.Addr().Is4In6()
	if !validIPv4 && !validIPv6 {
		return dst, NewRefusal(wanted.RefusedNoDestination, "destination %s does not match the rule's address family", dst)
	}
	return dst, nil
}

// NewRefusal returns a refusal with the given code and a formatted explanation.
func NewRefusal(code wanted.RefusalCode, format string, args ...any) *Refusal {
	return &Refusal{Code: code, Text: fmt.Sprintf(format, args...)}
}

// VerifyRefusesProtected tests the guard with the actual tables that it will use. For each
// protected and built-in prefix, the guard must refuse as destinations the prefix itself, its first
// and last address, and a covering prefix. Each test destination is cross-checked with
// flowspec.Match.Reaches, so that a mistake in building the test cases is detected as well as a
// mistake in the tables.
func (g *Guard) VerifyRefusesProtected(protected []netip.Prefix) error {
	req := g.validUpstreamRequest()
	mustRefuse := func(p netip.Prefix) error {
		for _, kind := range [...]wanted.Kind{wanted.FlowSpec, wanted.RTBH, wanted.Upstream} {
			if g.Check(kind, MatchForDestination(p), req) == nil {
				return fmt.Errorf("protected destination %q was accepted for route kind %d: %w", p, kind, ErrGuardToothless)
			}
		}
		return nil
	}
	for _, list := range [][]netip.Prefix{builtInProtected(), protected} {
		for _, p := range list {
			p = p.Masked()
			for _, q := range overlappingPrefixes(p) {
				if !MatchForDestination(q).Reaches(p) {
					return fmt.Errorf("cannot test protected prefix %q: test destination %q does not overlap it: %w",
						p, q, ErrGuardToothless)
				}
				if err := mustRefuse(q); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// validUpstreamRequest returns a request that passes checkUpstreamRequest, so that a refusal can be
// attributed to the destination. It returns nil if the configured upstreams allow no such request.
func (g *Guard) validUpstreamRequest() *UpstreamRequest {
	for _, s := range g.upstreams {
		for _, router := range s.Routers {
			req := &UpstreamRequest{router: router, services: []string{s.Name}, tags: []community.Community{s.Tag}}
			if g.checkUpstreamRequest(netip.PrefixFrom(netip.IPv6Unspecified(), 128), req) == nil {
				return req
			}
		}
	}
	return nil
}

// overlappingPrefixes returns test destinations that overlap p: p itself, its first and last
// address, and the covering prefix of half its length.
func overlappingPrefixes(p netip.Prefix) []netip.Prefix {
	host := func(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }
	return []netip.Prefix{p, host(p.Addr()), host(netipx.PrefixLastIP(p)), netip.PrefixFrom(p.Addr(), p.Bits()/2).Masked()}
}

// MatchForDestination returns the match that selects all packets to p.
func MatchForDestination(p netip.Prefix) flowspec.Match {
	f := flowspec.IPv6
	if p.Addr().Is4() {
		f = flowspec.IPv4
	}
	return flowspec.Match{Family: f, Components: []flowspec.Component{flowspec.Destination(p)}}
}
