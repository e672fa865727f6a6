package inventory

import (
	"fmt"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/reason"
)

// CheckSession returns a violation if the router's document cannot work with nodes in the given AS,
// which is 0 if unknown. Validate cannot check this, because only the nodes know their AS.
func (d *Router) CheckSession(clusterASN flowspec.ASN) []reason.Violation {
	v := reason.Violation{Document: d.Ref().String()}
	switch {
	case clusterASN == 0 || d.ASN == clusterASN:
		return nil
	case d.Kind() == wanted.Upstream:
		v.Field = "asn"
		v.Problem = fmt.Sprintf("%s is in AS %d and the nodes are in AS %d: "+
			"over eBGP NO_EXPORT does not keep these routes from reaching the router's iBGP neighbours, "+
			"and providers would see the nodes' AS as their origin", d.Name, d.ASN, clusterASN)
		v.Fix = fmt.Sprintf("put the nodes into AS %d (bgp.asn), so that the session is iBGP", d.ASN)
	case d.Kind() == wanted.FlowSpec && d.Validation == ValidationIBGP9117:
		v.Field = "validation"
		v.Problem = fmt.Sprintf("%s drops every rule that it validates: ibgp-9117 works only within one AS (RFC 9117), "+
			"but the router is in AS %d and the nodes are in AS %d", d.Name, d.ASN, clusterASN)
		v.Fix = "have the router's import policy skip the validation, and write validation: disabled-by-import-policy"
	default:
		return nil
	}
	return []reason.Violation{v}
}

// Caution returns a warning, with a remedy, if the router has an eBGP session on which it would
// drop or leak the announced routes. That includes the violations of CheckSession, which a stored
// document can have. It returns an empty string if no such problem is known, or if clusterASN is 0.
func (d *Router) Caution(clusterASN flowspec.ASN) string {
	if list := d.CheckSession(clusterASN); len(list) > 0 {
		return list[0].Problem + "; " + list[0].Fix
	}
	external := clusterASN != 0 && d.ASN != clusterASN
	if external && d.Kind() == wanted.RTBH && d.Multihop <= 1 {
		return fmt.Sprintf("%s has a direct eBGP session, so it must accept the next hop of blackhole routes, "+
			"which is not directly connected (RFC 4271 section 5.1.3): tidegate router setup configures that; "+
			"if you configure the router by hand, make the session multihop and write multihop: 2", d.Name)
	}
	return ""
}
