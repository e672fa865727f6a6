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
	// minSamplePackets is the number of packets that the samples must represent before they are
	// used.
	minSamplePackets = 10
	// dominantShare is the fraction of packets at or above which one kind of packet is treated as
	// the whole traffic.
	dominantShare = 0.9
	// These are the minimum shares of packets at which a vector is reported. Generic UDP and TCP
	// floods need more, because such traffic is more likely to be legitimate.
	minShare    = 0.15
	minUDPShare = 0.3
	minTCPShare = 0.65

	protoICMP = 1
	protoTCP  = 6
	protoUDP  = 17
)

// vectorShares maps attack vectors to their fraction of the packets.
type vectorShares map[attack.Vector]float64

// VectorSignals returns one signal for each significant vector in a report, the largest first. It
// returns at least one signal, and leaves the attack ID, sequence number and kind unset. The
// optional argument renamed maps FastNetMon's attack types to vectors. If it contains the report's
// type, the result is a single signal for that vector.
//
// Only incoming traffic is considered, because FastNetMon's attack direction flips when the victim
// responds.
func VectorSignals(c Call, r AttackDetails, renamed map[string]string) []*pb.Signal {
	if v, ok := renamed[r.Type]; ok {
		return []*pb.Signal{r.newSignal(c, attack.Vector(v), 1)}
	}
	if c.Outgoing { // The attack type describes the outgoing traffic in this case.
		r.Type = ""
	}
	large, sum := r.significantVectors(), 0.0
	vectors := slices.SortedFunc(maps.Keys(large), func(a, b attack.Vector) int { return cmp.Or(cmp.Compare(large[b], large[a]), cmp.Compare(a, b)) })
	for _, v := range vectors {
		sum += large[v]
	}
	var out []*pb.Signal
	for _, v := range vectors {
		s := r.newSignal(c, v, large[v]/sum)
		s.DestinationPorts = r.commonDestinationPort(v)
		if v == attack.VectorFragmentFlood {
			s.Protocols = r.dominantProtocol()
		}
		out = append(out, s)
	}
	return out
}

// newSignal returns a signal for vector v with the given share of the report's packet and bit
// rates.
func (r *AttackDetails) newSignal(c Call, v attack.Vector, share float64) *pb.Signal {
	packets := r.Total
	if packets == 0 && !c.Outgoing {
		packets = c.PPS
	}
	return &pb.Signal{
		Targets: []string{c.Victim.String()}, Vector: string(v),
		PacketsPerSecond: math.Round(share * packets), BitsPerSecond: math.Round(share * cmp.Or(r.Total*r.PacketSize*8, r.Megabits*1e6)),
	}
}

