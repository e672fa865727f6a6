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

// CheckTags returns a violation for each tag of d that belongs to another network. A stored document
// can have such tags. The result is empty if a router is unknown, which Check reports.
func (inv *Inventory) CheckTags(d *Upstream) []reason.Violation {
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
	return c.violations
}

// MissingSession returns the reason why no route of family f can reach the scrubbing centre d, and the
// remedy. Both are empty if a session can carry such routes, or if d diverts none.
func (inv *Inventory) MissingSession(d *Upstream, f flowspec.Family) (problem, fix string) {
	carries := func(e UpstreamRouter) bool {
		r, known := inv.Router(e.Router)
		neighbour, err := netip.ParseAddr(e.Neighbour) // An unstated one may be of either family.
		return known && r.Speaks(f) && (err != nil || neighbour.Is4() == (f == flowspec.IPv4))
	}
	isOfFamily := func(p netip.Prefix) bool { return space.FamilyOf(p) == f }
	if !slices.ContainsFunc(d.Diverts, isOfFamily) || slices.ContainsFunc(d.Routers, carries) {
		return "", ""
	}
	return fmt.Sprintf("upstream %s cannot scrub its %s prefixes, because no session with it carries %[2]s", d.Name, f),
		fmt.Sprintf("list the centre's %s neighbour in routers, and set %s in that router's document", f, discardFieldName(f))
}

// isPrivateASN reports whether n is in one of the private-use ASN ranges (RFC 6996).
func isPrivateASN(n flowspec.ASN) bool {
	return 64512 <= n && n < lastASN16 || 4_200_000_000 <= n
}
