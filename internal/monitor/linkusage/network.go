package linkusage

import (
	"iter"
	"net/netip"
	"slices"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// documents is the inventory; *policy.State has one.
type documents interface {
	Routers() iter.Seq[*inventory.Router]
	Customers() iter.Seq[*inventory.Customer]
	Documents(k inventory.DocumentKind) iter.Seq[inventory.Document]
	Owner(p netip.Prefix) (netip.Prefix, *inventory.Customer, bool)
	OfficialInside(p netip.Prefix) iter.Seq2[netip.Prefix, inventory.CustomerID]
}

// network is what the inventory says of links.
type network struct {
	inv      documents
	links    []*link // sorted by prefix
	byPrefix bart.Table[*link]
	space    []netip.Prefix    // the fewest prefixes that hold all links
	routers  map[string]string // names, by address
	joins    joins
	has      [families]bool // a link of that family
}

// family is an address family as an array index.
type family uint8

const (
	ipv4 family = iota
	ipv6
	families
)

func familyOf(a netip.Addr) family {
	if a.Is6() {
		return ipv6
	}
	return ipv4
}

type link struct {
	prefix   netip.Prefix
	place    place // where it ends; zero: the inventory does not say
	customer *customer
}

// customer is whose links they are.
type customer struct {
	id       inventory.CustomerID
	official []netip.Prefix
	places   []place // where its links end, each once
}

// place is an interface of a router.
type place = flow.Place

func networkOf(inv documents) *network {
	n := &network{inv: inv, routers: make(map[string]string), joins: make(joins)}
	for r := range inv.Routers() {
		n.routers[r.Address.String()] = r.Name
	}
	var ask []netip.Prefix
	for c := range inv.Customers() {
		owner := &customer{id: c.ID, official: c.Official}
		for _, l := range c.Links {
			if _, twice := n.byPrefix.Get(l.Prefix); twice {
				continue
			}
			own := &link{prefix: l.Prefix, customer: owner}
			if l.PE != "" && l.Interface != "" {
				own.place = n.place(l.PE, l.Interface)
			}
			owner.end(own.place)
			n.has[familyOf(l.Prefix.Addr())] = true
			n.links = append(n.links, own)
			n.byPrefix.Insert(l.Prefix, own)
			ask = append(ask, l.Prefix)
		}
	}
	for d := range inv.Documents(inventory.KindProtectedBlock) {
		if b, ok := d.(*inventory.ProtectedBlock); ok && b.Kind == inventory.BlockLinks {
			ask = append(ask, slices.DeleteFunc(slices.Clone(b.Prefixes), func(p netip.Prefix) bool { return !n.byPrefix.OverlapsPrefix(p) })...)
		}
	}
	n.space = space.Fewest(ask)
	slices.SortFunc(n.links, func(a, b *link) int { return space.Compare(a.prefix, b.prefix) })
	return n
}

// at returns the link that an address belongs to; nil: none.
func (n *network) at(a netip.Addr) *link {
	l, _ := n.byPrefix.Lookup(a)
	return l
}

// place is how an interface is called here, whoever names it.
func (n *network) place(router, iface string) place {
	if name, known := n.routers[router]; known {
		router = name
	}
	return flow.PlaceOf(router, iface)
}

// end notes where a link of the customer ends.
func (c *customer) end(at place) {
	if !slices.Contains(c.places, at) {
		c.places = append(c.places, at)
	}
}

// has reports whether a link of the customer ends at the interface.
func (c *customer) has(at place) bool { return at != place{} && slices.Contains(c.places, at) }

// receiver returns whose traffic the traffic to a /24 or /48 is; false: of several.
func (n *network) receiver(first netip.Addr) (inventory.CustomerID, bool) {
	bits := 24
	if first.Is6() {
		bits = 48
	}
	net := netip.PrefixFrom(first, bits)
	if _, c, ok := n.inv.Owner(net); ok {
		return c.ID, true
	}
	var only inventory.CustomerID
	for _, id := range n.inv.OfficialInside(net) {
		if only != "" && id != only {
			return "", false
		}
		only = id
	}
	return only, only != ""
}
