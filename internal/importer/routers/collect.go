package routers

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Collect converts the subnets to a collection of links and protected blocks for the named source,
// from which the importer builds documents. The argument known holds the existing documents.
// Collect creates no block for a subnet that their links, or the blocks of other sources, already
// protect.
func Collect(source string, subnets []Subnet, known []*pb.Document) *importer.Collection {
	c := importer.New(source)
	c.LinksOnly = true
	others := importer.ProtectedAddresses(known, func(b *pb.ProtectedBlock) bool {
		return !strings.HasPrefix(b.GetNote(), importer.SourceTag(source)+":")
	})
	in := newCustomerIndex(known)
	for _, s := range subnets {
		narrow := importer.IsNoWiderThan(s.Prefix, 30, 126)
		var kind inventory.BlockKind
		switch s.Kind {
		case Link:
			if s.disputed {
				c.Warnf(s.place, "%s", s.String())
			}
			around, _, inside := in.links.LookupPrefixLPM(s.Prefix)
			if s.Official && !s.Protected && !narrow {
				c.Warnf(s.place, "%s lies in an official prefix and is treated as a link, so no rule applies to it; "+
					"remove it if it contains hosts", s.Prefix)
			}
			if s.Customer == "" {
				c.Warnf(s.place, "cannot determine the customer of link %s", s.String())
			} else if narrower := narrowerLink(in.links, s.Prefix); narrower != "" {
				c.Warnf(s.place, "%s is listed as %s in the inventory; it is protected by a block until that is corrected", s.Prefix, narrower)
			} else {
				if !inside || around == s.Prefix {
					c.AddLink(s.Customer, s.Prefix, &pb.Link{Pe: s.Router, Interface: s.Interface}, s.place)
				}
				continue
			}
			kind = inventory.BlockLinks
		case Infrastructure:
			kind = inventory.BlockInfrastructure
		case Exchange:
			kind = inventory.BlockIXPLAN
		case Edge:
			kind = inventory.BlockCustomerEdge
			if !s.Protected {
				c.Warnf(s.place, "%s; if the router has addresses that are configured elsewhere, protect their subnet, too", s.String())
			}
		case Network:
			if !s.Official && !s.Protected {
				c.Warnf(s.place, "%s is large enough for hosts and is not treated as a link; "+
					"add it to the official prefixes of its customer, or protect it", s.Prefix)
			}
			continue
		}
		switch {
		case others.ContainsPrefix(s.Prefix):
		case s.keepsHostsMitigable && in.official.OverlapsPrefix(s.Prefix):
			c.Warnf(s.place, "%s (%s) contains official prefixes, so this import does not protect it: attacks on them could not be mitigated; "+
				"protect the necessary addresses manually", s.Prefix, s.Why)
		default:
			c.Protect(kind, s.Prefix)
		}
	}
	return c
}

// narrowerLink returns the prefix of a link that is strictly inside p, or "" if there is none.
func narrowerLink(links *bart.Table[string], p netip.Prefix) string {
	for q := range links.Subnets(p) {
		if q != p {
			return q.String()
		}
	}
	return ""
}

// UnresolvedSubnets returns the subnets that need an operator's attention. It omits those that are
// protected, and customers' host networks within an official prefix. Each remaining subnet is
// either exposed to rules that should not affect it, or missing from the inventory.
func UnresolvedSubnets(subnets []Subnet) []Subnet {
	return slices.DeleteFunc(slices.Clone(subnets), func(s Subnet) bool { return s.Protected || s.Kind == Network && s.Official })
}
