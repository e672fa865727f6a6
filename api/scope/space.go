package scope

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// Space is the address space of a customer. A node knows it from its state, and a client from the
// Customer documents.
type Space interface {
	// Owns reports whether p lies within an official prefix or a link of the customer, and not within
	// a part of it that belongs to another customer.
	Owns(p netip.Prefix) bool
	// HasNested reports whether addresses of other customers lie inside the given prefixes of the
	// customer. Without prefixes, it considers all official ones.
	HasNested(prefixes []netip.Prefix) bool
}

// stateSpace is the address space of a customer in a cluster state.
type stateSpace struct {
	state *policy.State
	id    inventory.CustomerID
}

// Owns implements Space.
func (s stateSpace) Owns(p netip.Prefix) bool {
	if l := s.state.Lookup(p.Addr()); l.Protected && l.Protection.Kind == space.ExemptLink && l.Protection.Prefix.Bits() <= p.Bits() {
		return l.Protection.Name == string(s.id)
	}
	_, c, ok := s.state.Owner(p)
	return ok && c.ID == s.id
}

// HasNested implements Space.
func (s stateSpace) HasNested(prefixes []netip.Prefix) bool {
	c, ok := s.state.Customer(s.id)
	if !ok {
		return false
	}
	if len(prefixes) == 0 {
		prefixes = c.Official
	}
	return !space.Covered(space.Fewest(prefixes), impact.OwnPrefixes(s.state, c))
}

// ownTargets returns those of the targets that the customer owns.
func (o *Customer) ownTargets(targets []string) []string {
	return slices.DeleteFunc(slices.Clone(targets), func(target string) bool {
		p, err := netip.ParsePrefix(target)
		return err != nil || !o.Space.Owns(p)
	})
}
