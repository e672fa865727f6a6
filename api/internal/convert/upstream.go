package convert

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/userinput"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// effectFull and rpkiExempt are the API names of the default values of an Upstream document's
// fields "effect" and "rpki".
const effectFull, rpkiExempt = "full", "exempt"

func upstreamFromProto(v *Violations, in *pb.Upstream) *inventory.Upstream {
	out := &inventory.Upstream{
		Name: in.GetName(), ASN: flowspec.ASN(in.GetAsn()), Capacity: v.parseCapacity("capacity", in.GetCapacity()),
		Tag: canonicalCommunity(in.GetTag()), Communities: canonicalCommunities(in.GetCommunities()),
		ShortestIPv4: v.toUint8("shortest_ipv4", in.GetShortestIpv4(), "a prefix length, such as 32"),
		LongestIPv4:  v.toUint8("longest_ipv4", in.GetLongestIpv4(), "a prefix length, such as 32"),
		ShortestIPv6: v.toUint8("shortest_ipv6", in.GetShortestIpv6(), "a prefix length, such as 128"),
		LongestIPv6:  v.toUint8("longest_ipv6", in.GetLongestIpv6(), "a prefix length, such as 128"),
		MaxRoutes:    int(in.GetMaxRoutes()), Effect: inventory.UpstreamEffect(in.GetEffect()), RPKI: inventory.UpstreamRPKI(in.GetRpki()), Note: in.GetNote(),
		FlowSpec: slices.Clone(in.GetFlowspec()), Diverts: v.parseCIDRs("diverts", in.GetDiverts()),
	}
	out.MergeRules = in.GetMergeRules() || (in.MergeRules == nil && len(out.FlowSpec) > 0)
	if out.Effect == effectFull {
		out.Effect = inventory.EffectFull
	}
	out.OriginASN = flowspec.ASN(in.GetOriginAsn())
	out.CircuitID = in.GetCircuitId()
	out.ReplyTo = in.GetReplyTo()
	out.RequestTo = userinput.NormalizeContacts(in.GetRequestTo())
	out.RequestWebhook = in.GetRequestWebhook()
	if out.RPKI == rpkiExempt {
		out.RPKI = inventory.RPKIExempt
	}
	for _, r := range in.GetRouters() {
		neighbour := r.GetNeighbour()
		if a, err := netip.ParseAddr(neighbour); err == nil {
			neighbour = a.String()
		}
		out.Routers = append(out.Routers, inventory.UpstreamRouter{Router: r.GetRouter(), Neighbour: neighbour, Interface: r.GetInterface(), SNMP: canonicalSNMPAgent(r.GetSnmp())})
	}
	for i, k := range in.GetClasses() {
		at := indexedField("classes", i)
		one := inventory.UpstreamClass{
			Name: k.GetName(), Tag: canonicalCommunity(k.GetTag()), Communities: canonicalCommunities(k.GetCommunities()),
			SourcePorts: v.parsePortRanges(at+".source_ports", k.GetSourcePorts()), DestinationPorts: v.parsePortRanges(at+".destination_ports", k.GetDestinationPorts()),
		}
		if k.GetProtocol() != "" { // Package policy reports a missing protocol.
			one.Protocol = v.parseProtocol(at+".protocol", k.GetProtocol())
		}
		out.Classes = append(out.Classes, one)
	}
	return out
}

// parseCapacity parses an optional capacity. A number without a unit is in bits per second.
func (v *Violations) parseCapacity(field, s string) flowspec.BytesPerSecond {
	if s == "" {
		return 0
	}
	bits, err := spelling.Measured(s, spelling.Bits)
	v.AcceptOrRecordError(field, cmp.Or(err, userinput.CheckRate(s, spelling.Bits)))
	return flowspec.BytesPerSecond(bits / 8)
}

// canonicalSNMPAgent returns the address of an SNMP agent in its canonical form, which omits the
// default port. It returns invalid input unchanged, so that package policy can report it.
func canonicalSNMPAgent(s string) string {
	at, err := inventory.ParseAgent(s)
	switch {
	case err != nil:
		return s
	case at == netip.AddrPortFrom(at.Addr(), inventory.SNMPPort):
		return at.Addr().String()
	}
	return at.String()
}

// canonicalCommunity returns a BGP community in its canonical form. It returns invalid input
// unchanged, so that package policy can report it.
func canonicalCommunity(s string) string {
	if c, err := community.Parse(s); err == nil {
		return c.String()
	}
	return s
}

func canonicalCommunities(list []string) []string {
	var out []string
	for _, s := range list {
		out = append(out, canonicalCommunity(s))
	}
	return out
}

func upstreamProto(x *inventory.Upstream) *pb.Upstream {
	out := &pb.Upstream{
		Name: x.Name, Asn: uint32(x.ASN), Tag: x.Tag, Communities: x.Communities,
		OriginAsn: uint32(x.OriginASN), CircuitId: x.CircuitID, ReplyTo: x.ReplyTo, RequestTo: x.RequestTo, RequestWebhook: x.RequestWebhook,
		ShortestIpv4: uint32(x.ShortestIPv4), LongestIpv4: uint32(x.LongestIPv4), ShortestIpv6: uint32(x.ShortestIPv6), LongestIpv6: uint32(x.LongestIPv6),
		MaxRoutes: uint32(x.MaxRoutes), Effect: string(x.Effect), Rpki: string(x.RPKI), Note: x.Note, Flowspec: x.FlowSpec,
		Diverts: PrefixText(x.Diverts),
	}
	if x.MergeRules || len(x.FlowSpec) > 0 {
		out.MergeRules = new(x.MergeRules)
	}
	if x.Capacity != 0 {
		out.Capacity = rateText(x.Capacity)
	}
	for _, r := range x.Routers {
		out.Routers = append(out.Routers, &pb.UpstreamRouter{Router: r.Router, Neighbour: r.Neighbour, Interface: r.Interface, Snmp: r.SNMP})
	}
	for _, k := range x.Classes {
		out.Classes = append(out.Classes, &pb.UpstreamClass{
			Name: k.Name, Protocol: protocolText(k.Protocol), SourcePorts: portTexts(k.SourcePorts), DestinationPorts: portTexts(k.DestinationPorts),
			Tag: k.Tag, Communities: k.Communities,
		})
	}
	return out
}
