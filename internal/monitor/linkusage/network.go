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

// inventorySource provides the inventory documents. *policy.State implements it.
type inventorySource interface {
	Routers() iter.Seq[*inventory.Router]
	Customers() iter.Seq[*inventory.Customer]
	Documents(k inventory.DocumentKind) iter.Seq[inventory.Document]
	Owner(p netip.Prefix) (netip.Prefix, *inventory.Customer, bool)
	OfficialInside(p netip.Prefix) iter.Seq2[netip.Prefix, inventory.CustomerID]
}

// network is an index of the inventory's links and routers.
type network struct {
	inv      inventorySource
	links    []*link // sorted by prefix
	byPrefix bart.Table[*link]
	// queryPrefixes is the minimal list of prefixes that covers all links and the link blocks that
	// contain them.
	queryPrefixes []netip.Prefix
	routers       map[string]string // router names, by address
	votes         interfaceVotes
	hasFamily     [families]bool // hasFamily is true for each address family that has a link.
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
	prefix netip.Prefix
	// iface is the router interface at which the link ends. It is zero if the interface is unknown.
	iface    routerInterface
	customer *customer
}

// customer is the owner of some links.
type customer struct {
	id         inventory.CustomerID
	official   []netip.Prefix
	interfaces []routerInterface // distinct interfaces of its links
}

// routerInterface identifies an interface of a router.
type routerInterface = flow.Place

func networkOf(inv inventorySource) *network {
	n := &network{inv: inv, routers: make(map[string]string), votes: make(interfaceVotes)}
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
				own.iface = n.interfaceOf(l.PE, l.Interface)
			}
			owner.addInterface(own.iface)
			n.hasFamily[familyOf(l.Prefix.Addr())] = true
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
	n.queryPrefixes = space.Fewest(ask)
	slices.SortFunc(n.links, func(a, b *link) int { return space.Compare(a.prefix, b.prefix) })
	return n
}

// linkAt returns the link that contains address a, or nil.
func (n *network) linkAt(a netip.Addr) *link {
	l, _ := n.byPrefix.Lookup(a)
	return l
}

// interfaceOf returns the canonical form of an interface, so that the names in flows and in the
// inventory compare equal. The router may be given by name or by address.
func (n *network) interfaceOf(router, iface string) routerInterface {
	if name, known := n.routers[router]; known {
		router = name
	}
	return flow.PlaceOf(router, iface)
}

// addInterface records that a link of the customer ends at the given interface.
func (c *customer) addInterface(at routerInterface) {
	if !slices.Contains(c.interfaces, at) {
		c.interfaces = append(c.interfaces, at)
	}
}

// hasInterface reports whether a link of the customer ends at the given interface.
func (c *customer) hasInterface(at routerInterface) bool {
	return at != routerInterface{} && slices.Contains(c.interfaces, at)
}

// customerOfNet returns the customer that receives the traffic to the /24 or /48 that starts at the
// given address. It returns false if that network belongs to no customer or to several.
func (n *network) customerOfNet(first netip.Addr) (inventory.CustomerID, bool) {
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