// significantVectors returns the vectors whose share of the packets is large enough to report. If
// there is none, it returns VectorUnknown with the full share.
func (r *AttackDetails) significantVectors() vectorShares {
	all := vectorShares{}
	for protocol, share := range r.protocolShares() {
		for v, part := range r.vectorSharesFor(protocol) {
			if share*part < minShare {
				v = genericFloodVector(protocol)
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
	if large[attack.VectorUDPFlood] >= large[attack.VectorDNSAmplification] {
		// The DNS packets may be legitimate responses to a resolver, and the rule for the UDP flood
		// covers them anyway.
		delete(large, attack.VectorDNSAmplification)
	}
	if len(large) > 1 {
		// Beside another vector, established TCP connections are probably legitimate.
		delete(large, attack.VectorTCPFlood)
	}
	if len(large) == 0 {
		return vectorShares{attack.VectorUnknown: 1}
	}
	return large
}

// protocolShares returns each protocol's share of the packets. A large enough packet dump takes
// precedence over FastNetMon's counters, which are moving averages and lag behind the start of an
// attack.
func (r *AttackDetails) protocolShares() map[string]float64 {
	counted := r.TCP + r.UDP + r.ICMP
	out, total := map[string]float64{}, 0.0
	for _, s := range r.Samples {
		out[s.Protocol] += float64(s.Packets)
		total += float64(s.Packets)
	}
	hasPacketDump := !r.FlowList && len(r.Samples) >= minSamplePackets
	switch {
	case total >= minSamplePackets && (counted == 0 || hasPacketDump):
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

// vectorSharesFor divides the packets of one protocol among vectors. It falls back to the counters
// if there are too few samples, or if the TCP samples have no flags.
func (r *AttackDetails) vectorSharesFor(protocol string) vectorShares {
	out := vectorShares{}
	total := 0.0
	flagged := false
	for _, s := range r.Samples {
		if s.Protocol == protocol {
			out[r.classifySample(s)] += float64(s.Packets)
			total += float64(s.Packets)
			flagged = flagged || s.Flags != 0
		}
	}
	if total < minSamplePackets || protocol == "tcp" && !flagged {
		return r.vectorSharesFromCounters(protocol)
	}
	flood, fragments := genericFloodVector(protocol), out[attack.VectorFragmentFlood]
	if r.FlowList && protocol == "udp" && r.UDP > 0 {
		// A flow list does not mark fragments, and shows their payload bytes as port numbers.
		// Estimate the number of fragments from the counters instead.
		hidden := min(out[flood], max(total*r.Fragments/r.UDP-fragments, 0))
		out[flood], fragments = out[flood]-hidden, fragments+hidden
	}
	delete(out, attack.VectorFragmentFlood)
	// Non-initial fragments have no ports. If the samples show UDP amplification, attribute these
	// fragments to the amplification vectors in proportion to their packets.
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

// vectorSharesFromCounters is like vectorSharesFor, but uses FastNetMon's counters and attack type
// instead of samples. The SYN counter includes SYN-ACKs.
func (r *AttackDetails) vectorSharesFromCounters(protocol string) vectorShares {
	switch {
	case r.Total > 0 && r.Fragments >= dominantShare*r.Total:
		return vectorShares{attack.VectorFragmentFlood: 1}
	case protocol == "tcp" && r.Type == "syn_flood":
		return vectorShares{attack.VectorSYNFlood: 1}
	case protocol == "tcp" && r.TCP > 0 && r.SYN >= r.TCP/2:
		return vectorShares{attack.VectorSYNFlood: min(r.SYN/r.TCP, 1)}
	}
	return vectorShares{genericFloodVector(protocol): 1}
}

// classifySample returns the attack vector that the sample belongs to.
func (r *AttackDetails) classifySample(s Sample) attack.Vector {
	if v, ok := attack.AmplificationFrom(s.SourcePort); ok && s.Protocol == "udp" {
		return v // This includes first fragments, which have valid ports.
	}
	// NetFlow does not mark fragments, and reports them with port 0.
	mayHideFragments := r.FlowList && r.Fragments > 0
	portless := s.SourcePort == s.DestinationPort && (s.SourcePort == 0 || mayHideFragments)
	switch {
	case s.Protocol == "udp" && (s.Fragment || portless), s.Protocol == "tcp" && s.Fragment:
		return attack.VectorFragmentFlood
	case s.Protocol != "tcp":
	case s.Flags&(flowspec.SYN|flowspec.ACK) == flowspec.SYN:
		return attack.VectorSYNFlood
	case s.Flags == flowspec.SYN|flowspec.ACK:
		// The flags must match exactly, because a sample with additional flags is the flow record
		// of a whole connection.
		return attack.VectorTCPAmplification
	case s.Flags&^flowspec.ACK == flowspec.RST:
		return attack.VectorRSTFlood
	}
	return genericFloodVector(s.Protocol)
}

// genericFloodVector returns the most general vector for a protocol name, or VectorUnknown if there
// is none.
func genericFloodVector(protocol string) attack.Vector {
	switch protocol {
	case "tcp", "udp", "icmp", "gre", "esp":
		return attack.Vector(protocol + "_flood")
	case "icmpv6", "ipv6_icmp", "ipv6-icmp":
		return attack.VectorICMPFlood
	}
	return attack.VectorUnknown
}

// dominantProtocol returns the number of the IP protocol that nearly all packets use, or nil if
// there is none. It narrows a fragment rule, so that fragments of other protocols pass.
func (r *AttackDetails) dominantProtocol() []uint32 {
	byProtocol := r.protocolShares()
	for name, number := range map[string]uint32{"udp": protoUDP, "tcp": protoTCP, "icmp": protoICMP} {
		if byProtocol[name] >= dominantShare {
			return []uint32{number}
		}
	}
	return nil
}

// commonDestinationPort returns the port to which all samples of a UDP, TCP or SYN flood are sent,
// so that the rule can be narrower. It returns nil if there is no such port, or if the samples are
// too few or include fragments.
func (r *AttackDetails) commonDestinationPort(v attack.Vector) []*pb.Range {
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
		if s.Protocol != protocol || s.Flags != 0 && r.classifySample(s) != v {
			continue
		}
		otherPort := port != 0 && s.DestinationPort != port
		if s.Fragment || s.DestinationPort == 0 || otherPort {
			return nil
		}
		port = s.DestinationPort
		all += s.Packets
	}
	if all < minSamplePackets {
		return nil
	}
	return []*pb.Range{{Low: uint32(port)}}
}
