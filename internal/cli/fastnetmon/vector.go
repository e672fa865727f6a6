package fastnetmon

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// enough is how many packets the samples must stand for before they say anything.
	enough = 10
	// most is the share of packets that makes something the rule.
	most = 0.9
	// A vector is reported from these shares of the packets. The more usual the traffic, the more likely it is the victim's own.
	minShare    = 0.15
	minUDPShare = 0.3
	minTCPShare = 0.65

	protoICMP = 1
	protoTCP  = 6
	protoUDP  = 17
)

// shares is how packets divide among vectors.
type shares map[attack.Vector]float64

// Describe returns a signal for each large vector of a report, the largest first, without id, number and kind. There is at least one.
// Renamed, which may be nil, maps FastNetMon's attack type to a vector, and takes precedence.
//
// Only incoming traffic counts: the direction of an attack flips when the victim answers.
func Describe(c Call, r AttackDetails, renamed map[string]string) []*pb.Signal {
	if v, ok := renamed[r.Type]; ok {
		return []*pb.Signal{r.signal(c, attack.Vector(v), 1)}
	}
	if c.Outgoing { // the type describes the outgoing traffic
		r.Type = ""
	}
	large, sum := r.largeVectors(), 0.0
	vectors := slices.SortedFunc(maps.Keys(large), func(a, b attack.Vector) int { return cmp.Or(cmp.Compare(large[b], large[a]), cmp.Compare(a, b)) })
	for _, v := range vectors {
		sum += large[v]
	}
	var out []*pb.Signal
	for _, v := range vectors {
		s := r.signal(c, v, large[v]/sum)
		if s.DestinationPorts = r.destination(v); v == attack.VectorFragmentFlood {
			s.Protocols = r.fragmentProtocol()
		}
		out = append(out, s)
	}
	return out
}

// signal returns a signal with a share of the report's rates.
func (r *AttackDetails) signal(c Call, v attack.Vector, share float64) *pb.Signal {
	packets := r.Total
	if packets == 0 && !c.Outgoing {
		packets = c.PPS
	}
	return &pb.Signal{
		Targets: []string{c.Victim.String()}, Vector: string(v),
		PacketsPerSecond: math.Round(share * packets), BitsPerSecond: math.Round(share * cmp.Or(r.Total*r.PacketSize*8, r.Megabits*1e6)),
	}
}

// largeVectors returns the vectors to report.
func (r *AttackDetails) largeVectors() shares {
	all := shares{}
	for protocol, share := range r.protocols() {
		for v, part := range r.vectorsOf(protocol) {
			if share*part < minShare {
				v = floodOf(protocol)
			}
			all[v] += share * part
		}
	}
	large := maps.Clone(all)
	maps.DeleteFunc(large, func(v attack.Vector, share float64) bool {
		weakUDPFlood := v == attack.VectorUDPFlood && share < minUDPShare
		weakTCPFlood := v == attack.VectorTCPFlood && share < minTCPShare
		tooSmall := share < minShare || weakUDPFlood || weakTCPFlood
		return tooSmall || v == attack.VectorUnknown
	})
	if large[attack.VectorUDPFlood] >= large[attack.VectorDNSAmplification] { // possibly a resolver's own answers; the flood's rule covers them
		delete(large, attack.VectorDNSAmplification)
	}
	if len(large) > 1 { // beside another vector, open connections are probably the victim's own
		delete(large, attack.VectorTCPFlood)
	}
	if len(large) == 0 {
		return shares{attack.VectorUnknown: 1}
	}
	return large
}

// protocols returns each protocol's share of the packets. The counters are moving averages that lag behind an attack's start, so a
// packet dump takes precedence.
func (r *AttackDetails) protocols() map[string]float64 {
	counted := r.TCP + r.UDP + r.ICMP
	out, total := map[string]float64{}, 0.0
	for _, s := range r.Samples {
		out[s.Protocol] += float64(s.Packets)
		total += float64(s.Packets)
	}
	hasPacketDump := !r.FlowList && len(r.Samples) >= enough
	switch {
	case total >= enough && (counted == 0 || hasPacketDump):
	case counted > 0:
		out, total = map[string]float64{"tcp": r.TCP, "udp": r.UDP, "icmp": r.ICMP}, max(r.Total, counted)
	default:
		return map[string]float64{map[string]string{"syn_flood": "tcp", "udp_flood": "udp", "icmp_flood": "icmp"}[r.Type]: 1}
	}
	for protocol := range out {
		out[protocol] /= total
	}
	return out
}

