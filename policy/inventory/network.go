package inventory

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// Network is the document for the operator's own address space. The addresses in it that are
// neither official nor protected are called unassigned.
type Network struct {
	Name string `level:"8"`
	// Aggregates are the prefixes that the network announces.
	Aggregates []netip.Prefix `level:"8"`
	// MitigateUnassigned permits rules toward the unassigned addresses of the aggregates. It is off
	// by default, because such an address may be a link that the inventory lacks.
	MitigateUnassigned bool `level:"8"`
}

// Ref returns the kind and the name of d.
func (d *Network) Ref() DocumentRef { return DocumentRef{KindNetwork, d.Name} }

// Validate returns the violations in the Network document, without consulting other documents.
func (d *Network) Validate() []reason.Violation {
	c := documentValidator{ref: d.Ref()}
	c.validateName("name", d.Name)
	if len(d.Aggregates) == 0 {
		c.addViolation("aggregates", "the list is empty", "list the prefixes that your network announces, or remove the document")
	}
	c.validatePrefixes("aggregates", d.Aggregates, minOfficialLengths())
	for i, p := range d.Aggregates {
		for _, b := range builtInProtectedPrefixes {
			if p.Overlaps(b.Prefix) {
				c.addViolation(indexedField("aggregates", i), fmt.Sprintf("%s overlaps %s, which is %s space", p, b.Prefix, b.Name),
					"list only the prefixes that your network announces")
				break
			}
		}
	}
	for later, earlier := range overlappingPairs(d.Aggregates) {
		if p, q := d.Aggregates[later], d.Aggregates[earlier]; p != q { // Duplicates are reported above.
			c.addViolation(indexedField("aggregates", later), fmt.Sprintf("%s overlaps %s", p, q), "list only the wider prefix")
		}
	}
	return c.violations
}

// validateNetworks checks that no address is in two Network documents, whose settings could
// contradict each other.
func (c *crossValidator) validateNetworks() {
	if !c.isKindTouched(KindNetwork) {
		return
	}
	all := slices.Collect(c.inv.Networks())
	for i, first := range all {
		for _, second := range all[i+1:] {
			changed, other := second, first
			if !c.touched[changed.Ref()] {
				changed, other = first, second
			}
			shared := space.Intersect(space.Fewest(first.Aggregates), space.Fewest(second.Aggregates))
			if len(shared) > 0 && c.touched[changed.Ref()] {
				c.addViolation(changed.Ref(), "aggregates", fmt.Sprintf("network %q also contains %s", other.Name, space.List(shared)),
					"list each prefix in only one Network document")
			}
		}
	}
}

// Networks yields the Network documents in name order.
func (inv *Inventory) Networks() iter.Seq[*Network] { return inv.networks.Values() }

// NetworkOf returns the Network document and the aggregate that contain the address a. The address
// is unassigned if Lookup also reports neither a customer nor protection for it.
func (inv *Inventory) NetworkOf(a netip.Addr) (*Network, netip.Prefix, bool) {
	a = a.Unmap().WithZone("")
	for d := range inv.Networks() {
		for _, p := range d.Aggregates {
			if p.Contains(a) {
				return d, p, true
			}
		}
	}
	return nil, netip.Prefix{}, false
}

// Aggregates returns the aggregates of all Network documents, sorted.
func (inv *Inventory) Aggregates() []netip.Prefix {
	var all []netip.Prefix
	for d := range inv.Networks() {
		all = append(all, d.Aggregates...)
	}
	return space.Outermost(all)
}

// Unassigned returns the addresses of the aggregates that are neither official nor protected, as a
// minimal list of CIDRs. It visits every prefix of the inventory, so callers should keep the result
// until the documents change.
func (inv *Inventory) Unassigned() []netip.Prefix {
	return space.Subtract(inv.Aggregates(), slices.Concat(inv.Official(), inv.Protected()))
}

// UnassignedIn returns the addresses of p that are unassigned, as a minimal list of CIDRs.
func (inv *Inventory) UnassignedIn(p netip.Prefix) []netip.Prefix {
	p, ok := space.Canonical(p)
	if !ok {
		return nil
	}
	inside := space.Intersect([]netip.Prefix{p}, space.Fewest(inv.Aggregates()))
	var protected []netip.Prefix
	for _, e := range inv.ProtectedOverlapping(p) {
		protected = append(protected, e.Prefix)
	}
	return space.Subtract(inv.BeyondOfficial(inside), protected)
}
