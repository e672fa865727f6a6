package guard

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// errUnicast is wrapped by the errors from encoding and decoding unicast NLRI.
var errUnicast = errors.New("invalid unicast NLRI")

// appendUnicast appends the unicast NLRI for prefix p to dst (RFC 4271 section 4.3, and RFC 4760
// section 5 for MP_REACH_NLRI).
func appendUnicast(dst []byte, p netip.Prefix) ([]byte, error) {
	if !p.IsValid() || p != p.Masked() || p.Addr().Is4In6() {
		return dst, fmt.Errorf("cannot encode prefix %q: %w", p, errUnicast)
	}
	dst = append(dst, byte(p.Bits()))
	return append(dst, p.Addr().AsSlice()[:(p.Bits()+7)/8]...), nil
}

// decodeUnicast decodes b, which must be exactly one unicast NLRI. It is the inverse of
// appendUnicast. RFC 4271 allows any value in the bits after the prefix, but this function requires
// zeros, because the speaker sends nothing else.
func decodeUnicast(f flowspec.Family, b []byte) (netip.Prefix, error) {
	size := 16
	if f == flowspec.IPv4 {
		size = 4
	}
	if len(b) == 0 || int(b[0]) > 8*size || len(b) != 1+(int(b[0])+7)/8 {
		return netip.Prefix{}, fmt.Errorf("cannot decode %x: %w", b, errUnicast)
	}
	octets := make([]byte, size)
	copy(octets, b[1:])
	a, _ := netip.AddrFromSlice(octets)
	p := netip.PrefixFrom(a, int(b[0]))
	if p != p.Masked() || a.Is4In6() {
		return netip.Prefix{}, fmt.Errorf("cannot decode %x: %w", b, errUnicast)
	}
	return p, nil
}

// encodeAndCheckUnicast encodes an RTBH or Upstream route, verifies its key and that the NLRI
// decodes to the same prefix, and applies the guard. It returns nil if the route may be sent.
func (j *CheckedRoute) encodeAndCheckUnicast(g *Guard) *Refusal {
	want := j.Route.Rule
	if len(want.Actions) > 0 {
		return NewRefusal(wanted.RefusedEncoding, "a blackhole route always discards, and cannot have the action %s", want.Actions[0])
	}
	dst, no := singleDestination(want.Match)
	if no != nil {
		return no
	}
	if len(want.Match.Components) > 1 {
		return NewRefusal(wanted.RefusedEncoding, "a blackhole route matches only a destination, but %q has other conditions", want.Match)
	}
	var err error
	if j.NLRI, err = appendUnicast(nil, dst); err != nil {
		return NewRefusal(wanted.RefusedEncoding, "%v", err)
	}
	mark := byte(0)
	if j.Route.Kind == wanted.Upstream {
		mark = 0xff
	}
	if own := string([]byte{byte(j.Family()), mark}) + string(j.NLRI); string(j.Route.Key) != own {
		return NewRefusal(wanted.RefusedKey, "route key %s does not match the encoded NLRI %x", j.Route.Key, j.NLRI)
	}
	wire, err := decodeUnicast(j.Family(), j.NLRI)
	if err != nil {
		return NewRefusal(wanted.RefusedRoundTrip, "cannot decode the encoded NLRI: %v", err)
	}
	if wire != dst {
		return NewRefusal(wanted.RefusedRoundTrip, "the encoded NLRI decodes to a different prefix, %q", wire)
	}
	j.Dst = wire
	if j.Route.Kind == wanted.Upstream {
		return j.checkUpstreamRouters(g)
	}
	return g.Check(wanted.RTBH, MatchForDestination(wire), nil)
}

// discardNextHop returns the next hop for RTBH and Upstream routes of family f at router r, or the
// zero Addr if none is configured.
func discardNextHop(r *wanted.Router, f flowspec.Family) netip.Addr {
	if f == flowspec.IPv4 {
		return r.DiscardIPv4
	}
	return r.DiscardIPv6
}

// NextHopOf returns the next hop with which j is announced to r. It returns the zero Addr for a
// FlowSpec rule, which has no next hop (RFC 8955 section 4).
func NextHopOf(r *wanted.Router, j *CheckedRoute) netip.Addr {
	if j.Route.Kind == wanted.FlowSpec {
		return netip.Addr{}
	}
	return discardNextHop(r, j.Family())
}