// vectorsOf divides the packets of one protocol among vectors.
func (r *AttackDetails) vectorsOf(protocol string) shares {
	out := shares{}
	total := 0.0
	flagged := false
	for _, s := range r.Samples {
		if s.Protocol == protocol {
			out[r.vectorOf(s)] += float64(s.Packets)
			total += float64(s.Packets)
			flagged = flagged || s.Flags != 0
		}
	}
	if total < enough || protocol == "tcp" && !flagged {
		return r.countedVectors(protocol)
	}
	flood, fragments := floodOf(protocol), out[attack.VectorFragmentFlood]
	if r.FlowList && protocol == "udp" && r.UDP > 0 { // it does not mark fragments, and shows their payload as ports
		hidden := min(out[flood], max(total*r.Fragments/r.UDP-fragments, 0))
		out[flood], fragments = out[flood]-hidden, fragments+hidden
	}
	delete(out, attack.VectorFragmentFlood)
	// Non-initial fragments belong to the amplifications whose first fragments were seen.
	switch answers := total - fragments - out[flood]; {
	case protocol == "udp" && answers >= total/20:
		for v := range out {
			if v != flood {
				out[v] *= 1 + fragments/answers
			}
		}
	case fragments >= minTCPShare*total:
		out[attack.VectorFragmentFlood] = fragments
	default:
		out[flood] += fragments
	}
	for v := range out {
		out[v] /= total
	}
	return out
}

// countedVectors is vectorsOf without samples. FastNetMon's SYN counter includes SYN-ACKs.
func (r *AttackDetails) countedVectors(protocol string) shares {
	switch {
	case r.Total > 0 && r.Fragments >= most*r.Total:
		return shares{attack.VectorFragmentFlood: 1}
	case protocol == "tcp" && r.Type == "syn_flood":
		return shares{attack.VectorSYNFlood: 1}
	case protocol == "tcp" && r.TCP > 0 && r.SYN >= r.TCP/2:
		return shares{attack.VectorSYNFlood: min(r.SYN/r.TCP, 1)}
	}
	return shares{floodOf(protocol): 1}
}

// vectorOf classifies one sample.
func (r *AttackDetails) vectorOf(s Sample) attack.Vector {
	if v, ok := attack.AmplificationFrom(s.SourcePort); ok && s.Protocol == "udp" {
		return v // a first fragment has its ports
	}
	// NetFlow marks no fragments, and gives them port 0.
	mayHideFragments := r.FlowList && r.Fragments > 0
	portless := s.SourcePort == s.DestinationPort && (s.SourcePort == 0 || mayHideFragments)
	switch {
	case s.Protocol == "udp" && (s.Fragment || portless), s.Protocol == "tcp" && s.Fragment:
		return attack.VectorFragmentFlood
	case s.Protocol != "tcp":
	case s.Flags&(flowspec.SYN|flowspec.ACK) == flowspec.SYN:
		return attack.VectorSYNFlood
	case s.Flags == flowspec.SYN|flowspec.ACK: // with more flags it is the flow record of a whole connection
		return attack.VectorTCPAmplification
	case s.Flags&^flowspec.ACK == flowspec.RST:
		return attack.VectorRSTFlood
	}
	return floodOf(s.Protocol)
}

// floodOf is the most general vector of a protocol.
func floodOf(protocol string) attack.Vector {
	switch protocol {
	case "tcp", "udp", "icmp", "gre", "esp":
		return attack.Vector(protocol + "_flood")
	case "icmpv6", "ipv6_icmp", "ipv6-icmp":
		return attack.VectorICMPFlood
	}
	return attack.VectorUnknown
}

// fragmentProtocol is the protocol of nearly all packets, so that fragments of the others pass; none if there is no such protocol.
func (r *AttackDetails) fragmentProtocol() []uint32 {
	of := r.protocols()
	for name, number := range map[string]uint32{"udp": protoUDP, "tcp": protoTCP, "icmp": protoICMP} {
		if of[name] >= most {
			return []uint32{number}
		}
	}
	return nil
}

// destination is the port that every packet of a flood goes to, which makes its rule narrower.
func (r *AttackDetails) destination(v attack.Vector) []*pb.Range {
	protocol := "tcp"
	switch {
	case v == attack.VectorUDPFlood && r.Fragments == 0:
		protocol = "udp"
	case v != attack.VectorSYNFlood && v != attack.VectorTCPFlood:
		return nil
	}
	var all uint64
	var port uint16
	for _, s := range r.Samples {
		if s.Protocol != protocol || s.Flags != 0 && r.vectorOf(s) != v {
			continue
		}
		otherPort := port != 0 && s.DestinationPort != port
		if s.Fragment || s.DestinationPort == 0 || otherPort {
			return nil
		}
		port = s.DestinationPort
		all += s.Packets
	}
	if all < enough {
		return nil
	}
	return []*pb.Range{{Low: uint32(port)}}
}
