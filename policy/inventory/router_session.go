package inventory

import (
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Session returns the speaker's configuration for the BGP session with the router. It leaves out
// the rule budget, which also depends on the profile, and the password, which each node adds.
func (d *Router) Session() wanted.Router {
	return wanted.Router{
		Name: d.Name, Address: d.Address, Port: d.Port, ASN: d.ASN, Group: d.sessionGroup(), Carries: d.Kind(),
		DiscardIPv4: d.DiscardIPv4, DiscardIPv6: d.DiscardIPv6, IPv4: d.Speaks(flowspec.IPv4), IPv6: d.Speaks(flowspec.IPv6),
		RulesPerSecond: d.RulesPerSecond, TTLSecurity: d.TTLSecurity, Multihop: d.Multihop, HoldTime: d.HoldTime,
	}
}
