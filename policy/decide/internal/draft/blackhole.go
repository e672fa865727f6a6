package draft

import (
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// BlackholeNote is the note that explains how a blackhole route differs from a FlowSpec rule.
const BlackholeNote = "a blackhole route discards everything to these addresses, on every router that receives it, whatever the protocol: " +
	"as far as these addresses go, the attack has reached its aim"

// splitIntoBlackholeRoutes splits the draft's destinations into prefixes that are long enough for
// blackhole routes. It refuses aggregated targets, and more routes than the safeguards permit.
// Source-based blackholing is not supported, because it would affect packets to every destination,
// including links.
func (p *Draft) splitIntoBlackholeRoutes(sg *inventory.Safeguards) reason.Reason {
	if len(p.Reported) > 0 {
		return reason.RTBHTooWide.Textf("%s under attack are answered by %s: a blackhole would cut off addresses that nobody attacks, and one of those "+
			"under attack alone would let the rest of the prefix go without what holds the attack back now; name those to blackhole manually", AddressCountText(p.Reported), space.List(p.Targets))
	}
	shortest := int(sg.ShortestRTBH(space.FamilyOf(p.Targets[0])))
	if p.Action.RouteKind() == wanted.Upstream { // Providers accept only host routes.
		shortest = p.Targets[0].Addr().BitLen()
	}
	if n, most := countRoutes(p.Cut.Pieces, shortest), sg.RTBHRoutes(); n > most {
		many := fmt.Sprint(n)
		if n == routeCountCap {
			many = "more than a million"
		}
		return reason.RTBHTooWide.Textf("%s is %s blackhole routes of /%d, the safeguards permit %d (max_rtbh_routes): "+
			"a blackhole cuts off the address, name those under attack, or discard by a rule", space.List(p.Targets), many, shortest, most)
	}
	var routes []netip.Prefix
	for _, piece := range p.Cut.Pieces {
		routes = appendSubnets(routes, piece, shortest)
	}
	p.Cut.Pieces = routes
	return reason.Reason{}
}

// routeCountCap is the value at which countRoutes stops counting.
const routeCountCap = 1 << 20

// countRoutes returns the number of prefixes that result from splitting pieces to at least the
// given length, up to routeCountCap.
func countRoutes(pieces []netip.Prefix, length int) int {
	n := 0
	for _, p := range pieces {
		if d := length - p.Bits(); d >= 20 {
			return routeCountCap
		} else if d > 0 {
			n += 1 << d
		} else {
			n++
		}
	}
	return min(n, routeCountCap)
}

// appendSubnets appends the subnets of p with the given length to out, in order. It appends p
// itself if p is at least that long.
func appendSubnets(out []netip.Prefix, p netip.Prefix, length int) []netip.Prefix {
	if p.Bits() >= length {
		return append(out, p)
	}
	low, high := space.Halves(p)
	return appendSubnets(appendSubnets(out, low, length), high, length)
}

// FindTooWideBlackhole returns an active blackhole route whose prefix is shorter than the
// safeguards of s permit, together with its mitigation. The safety check in each node's BGP speaker
// would silently stop announcing such a route.
func FindTooWideBlackhole(s *policy.State) (*record.Mitigation, netip.Prefix, bool) {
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
