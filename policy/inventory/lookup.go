package inventory

import (
	"iter"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy/internal/opaque"
	"github.com/tidegate/tidegate/policy/space"
)

// Lookup describes the owner and the protection of an address.
type Lookup struct {
	Customer *Customer    // owner of the address, or nil
	Official netip.Prefix // most specific matching official prefix
	// Protected is true if no rule may ever act on packets to the address.
	Protected bool
	// Protection is the most specific exemption that contains the address. For equal prefixes, a
	// link takes precedence over a block.
	Protection space.Exemption
}

// Lookup returns the customer that owns a and whether a is protected. It treats an IPv4-mapped IPv6
// address as IPv4 and ignores the zone. It does not allocate.
func (inv *Inventory) Lookup(a netip.Addr) Lookup {
	if a.Is4In6() || a.Zone() != "" {
		a = a.Unmap().WithZone("")
	}
	var l Lookup
	if o, ok := opaque.Read(inv.official).Table.Lookup(a); ok {
		l.Customer, l.Official = o.owner, o.prefix
	}
	if p, ok := opaque.Read(inv.protected).Table.Lookup(a); ok {
		l.Protected, l.Protection = true, p.exemptions[0]
	}
	return l
}

// Owner returns the most specific official prefix that contains all of p, and the customer that it
// belongs to.
func (inv *Inventory) Owner(p netip.Prefix) (netip.Prefix, *Customer, bool) {
	p, ok := space.Canonical(p)
	if !ok {
		return netip.Prefix{}, nil, false
	}
	o, ok := opaque.Read(inv.official).Table.LookupPrefix(p)
	if !ok {
		return netip.Prefix{}, nil, false
	}
	return o.prefix, o.owner, true
}

// Owns reports whether p belongs to the customer c. If an official prefix contains p, the most
// specific one must be c's. Otherwise, adjacent official prefixes of c must cover p together. The
// prefixes of nested customers inside p do not affect the result, because they are excluded when a
// mitigation's destinations are computed.
func (inv *Inventory) Owns(c *Customer, p netip.Prefix) bool {
	if _, owner, ok := inv.Owner(p); ok {
		return owner.ID == c.ID
	}
	return space.Covered([]netip.Prefix{p}, space.Fewest(c.Official))
}

// OwnersInside returns the customers that own the outermost official prefixes inside p, so it omits
// nested customers. It is meant for a prefix p that no official prefix contains.
func (inv *Inventory) OwnersInside(p netip.Prefix) []*Customer {
	var out []*Customer
	var last netip.Prefix
	for q := range inv.OfficialInside(p) {
		if last.IsValid() && space.Inside(q, last) {
			continue
		}
		last = q
		if _, owner, ok := inv.Owner(q); ok && !slices.Contains(out, owner) {
			out = append(out, owner)
		}
	}
	return out
}

// BeyondOfficial returns the parts of targets that lie outside every official prefix.
func (inv *Inventory) BeyondOfficial(targets []netip.Prefix) []netip.Prefix {
	var out []netip.Prefix
	for _, t := range targets {
		if _, _, ok := inv.Owner(t); ok {
			continue
		}
		var official []netip.Prefix
		for p := range inv.OfficialInside(t) {
			official = append(official, p)
		}
		out = append(out, space.Subtract([]netip.Prefix{t}, official)...)
	}
	return out
}

// OfficialInside yields the official prefixes that are equal to p or inside it, in address order,
// each with its customer.
func (inv *Inventory) OfficialInside(p netip.Prefix) iter.Seq2[netip.Prefix, CustomerID] {
	return func(yield func(netip.Prefix, CustomerID) bool) {
		p, ok := space.Canonical(p)
		if !ok {
			return
		}
		for q, o := range opaque.Read(inv.official).Table.Subnets(p) {
			for _, c := range o.owners {
				if !yield(q, c.ID) {
					return
				}
			}
		}
	}
}

// ProtectedOverlapping returns the exemptions for all protected prefixes that contain p or lie
// inside it. The result is sorted by prefix, and then in the order links, blocks, built-in
// prefixes.
func (inv *Inventory) ProtectedOverlapping(p netip.Prefix) []space.Exemption {
	p, ok := space.Canonical(p)
	if !ok {
		return nil
	}
	var out []space.Exemption
	for q, ps := range opaque.Read(inv.protected).Table.Supernets(p) {
		if q != p { // Subnets yields p itself below.
			out = append(out, ps.exemptions...)
		}
	}
	for _, ps := range opaque.Read(inv.protected).Table.Subnets(p) {
		out = append(out, ps.exemptions...)
	}
	slices.SortFunc(out, space.CompareExemptions)
	return slices.Compact(out)
}

// Covering returns the most specific exemption that contains all of t. For equal prefixes, a link
// takes precedence over a block.
func (inv *Inventory) Covering(t netip.Prefix) (space.Exemption, bool) {
	t, ok := space.Canonical(t)
	if !ok {
		return space.Exemption{}, false
	}
	p, ok := opaque.Read(inv.protected).Table.LookupPrefix(t)
	if !ok {
		return space.Exemption{}, false
	}
	return p.exemptions[0], true
}
