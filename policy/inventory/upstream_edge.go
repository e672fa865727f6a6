package inventory

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// CheckEdgeRouters returns a violation for each tag of d that belongs to another network, and for
// each address family that d diverts without a session that could carry its routes. A stored document
// can have such violations. The result is empty if a router is unknown, which Check reports.
func (inv *Inventory) CheckEdgeRouters(d *Upstream) []reason.Violation {
	var edgeASNs []flowspec.ASN
	for _, e := range d.Routers {
		r, ok := inv.Router(e.Router)
		if !ok {
			return nil
		}
		edgeASNs = append(edgeASNs, r.ASN)
	}
	c := documentValidator{ref: d.Ref()}
	for _, m := range d.blackholeServices() {
		tag, err := community.Parse(m.tag)
		asn := flowspec.ASN(tag.ASN)
		if err == nil && len(edgeASNs) > 0 && !slices.Contains(edgeASNs, asn) && !isPrivateASN(asn) {
			c.addViolation(m.fieldPath("tag"),
				fmt.Sprintf("%s belongs to AS %d, which is not the AS of its routers, so routes from other networks may carry it", tag, asn),
				fmt.Sprintf("write an unused community of AS %d, and generate the routers' configuration again", edgeASNs[0]))
		}
	}
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		i := slices.IndexFunc(d.Diverts, func(p netip.Prefix) bool { return space.FamilyOf(p) == f })
		carries := func(e UpstreamRouter) bool { return inv.sessionCarries(e, f) }
		if i >= 0 && !slices.ContainsFunc(d.Routers, carries) {
			c.addViolation(indexedField("diverts", i),
				fmt.Sprintf("no session with the scrubbing centre carries %s, so the route for %s would not reach it", f, d.Diverts[i]),
				fmt.Sprintf("list the centre's %s neighbour in routers, and set %s in that router's document", f, discardFieldName(f)))
		}
	}
	return c.violations
}

// sessionCarries reports whether the edge router gets routes of family f, and can pass them to the
// neighbour. A neighbour that is not stated may be of either family.
func (inv *Inventory) sessionCarries(e UpstreamRouter, f flowspec.Family) bool {
	r, known := inv.Router(e.Router)
	neighbour, err := netip.ParseAddr(e.Neighbour)
	return known && r.Speaks(f) && (err != nil || neighbour.Is4() == (f == flowspec.IPv4))
}

// isPrivateASN reports whether n is in one of the private-use ASN ranges (RFC 6996).
func isPrivateASN(n flowspec.ASN) bool {
	return 64512 <= n && n < lastASN16 || 4_200_000_000 <= n
}
