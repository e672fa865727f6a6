package netns

import (
	"fmt"
	"net/netip"
	"strings"
)

// Addressing describes the addresses, routes, NAT and port mirrors of a machine. It lets the
// tidegate binary configure the network of a container image that has neither a shell nor iproute2.
type Addressing struct {
	Addresses []Address
	Routes    []Route
	// NAT lists the interfaces that masquerade outgoing packets with a private source address (RFC
	// 1918).
	NAT []string
	// Mirrors copy inbound packets to another interface before they are filtered.
	Mirrors []Mirror
}

// Address is an IP address of a network interface.
type Address struct {
	Interface string
	Prefix    netip.Prefix // host address and subnet length
}

// Route is a static route. If Gateway is not set, it is a local route: the machine itself accepts
// packets for the whole prefix.
type Route struct {
	Prefix  netip.Prefix
	Gateway netip.Addr
}

// Mirror sends a copy of each packet that arrives at the interface named From out of the interface
// named To.
type Mirror struct{ From, To string }

// ParseAddress parses INTERFACE=ADDRESS/LENGTH.
func ParseAddress(text string) (Address, error) {
	name, prefix, _ := strings.Cut(text, "=")
	p, err := netip.ParsePrefix(prefix)
	if err != nil || name == "" {
		return Address{}, fmt.Errorf("%q is not INTERFACE=ADDRESS/LENGTH, e.g. eth1=192.0.2.0/31", text)
	}
	return Address{name, p}, nil
}

// ParseRoute parses PREFIX=GATEWAY or PREFIX=local.
func ParseRoute(text string) (Route, error) {
	prefix, gateway, _ := strings.Cut(text, "=")
	p, err := netip.ParsePrefix(prefix)
	if err != nil || p != p.Masked() {
		return Route{}, fmt.Errorf("%q is not PREFIX=GATEWAY, e.g. 203.0.113.0/24=192.0.2.1, or PREFIX=local", text)
	}
	if gateway == "local" {
		return Route{Prefix: p}, nil
	}
	g, err := netip.ParseAddr(gateway)
	if err != nil || g.Is4() != p.Addr().Is4() {
		return Route{}, fmt.Errorf("%q has an invalid gateway; use an address of the prefix's family, e.g. 203.0.113.0/24=192.0.2.1, or the word local", text)
	}
	return Route{p, g}, nil
}

// ParseMirror parses FROM=TO, where both are interface names.
func ParseMirror(text string) (Mirror, error) {
	from, to, _ := strings.Cut(text, "=")
	if from == "" || to == "" || from == to {
		return Mirror{}, fmt.Errorf("%q is not FROM=TO, two interfaces, e.g. eth1=eth3", text)
	}
	return Mirror{from, to}, nil
}

// sysctlPath returns the file under /proc/sys for a sysctl key.
func sysctlPath(key string) string { return "/proc/sys/" + strings.ReplaceAll(key, ".", "/") }
