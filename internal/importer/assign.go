package importer

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/gaissmai/bart"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// assignPrefixes adds the official prefixes and links to their customers. A link cannot be part of
// a customer document if it has no owner, has several owners, or contains other customers' links.
// Such a link is added to a protected block instead.
func (c *Collection) assignPrefixes() {
	for _, p := range slices.SortedFunc(maps.Keys(c.official), netip.Prefix.Compare) {
		n := c.Customer(c.official[p].customer)
		n.Official = append(n.Official, p.String())
	}
	all := slices.SortedFunc(maps.Keys(c.links), netip.Prefix.Compare)
	for i := 0; i < len(all); {
		p := all[i]
		l := c.links[all[i]]
		i++
		end := i // After the loop, all[i:end] holds the links inside p.
		others := map[string]bool{}
		for ; end < len(all) && p.Contains(all[end].Addr()); end++ {
			for id := range c.links[all[end]].places {
				others[id] = true
			}
		}
		owners := slices.Sorted(maps.Keys(l.places))
		if len(owners) == 1 {
			delete(others, owners[0])
		}
		switch {
		case len(owners) == 0:
			c.ProtectLinkSpace(p)
		case len(owners) > 1:
			c.Warnf(l.places[owners[1]], "link %s is assigned to %s; it is protected by a block until it has only one customer",
				p, strings.Join(owners, " and "))
			c.ProtectLinkSpace(p)
		case len(others) > 0:
			c.Warnf(l.places[owners[0]], "link %s of %s contains links of %s; it is protected by a block until its length is corrected", p, owners[0],
				strings.Join(slices.Sorted(maps.Keys(others)), ", "))
			c.ProtectLinkSpace(p)
		default:
			for ; i < end; i++ {
				// The links inside p are the same subnet written with a longer mask, so merge them.
				copyUnsetFields(l.Link, c.links[all[i]].Link)
			}
			n := c.Customer(owners[0])
			n.Links = append(n.Links, l.Link)
		}
	}
}

// inferNesting detects customers that lie within another customer's address space. It sets a
// customer's Within field if all of its official prefixes lie directly inside those of one other
// customer, unless the source has already set the field. That is a guess, unless the existing
// customer is nested in the same way.
func (c *Collection) inferNesting(existing map[string]*pb.Customer) {
	var space bart.Table[string]
	for p, o := range c.official {
		space.Insert(p, o.customer)
	}
	// For each customer, the map around holds the IDs of the customers whose prefixes directly
	// enclose its prefixes. An empty ID stands for a prefix that is not enclosed.
	around := map[string]map[string]bool{}
	for p, o := range c.official {
		outer := ""
		for _, id := range space.Supernets(p) { // Supernets yields the longest prefix first.
			if id != o.customer {
				outer = id
				break
			}
		}
		if around[o.customer] == nil {
			around[o.customer] = map[string]bool{}
		}
		around[o.customer][outer] = true
	}
	for _, id := range slices.Sorted(maps.Keys(around)) {
		outer := slices.Sorted(maps.Keys(around[id]))
		if n := c.customers[id]; len(outer) == 1 && outer[0] != "" && n.GetWithin() == "" {
			n.Within = outer[0]
			if existing[id].GetWithin() != outer[0] {
				c.Guessf(Nesting, c.official[netip.MustParsePrefix(n.GetOfficial()[0])].place,
					"the official prefixes of %s lie inside those of %s, so it is imported as a nested customer", id, outer[0])
			}
		}
	}
}
