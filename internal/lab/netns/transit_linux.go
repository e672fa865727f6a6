package netns

import (
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// ReceivedBytes returns the number of bytes that an interface in the current network namespace has
// received since it was created.
func ReceivedBytes(name string) (uint64, error) {
	l, err := interfaceNamed(name)
	if err != nil {
		return 0, err
	}
	return l.Attrs().Statistics.RxBytes, nil
}

// BlackholedPrefixes returns the IPv4 prefixes that have a blackhole or an unreachable route in the
// main table of the current network namespace. Both types of route discard all packets.
func BlackholedPrefixes() ([]netip.Prefix, error) {
	silent, err := listRoutes(unix.RT_TABLE_MAIN, unix.RTN_BLACKHOLE)
	if err != nil {
		return nil, err
	}
	unreachable, err := listRoutes(unix.RT_TABLE_MAIN, unix.RTN_UNREACHABLE)
	return append(silent, unreachable...), err
}

// ForwardedPrefixes returns the IPv4 prefixes that have a unicast route in the given table of the
// current network namespace.
func ForwardedPrefixes(table int) ([]netip.Prefix, error) { return listRoutes(table, unix.RTN_UNICAST) }

func listRoutes(table, routeType int) ([]netip.Prefix, error) {
	filter := &netlink.Route{Table: table, Type: routeType}
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_V4, filter, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_TYPE)
	if err != nil {
		return nil, fmt.Errorf("cannot list the routes: %w", err)
	}
	var out []netip.Prefix
	for _, r := range routes {
		p, err := netip.ParsePrefix(r.Dst.String())
		if err != nil {
			return nil, fmt.Errorf("cannot read the route to %s: %w", r.Dst, err)
		}
		out = append(out, p)
	}
	return out, nil
}
