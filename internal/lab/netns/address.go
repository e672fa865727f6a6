package netns

import (
	"fmt"
	"net/netip"
	"strings"
)

// Addressing is what a machine's network gets beside its interfaces. It is there so that an image without a shell and
// without iproute2 can be set up by the one program that it holds.
type Addressing struct {
	Addresses []Address
	Routes    []Route
	// NAT are interfaces on which what leaves with a private source address (RFC 1918) gets that of the interface.
	NAT []string
	// Mirrors copy what arrives, before anything is done with it.
	Mirrors []Mirror
}

// Address is one of an interface.
type Address struct {
	Interface string
	Prefix    netip.Prefix // not masked: the address and the length of its subnet
}

// Route says where a prefix is. Without a gateway the machine itself answers for all of it.
type Route struct {
	Prefix  netip.Prefix
	Gateway netip.Addr
}

// Mirror copies packets that arrive at From out of To.
type Mirror struct{ From, To string }

// ParseAddress reads INTERFACE=ADDRESS/LENGTH.
func ParseAddress(text string) (Address, error) {
	name, prefix, _ := strings.Cut(text, "=")
	p, err := netip.ParsePrefix(prefix)
	if err != nil || name == "" {
		return Address{}, fmt.Errorf("%q is not INTERFACE=ADDRESS/LENGTH, e.g. eth1=192.0.2.0/31", text)
	}
	return Address{name, p}, nil
}

// ParseRoute reads PREFIX=GATEWAY or PREFIX=local.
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
		return Route{}, fmt.Errorf("%q has no gateway of the prefix's family, e.g. 203.0.113.0/24=192.0.2.1, and not the word local", text)
	}
	return Route{p, g}, nil
}

// ParseMirror reads FROM=TO.
func ParseMirror(text string) (Mirror, error) {
	from, to, _ := strings.Cut(text, "=")
	if from == "" || to == "" || from == to {
		return Mirror{}, fmt.Errorf("%q is not FROM=TO, two interfaces, e.g. eth1=eth3", text)
	}
	return Mirror{from, to}, nil
}

// sysctlPath is the file of a setting.
func sysctlPath(key string) string { return "/proc/sys/" + strings.ReplaceAll(key, ".", "/") }
