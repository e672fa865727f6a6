package transit

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// owner identifies the addresses that share a baseline: a customer's official prefixes and links,
// or a protected block. The zero value stands for all other addresses.
type owner struct {
	customer inventory.CustomerID
	block    string
}

// destination describes where a packet goes.
type destination struct {
	owner owner
	kind  OwnerKind
	// site is the official prefix or the link that contains the address. In a protected block it is
	// the address itself, and elsewhere its /24 or /48.
	site netip.Prefix
}

// addressSpace is the network's own address space. All lists are minimal lists of CIDRs.
type addressSpace struct {
	state  *policy.State
	all    []netip.Prefix
	byKind map[OwnerKind][]netip.Prefix
	// owners lists the customers and the protected blocks, and prefixes holds their addresses.
	owners   []owner
	prefixes map[owner][]netip.Prefix
}

func newAddressSpace(s *policy.State) *addressSpace {
	own := &addressSpace{state: s, byKind: map[OwnerKind][]netip.Prefix{}, prefixes: map[owner][]netip.Prefix{}}
	add := func(o owner, kind OwnerKind, prefixes ...netip.Prefix) {
		if _, known := own.prefixes[o]; !known {
			own.owners = append(own.owners, o)
		}
		own.prefixes[o] = space.Fewest(slices.Concat(own.prefixes[o], prefixes))
		own.byKind[kind] = append(own.byKind[kind], prefixes...)
		own.all = append(own.all, prefixes...)
	}
	for c := range s.Customers() {
		add(owner{customer: c.ID}, OwnerCustomer, c.Official...)
		for _, link := range c.Links {
			add(owner{customer: c.ID}, OwnerLink, link.Prefix)
		}
	}
	for document := range s.Documents(inventory.KindProtectedBlock) {
		if b, ok := document.(*inventory.ProtectedBlock); ok {
			add(owner{block: b.Name}, kindOfBlock(b), b.Prefixes...)
		}
	}
	for kind, prefixes := range own.byKind {
		own.byKind[kind] = space.Fewest(prefixes)
	}
	own.byKind[OwnerUnassigned] = space.Subtract(s.Aggregates(), own.all)
	own.all = space.Fewest(slices.Concat(own.all, s.Aggregates()))
	return own
}

func kindOfBlock(b *inventory.ProtectedBlock) OwnerKind {
	if b.Kind == inventory.BlockLinks || b.Kind == inventory.BlockCustomerEdge {
		return OwnerLink
	}
	return OwnerBackbone
}

// destinationOf looks up the owner of an address.
func (own *addressSpace) destinationOf(a netip.Addr) destination {
	l := own.state.Lookup(a)
	if l.Protected && l.Protection.Kind == space.ExemptLink {
		return destination{owner{customer: inventory.CustomerID(l.Protection.Name)}, OwnerLink, l.Protection.Prefix}
	}
	if l.Protected && l.Protection.Kind == space.ExemptBlock {
		if b, ok := own.state.Block(l.Protection.Name); ok {
			return destination{owner{block: b.Name}, kindOfBlock(b), hostPrefix(a)}
		}
	}
	if l.Customer != nil {
		return destination{owner{customer: l.Customer.ID}, OwnerCustomer, l.Official}
	}
	if unassigned, ok := space.Holding(own.byKind[OwnerUnassigned], hostPrefix(a)); ok {
		return destination{kind: OwnerUnassigned, site: longerPrefix(unassigned, flow.Network(a))}
	}
	return destination{kind: OwnerUnknown, site: flow.Network(a)}
}

func hostPrefix(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

// longerPrefix returns the longer of two prefixes.
func longerPrefix(a, b netip.Prefix) netip.Prefix {
	if a.Bits() > b.Bits() {
		return a
	}
	return b
}
