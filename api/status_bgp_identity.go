package api

import (
	"fmt"
	"slices"
	"strings"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// warnOfDuplicateBGPIdentities adds a warning to the status and sessions of each node that shares a
// BGP source address or router ID with another node, because routers cannot distinguish such nodes.
func warnOfDuplicateBGPIdentities(nodes []nodeStatus) {
	for i := range nodes {
		n := &nodes[i]
		for j := range nodes {
			text := ""
			switch o := &nodes[j]; {
			case i == j || n.node == nil || o.node == nil:
			case sharedBGPSource(n.node, o.node).address != "":
				s := sharedBGPSource(n.node, o.node)
				text = fmt.Sprintf("shares the BGP address %s with %s: a router keeps a session with only one of them; "+
					"give each node its own bgp.%s",
					s.address, o.member.ID, s.key)
			case n.node.GetRouterId() != "" && n.node.GetRouterId() == o.node.GetRouterId():
				text = fmt.Sprintf("shares the BGP router ID %s with %s: a router may treat them as one peer; "+
					"give each node its own bgp.router_id",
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

// bgpSource is a source address of a node's BGP sessions, with its key in the bgp section of the
// node's config file.
type bgpSource struct{ key, address string }

// sharedBGPSource returns a BGP source address of node a that node b also uses, or the zero value
// if there is none.
func sharedBGPSource(a, b *pb.Node) bgpSource {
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
