package decide

import (
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// blackholeNote says what a blackhole does that a rule does not.
const blackholeNote = "a blackhole route discards everything to these addresses, on every router that receives it, whatever the protocol: " +
	"as far as these addresses go, the attack has reached its aim"

// blackholes cuts the draft's pieces into routes that may be announced: a piece that is too short falls into its parts.
// There is no blackhole by source: it would act on packets to every destination, links included.
func (p *draft) blackholes(sg *inventory.Safeguards) reason.Reason {
	if len(p.reported) > 0 {
		return reason.RTBHTooWide.Textf("%s under attack are answered by %s: a blackhole would cut off addresses that nobody attacks, and one of those "+
			"under attack alone would let the rest of the prefix go without what holds the attack back now; name those to blackhole manually", counted(p.reported), space.List(p.targets))
	}
	shortest := int(sg.ShortestRTBH(space.FamilyOf(p.targets[0])))
	if p.action.RouteKind() == wanted.Upstream { // nobody else takes anything but single addresses
		shortest = p.targets[0].Addr().BitLen()
	}
	if n, most := routesOf(p.cut.Pieces, shortest), sg.RTBHRoutes(); n > most {
		many := fmt.Sprint(n)
		if n == manyRoutes {
			many = "more than a million"
		}
		return reason.RTBHTooWide.Textf("%s is %s blackhole routes of /%d, the safeguards permit %d (max_rtbh_routes): "+
			"a blackhole cuts off the address, name those under attack, or discard by a rule", space.List(p.targets), many, shortest, most)
	}
	var routes []netip.Prefix
	for _, piece := range p.cut.Pieces {
		routes = appendParts(routes, piece, shortest)
	}
	p.cut.Pieces = routes
	return reason.Reason{}
}

// manyRoutes is where routesOf ends counting.
const manyRoutes = 1 << 20

// routesOf returns how many prefixes of that length or longer the pieces fall into, at most manyRoutes.
func routesOf(pieces []netip.Prefix, length int) int {
	n := 0
	for _, p := range pieces {
		if d := length - p.Bits(); d >= 20 {
			return manyRoutes
		} else if d > 0 {
			n += 1 << d
		} else {
			n++
		}
	}
	return min(n, manyRoutes)
}

// appendParts appends the parts of p that have that length, in order, or p if it is not shorter.
func appendParts(out []netip.Prefix, p netip.Prefix, length int) []netip.Prefix {
	if p.Bits() >= length {
		return append(out, p)
	}
	low, high := space.Halves(p)
	return appendParts(appendParts(out, low, length), high, length)
}

// tooShort names a blackhole route that the safeguards of s would not permit any more: the guard of every node would keep
// it off the wire, and nobody would know.
func tooShort(s *policy.State) (*policy.Mitigation, netip.Prefix, bool) {
	sg := s.Safeguards()
	for m := range stepsInForce(s) {
		if m.Action.RouteKind() != wanted.RTBH {
			continue
		}
		for _, p := range m.Cut.Pieces {
			if p.Bits() < int(sg.ShortestRTBH(space.FamilyOf(p))) {
				return m, p, true
			}
		}
	}
	return nil, netip.Prefix{}, false
}
