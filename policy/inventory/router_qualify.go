package inventory

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// TestAddressBits is the number of host bits that a router qualification uses. It selects the
	// first 16 addresses of a test prefix.
	TestAddressBits = 4
	// A test prefix must be no wider than a /24 or /48, the longest prefixes that are routed on the
	// Internet. A wider one is probably a customer's whole network.
	widestTestIPv4 = 24
	widestTestIPv6 = 48
)

// TestAddresses returns the addresses on which a router qualification may test rules: the first 16
// of the router's test prefix for family f. It returns false if there is no such test prefix.
func (d *Router) TestAddresses(f flowspec.Family) (netip.Prefix, bool) {
	for _, p := range d.TestPrefixes {
		if space.FamilyOf(p) == f {
			return netip.PrefixFrom(p.Addr(), p.Addr().BitLen()-TestAddressBits), true
		}
	}
	return netip.Prefix{}, false
}

func (c *documentValidator) validateTestPrefixes(d *Router) {
	qualifiable := d.Kind() == wanted.FlowSpec && d.Clients <= 0 && !d.Provider
	if len(d.TestPrefixes) > 0 && !qualifiable {
		c.addViolation("test_prefixes", "a route reflector, a provider's peer or a session for blackholes cannot be qualified", "omit test_prefixes")
		return
	}
	for i, p := range d.TestPrefixes {
		field := indexedField("test_prefixes", i)
		if !c.validatePrefix(field, p) {
			return
		}
		widest := widestTestIPv6
		if p.Addr().Is4() {
			widest = widestTestIPv4
		}
		longest := p.Addr().BitLen() - TestAddressBits
		if p.Bits() < widest || p.Bits() > longest {
			c.addViolation(field, fmt.Sprintf("%s is not between /%d and /%d", p, widest, longest), fmt.Sprintf("name unused addresses; a /%d is enough", longest))
		}
		if slices.ContainsFunc(d.TestPrefixes[:i], func(q netip.Prefix) bool { return q.Addr().Is4() == p.Addr().Is4() }) {
			c.addViolation(field, "this address family has a test prefix already", "name one prefix for IPv4 and one for IPv6")
			return
		}
	}
}
