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

// BlackholedPrefixes returns the IPv4 prefixes that have a blackhole route in the current network
// namespace.
func BlackholedPrefixes() ([]netip.Prefix, error) {
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Type: unix.RTN_BLACKHOLE}, netlink.RT_FILTER_TYPE)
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
