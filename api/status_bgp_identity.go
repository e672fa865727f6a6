package api

import (
	"fmt"
	"slices"
	"strings"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// tellApart adds to what nodes say of themselves that routers cannot tell them apart.
func tellApart(nodes []nodeAnswer) {
	for i := range nodes {
		n := &nodes[i]
		for j := range nodes {
			text := ""
			switch o := &nodes[j]; {
			case i == j || n.node == nil || o.node == nil:
			case shared(n.node, o.node).address != "":
				s := shared(n.node, o.node)
				text = fmt.Sprintf("has the BGP address %s, and so has %s: a router keeps a session with one of them only; give each node a bgp.%s of its own",
					s.address, o.member.ID, s.key)
			case n.node.GetRouterId() != "" && n.node.GetRouterId() == o.node.GetRouterId():
				text = fmt.Sprintf("has the BGP router ID %s, and so has %s: a router may take them for one; give each node a bgp.router_id of its own",
					n.node.GetRouterId(), o.member.ID)
			}
			if text == "" {
				continue
			}
			n.node.Detail = strings.TrimPrefix(n.node.GetDetail()+"; "+text, "; ")
			for _, p := range n.speaker.GetPeers() {
				p.Caution = strings.TrimPrefix(p.GetCaution()+"; the node "+text, "; ")
			}
			break
		}
	}
}

// bgpSource is an address from which a node connects to routers, and its key in the section bgp of the node's file.
type bgpSource struct{ key, address string }

// shared is a source of a that is one of b, too; zero if there is none.
func shared(a, b *pb.Node) bgpSource {
	all := bgpSources(b)
	for _, s := range bgpSources(a) {
		if s.address != "" && slices.ContainsFunc(all, func(o bgpSource) bool { return o.address == s.address }) {
			return s
		}
	}
	return bgpSource{}
}

func bgpSources(n *pb.Node) []bgpSource {
	return []bgpSource{
		{"local_address", n.GetBgpAddress()},
		{"local_address_ipv6", n.GetBgpAddressIpv6()},
		{"rtbh_address", n.GetRtbhAddress()},
		{"rtbh_address_ipv6", n.GetRtbhAddressIpv6()},
		{"upstream_address", n.GetUpstreamAddress()},
		{"upstream_address_ipv6", n.GetUpstreamAddressIpv6()},
	}
}
