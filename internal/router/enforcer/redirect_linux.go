package enforcer

import (
	"errors"
	"maps"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Redirects use policy routing. The nftables rule marks the packet, and the mark selects a routing
// table with a default route to the next hop.

// redirectPriority is the priority of the policy routing rules. It precedes that of the main
// table, 32766.
const redirectPriority = 1000

func policyRule(hop netip.Addr) *netlink.Rule {
	r := netlink.NewRule()
	r.Priority = redirectPriority
	r.Mark = nextHopMark(hop)
	r.Mask = new(uint32(hopBits))
	r.Table = int(nextHopMark(hop))
	r.Family = netlink.FAMILY_V6
	if hop.Is4() {
		r.Family = netlink.FAMILY_V4
	}
	return r
}

func defaultRoute(hop netip.Addr) *netlink.Route {
	all, _ := netlink.ParseIPNet("::/0")
	if hop.Is4() {
		all, _ = netlink.ParseIPNet("0.0.0.0/0")
	}
	return &netlink.Route{Dst: all, Table: int(nextHopMark(hop))}
}

// addRedirectRoutes sets up a routing table and a policy rule for each next hop. It skips
// unreachable next hops, so their packets are forwarded normally
// (draft-ietf-idr-flowspec-redirect-ip section 2).
func (t *Table) addRedirectRoutes(hops map[netip.Addr]bool) error {
	for hop := range hops {
		found, err := netlink.RouteGet(hop.AsSlice())
		if err != nil || len(found) == 0 || found[0].Type != unix.RTN_UNICAST {
			continue
		}
		r := defaultRoute(hop)
		r.LinkIndex, r.Gw = found[0].LinkIndex, found[0].Gw
		if r.Gw == nil {
			r.Gw = hop.AsSlice()
		}
		// Record the next hop first, so that pruneRedirectRoutes also cleans up after a failure.
		t.hops[hop] = true
		if err = netlink.RouteReplace(r); err == nil {
			err = netlink.RuleAdd(policyRule(hop))
		}
		if err != nil && !errors.Is(err, unix.EEXIST) {
			return &redirectError{hop: hop, err: err}
		}
	}
	return nil
}

// pruneRedirectRoutes removes the policy rule and the route of each next hop, except for those in
// the map keep.
func (t *Table) pruneRedirectRoutes(keep map[netip.Addr]bool) {
	maps.DeleteFunc(t.hops, func(hop netip.Addr, _ bool) bool {
		if !keep[hop] {
			// Errors are ignored: the rule or the route may have disappeared with its interface,
			// and packets no longer get this mark.
			_, _ = netlink.RuleDel(policyRule(hop)), netlink.RouteDel(defaultRoute(hop))
		}
		return !keep[hop]
	})
}
