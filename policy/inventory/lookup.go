package inventory

import (
	"iter"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy/internal/opaque"
	"github.com/tidegate/tidegate/policy/space"
)

// Lookup is what is known of an address.
type Lookup struct {
	Customer *Customer    // whose it is; nil: nobody's
	Official netip.Prefix // the most specific official prefix that holds the address
	// Protected: no rule ever acts on packets to this address.
	Protected  bool
	Protection space.Exemption // the most specific one; with equal prefixes a link goes before a block
}

// Lookup says whose address a is, and whether it is protected. An IPv4-mapped IPv6 address is looked up as the IPv4
// address that it stands for; a zone is ignored. It allocates nothing.
func (inv *Inventory) Lookup(a netip.Addr) Lookup {
	if a.Is4In6() || a.Zone() != "" {
		a = a.Unmap().WithZone("")
	}
	var l Lookup
	if o, ok := opaque.Read(inv.official).Table.Lookup(a); ok {
		l.Customer, l.Official = o.owner, o.prefix
	}
	if p, ok := opaque.Read(inv.protected).Table.Lookup(a); ok {
		l.Protected, l.Protection = true, p.reasons[0]
	}
	return l
}

// Owner returns the most specific official prefix that contains all of p, and the customer that it belongs to.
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

// Owns reports whether all of p is space of the customer: inside one of its official prefixes, or of several that lie side by
// side. Of the space of customers nested in it that is true as well: a cut leaves it out.
func (inv *Inventory) Owns(c *Customer, p netip.Prefix) bool {
	if _, owner, ok := inv.Owner(p); ok {
		return owner.ID == c.ID
	}
	return space.Covered([]netip.Prefix{p}, space.Fewest(c.Official))
}

// OwnersInside returns the customers that have the official space inside of p, which no official prefix holds: without those
// that are nested in another one.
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

// BeyondOfficial returns the part of targets that is official space of nobody.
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

// OfficialInside yields the official prefixes that are equal to p or inside it, in address order, each with its
// customer.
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

// ProtectedOverlapping returns every protected prefix that overlaps p, those that cover it as well as those inside
// it, with all reasons for which it is protected: sorted by prefix, then links, blocks, built-in ones.
func (inv *Inventory) ProtectedOverlapping(p netip.Prefix) []space.Exemption {
	p, ok := space.Canonical(p)
	if !ok {
		return nil
	}
	var out []space.Exemption
	for q, ps := range opaque.Read(inv.protected).Table.Supernets(p) {
		if q != p { // p itself is among its subnets
			out = append(out, ps.reasons...)
		}
	}
	for _, ps := range opaque.Read(inv.protected).Table.Subnets(p) {
		out = append(out, ps.reasons...)
	}
	slices.SortFunc(out, space.CompareExemptions)
	return slices.Compact(out)
}

// Covering returns the most telling protection that all of t lies in: the most specific one, a link before a block.
func (inv *Inventory) Covering(t netip.Prefix) (space.Exemption, bool) {
	t, ok := space.Canonical(t)
	if !ok {
		return space.Exemption{}, false
	}
	p, ok := opaque.Read(inv.protected).Table.LookupPrefix(t)
	if !ok {
		return space.Exemption{}, false
	}
	return p.reasons[0], true
}
