package render

import (
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// encodeCommunity encodes the action as an extended community for path attribute 16. It rejects
// actions that need attribute 25 (RFC 5701), because BIRD, ExaBGP and GoBGP cannot be configured to
// send that attribute.
func encodeCommunity(a flowspec.Action, speaker string) ([8]byte, error) {
	if a.Attribute() != flowspec.AttrExtendedCommunities {
		return [8]byte{}, fmt.Errorf("%s: %s cannot be configured to send IPv6 extended communities", a, speaker)
	}
	octets, err := flowspec.AppendCommunity(nil, a)
	if err != nil {
		return [8]byte{}, err
	}
	return [8]byte(octets), nil
}

// discardNextHop returns the next hop for the RTBH route to p, or an error if none is configured.
// Without one, routers would forward the attack to the speaker.
func (o Options) discardNextHop(p netip.Prefix) (netip.Addr, error) {
	hop, family := o.DiscardIPv4, flowspec.IPv4
	if !p.Addr().Is4() {
		hop, family = o.DiscardIPv6, flowspec.IPv6
	}
	if !hop.IsValid() || hop.Is4() != p.Addr().Is4() || hop.Zone() != "" {
		return netip.Addr{}, fmt.Errorf("no discard next hop for %s is known: specify a router whose Router document has one", family)
	}
	return hop, nil
}
