package transit

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// explainSyntax returns the lines that explain the rules to a reader who does not know tidegate. They
// mention only what the rules use.
func explainSyntax(rules []flowspec.Rule) []string {
	out := []string{
		"Each line is a FlowSpec rule (RFC 8955). A packet must meet all of its conditions.",
		"- dst is the destination prefix, and proto the IP protocol. a|b means a or b, a&b means both, and a-b is a range.",
	}
	explain := func(line string, types ...flowspec.ComponentType) {
		uses := func(c flowspec.Component) bool { return slices.Contains(types, c.Type) }
		if slices.ContainsFunc(rules, func(r flowspec.Rule) bool { return slices.ContainsFunc(r.Match.Components, uses) }) {
			out = append(out, "- "+line)
		}
	}
	explain("src is the source prefix.", flowspec.SourcePrefix)
	explain("sport is the source port, and dport the destination port. "+
		"Please keep any gaps between ranges: they spare BGP (179), BFD (3784, 3785 and 4784) or a service of ours.",
		flowspec.SourcePort, flowspec.DestinationPort)
	explain("port is either the source or the destination port.", flowspec.Port)
	explain("icmp-type and icmp-code are the fields of ICMP or ICMPv6.", flowspec.ICMPType, flowspec.ICMPCode)
	explain("In tcp-flags, syn+ack means that both are set, any:syn+ack that at least one is, and ! negates.", flowspec.TCPFlags)
	explain("Ports, TCP flags and ICMP types must not match non-initial fragments. If your routers do not ensure that, also match fragment offset 0.",
		flowspec.SourcePort, flowspec.DestinationPort, flowspec.Port, flowspec.ICMPType, flowspec.ICMPCode, flowspec.TCPFlags)
	explain("len is the length of the IP packet in bytes, with its header.", flowspec.PacketLength)
	explain("dscp is the DiffServ code point.", flowspec.DSCP)
	explain("label is the IPv6 flow label.", flowspec.FlowLabel)
	explain("In frag, is-fragment means a fragment whose offset is not 0, and first-fragment a fragment whose offset is 0. "+
		"any: means at least one of the named bits, and ! negates.", flowspec.Fragment)
	if slices.ContainsFunc(rules, func(r flowspec.Rule) bool { return r.Actions[0].Rate > 0 }) {
		out = append(out, "- rate is the total that may pass of the packets that no discard matches. Please apply it once, outbound on our circuit. "+
			"If it applies on several ports or line cards, divide it among them.")
	}
	return out
}
