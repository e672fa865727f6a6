package bgp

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

// errUnicast is wrapped by the errors of the unicast NLRI.
var errUnicast = errors.New("not the NLRI of a unicast route")

// appendUnicast appends the NLRI of a unicast route to p (RFC 4271 section 4.3; in MP_REACH_NLRI RFC 4760 section 5).
func appendUnicast(dst []byte, p netip.Prefix) ([]byte, error) {
	if !p.IsValid() || p != p.Masked() || p.Addr().Is4In6() {
		return dst, fmt.Errorf("cannot encode prefix %q: %w", p, errUnicast)
	}
	dst = append(dst, byte(p.Bits()))
	return append(dst, p.Addr().AsSlice()[:(p.Bits()+7)/8]...), nil
}

// decodeUnicast is the inverse of appendUnicast, of one whole NLRI. RFC 4271 lets the bits behind the prefix be
// anything; here they are 0, since nothing else is sent.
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

// chainUnicast is chain of a route to one prefix that is discarded, by the router or by providers too.
func (j *judged) chainUnicast(g *guard) *refusal {
	want := j.route.Rule
	if len(want.Actions) > 0 {
		return refuse(wanted.RefusedEncoding, "a blackhole route discards, and has no room for the action %s", want.Actions[0])
	}
	dst, no := onlyDestination(want.Match)
	if no != nil {
		return no
	}
	if len(want.Match.Components) > 1 {
		return refuse(wanted.RefusedEncoding, "a blackhole route has a destination and no room for another condition, as in %q", want.Match)
	}
	var err error
	if j.nlri, err = appendUnicast(nil, dst); err != nil {
		return refuse(wanted.RefusedEncoding, "%v", err)
	}
	mark := byte(0)
	if j.route.Kind == wanted.Upstream {
		mark = 0xff
	}
	if own := string([]byte{byte(j.family()), mark}) + string(j.nlri); string(j.route.Key) != own {
		return refuse(wanted.RefusedKey, "key %s is not that of the bytes %x", j.route.Key, j.nlri)
	}
	wire, err := decodeUnicast(j.family(), j.nlri)
	if err != nil {
		return refuse(wanted.RefusedRoundTrip, "the bytes do not decode: %v", err)
	}
	if wire != dst {
		return refuse(wanted.RefusedRoundTrip, "the bytes decode to %q", wire)
	}
	j.dst = wire
	if j.route.Kind == wanted.Upstream {
		return j.judgeRouters(g)
	}
	return g.judge(wanted.RTBH, destinationOnly(wire), nil)
}

// discardOf is the next hop of RTBH or Upstream routes of family f at r; the zero one if it has none.
func discardOf(r *wanted.Router, f flowspec.Family) netip.Addr {
	if f == flowspec.IPv4 {
		return r.DiscardIPv4
	}
	return r.DiscardIPv6
}

// nextHopOf is the next hop with which r hears j; FlowSpec has none (RFC 8955 section 4).
func nextHopOf(r *wanted.Router, j *judged) netip.Addr {
	if j.route.Kind == wanted.FlowSpec {
		return netip.Addr{}
	}
	return discardOf(r, j.family())
}

// checkDiscard refuses next hops that a router cannot use; a link-local one would need another form (RFC 2545).
func checkDiscard(r *wanted.Router) error {
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		a := discardOf(r, f)
		if !a.IsValid() {
			continue
		}
		wrongFamily := a.Is4() != (f == flowspec.IPv4) || a.Is4In6()
		localScope := a.Zone() != "" || a.IsLoopback() || a.IsLinkLocalUnicast()
		notUnicast := a.IsUnspecified() || a.IsMulticast()
		if wrongFamily || localScope || notUnicast {
			return fmt.Errorf("cannot use router %q: discard next hop %q: %w", r.Name, a, ErrInvalidSet)
		}
	}
	return nil
}

// whyUnusable says why r must not be dialled; empty if it may.
func whyUnusable(r *wanted.Router) string {
	switch {
	case r.Unusable != "":
		return r.Unusable
	case len(r.Families()) > 0:
		return ""
	case r.Carries != wanted.FlowSpec && (r.IPv4 || r.IPv6):
		return "the router has no discard next hop for blackhole routes of its families"
	default:
		return "the router has neither IPv4 nor IPv6"
	}
}

// refusalAt is why r does not hear j whatever its session does; nil if nothing of the kind is known.
func refusalAt(r *wanted.Router, j *judged) *refusal {
	switch {
	case j.refusedAt[r.Name] != nil:
		return j.refusedAt[r.Name]
	case j.refusal != nil || j.route.Kind == wanted.FlowSpec:
		return j.refusal
	case !discardOf(r, j.family()).IsValid():
		return refuse(wanted.RefusedNoNextHop, "router %q has no discard next hop for %s", r.Name, j.dst)
	case j.route.Kind == wanted.Upstream && r.Group != r.Name: // it would hear what was judged for another one
		return refuse(wanted.RefusedUpstream, "router %q carries routes for upstreams, and its group is %q instead of its own name; leave group out of its document", r.Name, r.Group)
	}
	return nil
}

// request is what an Upstream route asks for at one router.
type request struct {
	router   string // its name
	services []string
	tags     []community.Community // as the route has them, beside the communities that every route has
}

// request is that of j at a router; nil if j is no Upstream route.
func (j *judged) request(router string) *request {
	if j.route.Kind != wanted.Upstream {
		return nil
	}
	return &request{router: router, services: j.route.Upstreams, tags: j.tags}
}

// judgeRouters gives an Upstream route its tags, and has the guard judge it at each router that shall hear it. It is refused as a whole if
// no router may.
func (j *judged) judgeRouters(g *guard) *refusal {
	if g != nil {
		j.tags = tagsOf(g.upstreams, j.route.Upstreams)
	}
	if len(j.tags) > session.MaxTags {
		return refuse(wanted.RefusedEncoding, "the route has %d tags, and an UPDATE takes %d", len(j.tags), session.MaxTags)
	}
	var last *refusal
	allowed := false
	for _, router := range j.route.Groups { // each is a group of its own
		no := g.judge(wanted.Upstream, destinationOnly(j.dst), j.request(router))
		if no == nil {
			allowed = true
			continue
		}
		if j.refusedAt == nil {
			j.refusedAt = make(map[string]*refusal)
		}
		j.refusedAt[router], last = no, no
	}
	if allowed {
		return nil
	}
	return last
}

// tagsOf are the tags of the services of these names, each once. Names that are not known have none.
func tagsOf(all []wanted.Service, names []string) []community.Community {
	var out []community.Community
	for _, s := range all {
		if slices.Contains(names, s.Name) && !slices.Contains(out, s.Tag) {
			out = append(out, s.Tag)
		}
	}
	return out
}
