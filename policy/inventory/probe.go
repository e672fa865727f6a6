package inventory

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy/space"
)

// ProbeOff is the value of Customer.Probe that disables probes for the customer.
const ProbeOff = "off"

// ProbeAddress returns the address in the customer's Probe field, and reports whether the field
// holds a valid unicast address.
func (d *Customer) ProbeAddress() (netip.Addr, bool) {
	if d.Probe == "" {
		return netip.Addr{}, false
	}
	a, err := netip.ParseAddr(d.Probe)
	return a, err == nil && isUnicastHost(a)
}

// Ends returns the two host addresses of a link that is a /30, /31, /126 or /127 of routable
// unicast addresses. It returns nil for any other link.
func (l Link) Ends() []netip.Addr {
	first := l.Prefix.Addr()
	switch first.BitLen() - l.Prefix.Bits() {
	case 1:
	case 2:
		first = first.Next()
	default:
		return nil
	}
	if !isUnicastHost(first) || !isUnicastHost(first.Next()) {
		return nil
	}
	return []netip.Addr{first, first.Next()}
}

// isUnicastHost reports whether a is a global unicast or loopback address that has no zone and is
// not IPv4-mapped.
func isUnicastHost(a netip.Addr) bool {
	unicast := a.IsGlobalUnicast() || a.IsLoopback()
	return unicast && a.Zone() == "" && !a.Is4In6()
}

// LinkOf returns the customer's link that contains an address.
func (d *Customer) LinkOf(a netip.Addr) (Link, bool) {
	for _, l := range d.Links {
		if l.Prefix.Contains(a) {
			return l, true
		}
	}
	return Link{}, false
}

func (c *documentValidator) validateProbeAddress(d *Customer) {
	if d.Probe == "" || d.Probe == ProbeOff {
		return
	}
	const fix = "write off, or one address of the customer's links or official prefixes"
	a, valid := d.ProbeAddress()
	link, onLink := d.LinkOf(a)
	official := slices.ContainsFunc(d.Official, func(p netip.Prefix) bool { return p.Contains(a) })
	hasBroadcast := onLink && a.Is4() && link.Prefix.Bits() < 31
	switch {
	case !valid:
		c.addViolation("probe", fmt.Sprintf("%q is not a routable unicast address", Clip(d.Probe)), fix)
	case !onLink && !official:
		c.addViolation("probe", fmt.Sprintf("%s is not an address of this customer", a), fix)
	case hasBroadcast && (a == link.Prefix.Addr() || !link.Prefix.Contains(a.Next())):
		c.addViolation("probe", fmt.Sprintf("%s is the network or broadcast address of %s", a, link.Prefix), "write the address of the customer's router")
	}
}

// otherProbeOwner returns the ID of another customer that owns the probe address of d, or an empty
// ID if there is none. An address within the official prefixes of d belongs to another customer if
// it is part of that customer's link, or if that customer is nested in d.
func (d *Customer) otherProbeOwner(lookup func(netip.Addr) Lookup) CustomerID {
	a, named := d.ProbeAddress()
	if _, onLink := d.LinkOf(a); !named || onLink {
		return ""
	}
	found := lookup(a)
	if found.Protected && found.Protection.Kind == space.ExemptLink {
		return CustomerID(found.Protection.Name)
	}
	if found.Customer != nil && found.Customer.ID != d.ID {
		return found.Customer.ID
	}
	return ""
}

func (c *crossValidator) validateProbeOwner(d *Customer) {
	if other := d.otherProbeOwner(c.inv.Lookup); other != "" {
		c.addViolation(d.Ref(), "probe", fmt.Sprintf("%s belongs to customer %q", d.Probe, other), "name an address that this customer uses itself")
	}
}
