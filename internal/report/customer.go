package report

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/api/scope"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Customer identifies the customer for whom a report is built. It implements scope.Space.
type Customer struct {
	ID, Name string
	// Official and Links hold the customer's own prefixes.
	Official, Links []netip.Prefix
	// Foreign holds the prefixes and links of other customers that lie inside Official.
	Foreign []netip.Prefix
}

// view returns the filter that the API applies to the customer's own calls. The staff's copy of a
// customer's report adds only the sum of the routers' counters.
func (c Customer) view() *scope.Customer {
	return &scope.Customer{ID: inventory.CustomerID(c.ID), Space: c}
}

// Owns implements scope.Space.
func (c Customer) Owns(p netip.Prefix) bool {
	return liesInAny(p, c.Links) || liesInAny(p, c.Official) && !liesInAny(p, c.Foreign)
}

// HasNested implements scope.Space.
func (c Customer) HasNested(prefixes []netip.Prefix) bool {
	return slices.ContainsFunc(c.Foreign, func(p netip.Prefix) bool { return len(prefixes) == 0 || slices.ContainsFunc(prefixes, p.Overlaps) })
}

func liesInAny(p netip.Prefix, all []netip.Prefix) bool {
	return slices.ContainsFunc(all, func(outer netip.Prefix) bool { return outer.Bits() <= p.Bits() && outer.Contains(p.Addr()) })
}

func customerOf(doc *pb.Customer) Customer {
	out := Customer{ID: doc.GetId(), Name: cmp.Or(doc.GetName(), doc.GetId()), Official: incident.ParsePrefixes(doc.GetOfficial())}
	for _, l := range doc.GetLinks() {
		out.Links = append(out.Links, incident.ParsePrefixes([]string{l.GetPrefix()})...)
	}
	return out
}

// withForeignPrefixes returns c with its field Foreign set. A customer's own credentials show no other
// customers, but then the API omits their data itself.
func (api API) withForeignPrefixes(ctx context.Context, c Customer) (Customer, error) {
	if len(c.Official) == 0 {
		return c, nil
	}
	err := api.forEachCustomer(ctx, func(doc *pb.Customer) {
		if doc.GetId() == c.ID {
			return
		}
		other := customerOf(doc)
		for _, p := range slices.Concat(other.Official, other.Links) {
			// If two customers have the same prefix, it belongs to the nested one.
			isParents := doc.GetWithin() != c.ID && slices.Contains(c.Official, p) && slices.Contains(other.Official, p)
			if liesInAny(p, c.Official) && !isParents {
				c.Foreign = append(c.Foreign, p)
			}
		}
	})
	return c, err
}