// validateDiscardNextHops returns an error if a discard next hop of r is not a usable unicast
// address of the right family. Link-local addresses are rejected because they would need a
// different encoding (RFC 2545).
func validateDiscardNextHops(r *wanted.Router) error {
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		a := discardNextHop(r, f)
		if !a.IsValid() {
			continue
		}
		wrongFamily := a.Is4() != (f == flowspec.IPv4) || a.Is4In6()
		localScope := a.Zone() != "" || a.IsLoopback() || a.IsLinkLocalUnicast()
		notUnicast := a.IsUnspecified() || a.IsMulticast()
		if wrongFamily || localScope || notUnicast {
			return fmt.Errorf("cannot use router %q: invalid discard next hop %q: %w", r.Name, a, ErrInvalidSet)
		}
	}
	return nil
}

// UnusableReason returns the reason why the configuration of r prevents a session, or "" if r may
// be dialled.
func UnusableReason(r *wanted.Router) string {
	switch {
	case r.Unusable != "":
		return r.Unusable
	case len(r.Families()) > 0:
		return ""
	case r.Carries != wanted.FlowSpec && (r.IPv4 || r.IPv6):
		return "the router has no discard next hop for any of its address families, which blackhole routes require"
	default:
		return "neither IPv4 nor IPv6 is enabled for the router"
	}
}

// RefusalForRouter returns the reason why j must not be sent to r regardless of the state of the
// session, or nil if there is none.
func RefusalForRouter(r *wanted.Router, j *CheckedRoute) *Refusal {
	switch {
	case j.RefusedAt[r.Name] != nil:
		return j.RefusedAt[r.Name]
	case j.Refusal != nil || j.Route.Kind == wanted.FlowSpec:
		return j.Refusal
	case !discardNextHop(r, j.Family()).IsValid():
		return NewRefusal(wanted.RefusedNoNextHop, "router %q has no discard next hop for %s", r.Name, j.Dst)
	case j.Route.Kind == wanted.Upstream && r.Group != r.Name:
		// The router would receive a route that was checked for a different router.
		return NewRefusal(wanted.RefusedUpstream, "router %q carries upstream routes, so its group must be its own name, not %q; "+
			"remove group from its Router document", r.Name, r.Group)
	}
	return nil
}

// UpstreamRequest describes the provider services that an Upstream route requests through one
// router.
type UpstreamRequest struct {
	router   string // name of the router
	services []string
	// tags holds the route's communities, other than those that every route carries.
	tags []community.Community
}

// UpstreamRequestFor returns the request that j makes through the named router, or nil if j is not
// an Upstream route.
func (j *CheckedRoute) UpstreamRequestFor(router string) *UpstreamRequest {
	if j.Route.Kind != wanted.Upstream {
		return nil
	}
	return &UpstreamRequest{router: router, services: j.Route.Upstreams, tags: j.Tags}
}

// checkUpstreamRouters sets the tags of an Upstream route, applies the guard for each router that
// should receive it, and records the refusals in j.RefusedAt. It refuses the route as a whole if it
// has too many tags or is refused at every router.
func (j *CheckedRoute) checkUpstreamRouters(g *Guard) *Refusal {
	if g != nil {
		j.Tags = serviceTags(g.upstreams, j.Route.Upstreams)
	}
	if len(j.Tags) > session.MaxTags {
		return NewRefusal(wanted.RefusedEncoding, "the route has %d tags, but at most %d fit in an UPDATE", len(j.Tags), session.MaxTags)
	}
	var last *Refusal
	allowed := false
	for _, router := range j.Route.Groups {
		// A router that carries Upstream routes is its own group.
		refused := g.Check(wanted.Upstream, MatchForDestination(j.Dst), j.UpstreamRequestFor(router))
		if refused == nil {
			allowed = true
			continue
		}
		if j.RefusedAt == nil {
			j.RefusedAt = make(map[string]*Refusal)
		}
		j.RefusedAt[router], last = refused, refused
	}
	if allowed {
		return nil
	}
	return last
}

// serviceTags returns the distinct tags of the named services. Unknown names are ignored.
func serviceTags(all []wanted.Service, names []string) []community.Community {
	var out []community.Community
	for _, s := range all {
		if slices.Contains(names, s.Name) && !slices.Contains(out, s.Tag) {
			out = append(out, s.Tag)
		}
	}
	return out
}
