package inventory

import (
	"fmt"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Caution returns a warning, with a remedy, if the router has an eBGP session on which it would
// drop or leak the announced routes. It returns an empty string if no such problem is known, or if
// clusterASN is 0 (unknown).
func (d *Router) Caution(clusterASN flowspec.ASN) string {
	if clusterASN == 0 || d.ASN == clusterASN {
		return ""
	}
	switch {
	case d.Kind() == wanted.Upstream:
		return fmt.Sprintf("%s is in AS %d and the nodes are in AS %d: "+
			"over eBGP NO_EXPORT does not keep these routes from reaching the router's iBGP neighbours, "+
			"and providers would see the nodes' AS as their origin; put the nodes into AS %[2]d (bgp.asn), so that the session is iBGP", d.Name, d.ASN, clusterASN)
	case d.Kind() == wanted.RTBH && d.Multihop <= 1:
		return fmt.Sprintf("%s may drop every blackhole route: "+
			"over a direct eBGP session BIRD, and Junos by default, reject a next hop that is not directly connected "+
			"(RFC 4271 section 5.1.3), and the next hop of blackhole routes is the router's discard address; "+
			"configure the session as multihop on the router and write multihop: 2, or "+
			"have the router accept the next hop (Junos: accept-remote-nexthop)", d.Name)
	case d.Kind() == wanted.FlowSpec && d.Validation == ValidationIBGP9117:
		return fmt.Sprintf("%s drops every rule that it validates: validation is ibgp-9117, "+
			"which works only within one AS or confederation (RFC 9117), but the router is in AS %d and the cluster in AS %d; "+
			"have the router's import policy skip the validation, and write validation: disabled-by-import-policy", d.Name, d.ASN, clusterASN)
	}
	return ""
}
