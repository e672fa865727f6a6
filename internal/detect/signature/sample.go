package signature

import (
	"math"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

const (
	protoICMP   = 1
	protoTCP    = 6
	protoUDP    = 17
	protoFrag   = 44 // the IPv6 fragment header
	protoGRE    = 47
	protoESP    = 50
	protoICMPv6 = 58
)

// Record is a sampled packet or a flow record, as an exporter reports it.
type Record struct {
	Source, Destination         netip.Addr
	Protocol, TCPFlags          uint8
	SourcePort, DestinationPort uint16 // for ICMP, the destination port is 256*type + code
	Fragment                    uint8  // see flowspec.FragmentBits
	FragmentKnown               bool
	Packets, Bytes              uint64 // before scaling by Rate
	Rate                        uint64 // one in Rate packets was sampled
	Unknown                     missingfields.Fields
	LengthSlack                 uint8 // by how many octets a packet may be shorter than Bytes says
}

// Sample is a record with its weight in a Window.
type Sample struct {
	flowspec.Packet
	// Count is the number of sampled packets. Above 1, Length is their mean and TCPFlags their union.
	Count uint32
	// Packets is the number of real packets in the window that the sample stands for. Scale it when thinning samples.
	Packets float64
	// NoFragmentInfo says that the exporter reports no fragment bits.
	NoFragmentInfo bool
	// Forwarded and Dropped are the forwarding status, if it is exported.
	Forwarded, Dropped bool
	// Unknown are the fields that were not measured, and LengthSlack is by how many octets Length may be too large.
	Unknown     missingfields.Fields
	LengthSlack uint8
	// First and Last are the times of the packets, in seconds on any one clock; 0 if unknown. They tell services from bursts.
	First, Last float64

	unthinned float64 // Packets as FromRecord set it
}

// FromRecord converts a record. Without fragment bits, TCP and UDP with both ports zero count as non-initial fragments.
func FromRecord(r Record) Sample {
	count := max(r.Packets, 1)
	packets := float64(count) * float64(r.Rate)
	s := Sample{
		Packet: flowspec.Packet{
			Src: r.Source, Dst: r.Destination, Protocol: r.Protocol, Fragment: r.Fragment,
			Length: uint32(min(missingfields.MeanLength(r.Bytes, count), math.MaxUint16)),
		},
		Count: uint32(min(count, math.MaxUint32)), Packets: packets, NoFragmentInfo: !r.FragmentKnown, unthinned: packets,
		Unknown: r.Unknown, LengthSlack: r.LengthSlack,
	}
	if s.Protocol == protoFrag && s.Dst.Is6() {
		// Routers match the upper-layer protocol (RFC 8956 section 3.3). Most fragments are not the first.
		s.Unknown |= missingfields.Protocol | missingfields.Ports
		if s.Fragment == 0 {
			s.Fragment = flowspec.IsFragment
		}
	}
	bothPortsZero := r.SourcePort == 0 && r.DestinationPort == 0
	switch {
	case s.laterFragment():
	case s.ports() && !r.FragmentKnown && bothPortsZero:
		s.Fragment = flowspec.IsFragment
	case s.ports():
		s.HasPorts = true
		s.SrcPort = r.SourcePort
		s.DstPort = r.DestinationPort
		if r.Protocol == protoTCP {
			s.TCPFlags = uint16(r.TCPFlags)
		}
	case s.icmp():
		s.HasPorts = true
		s.ICMPType = uint8(r.DestinationPort >> 8)
		s.ICMPCode = uint8(r.DestinationPort)
	}
	return s
}

func (s *Sample) laterFragment() bool { return s.Fragment&flowspec.IsFragment != 0 }

// ports reports whether the packet has a TCP or UDP header.
func (s *Sample) ports() bool {
	return (s.Protocol == protoTCP || s.Protocol == protoUDP) && s.hasHeader()
}

// icmp reports whether the packet has the ICMP header of its address family.
func (s *Sample) icmp() bool {
	icmpV4 := s.Protocol == protoICMP && s.Dst.Is4()
	icmpV6 := s.Protocol == protoICMPv6 && s.Dst.Is6()
	return (icmpV4 || icmpV6) && s.hasHeader()
}

// hasHeader reports whether the sample shows a transport header.
func (s *Sample) hasHeader() bool { return !s.laterFragment() && !s.Unknown.Has(missingfields.Ports) }

// shortest returns the least that the IP length can be.
func (s *Sample) shortest() uint32 {
	if s.Unknown.Has(missingfields.Length) {
		return 0
	}
	return s.Length - min(uint32(s.LengthSlack), s.Length)
}

// keptShare returns the probability with which thinning kept the sample.
func (s *Sample) keptShare() float64 {
	if s.unthinned <= 0 {
		return 1
	}
	return min(s.unthinned/s.Packets, 1)
}

// Variance returns the sampling variance of a rate that the sample stands for.
func (s *Sample) Variance(r Rate) Rate {
	factor := max(1/float64(max(s.Count, 1)), 1-s.keptShare())
	return Rate{r.Bits * r.Bits * factor, r.Packets * r.Packets * factor}
}

// MayMatch reports whether a match may apply to the sample's packets. An unknown field meets any condition.
func (s *Sample) MayMatch(m *flowspec.Match) bool {
	if s.Unknown == 0 && s.LengthSlack == 0 {
		return m.Matches(&s.Packet)
	}
	if (m.Family == flowspec.IPv4) != s.Dst.Is4() {
		return false
	}
	for i, c := range m.Components {
		one := flowspec.Match{Family: m.Family, Components: m.Components[i : i+1]}
		if !s.lacks(c.Type) && !one.Matches(&s.Packet) && !s.mayBeShorter(&one) {
			return false
		}
	}
	return true
}

// lacks reports whether the packets have the field of a component, and the sample does not show it.
func (s *Sample) lacks(t flowspec.ComponentType) bool {
	switch t {
	case flowspec.IPProtocol:
		return s.Unknown.Has(missingfields.Protocol)
	case flowspec.Port, flowspec.SourcePort, flowspec.DestinationPort, flowspec.ICMPType, flowspec.ICMPCode:
		return s.Unknown.Has(missingfields.Ports) && !s.laterFragment()
	case flowspec.TCPFlags:
		return s.Unknown.Has(missingfields.TCPFlags|missingfields.Ports) && !s.laterFragment()
	case flowspec.PacketLength:
		return s.Unknown.Has(missingfields.Length)
	default:
		return false
	}
}

// mayBeShorter reports whether a match of one component takes a length within the sample's slack.
func (s *Sample) mayBeShorter(m *flowspec.Match) bool {
	if m.Components[0].Type != flowspec.PacketLength {
		return false
	}
	shorter := s.Packet
	for shorter.Length > s.shortest() {
		shorter.Length--
		if m.Matches(&shorter) {
			return true
		}
	}
	return false
}

// ipHeader returns the length of an IP header without options.
func (s *Sample) ipHeader() uint32 {
	if s.Dst.Is6() {
		return 40
	}
	return 20
}

// handshake returns SYN or SYN|ACK for packets that open a connection, and otherwise 0, also for the record of a whole connection.
func (s *Sample) handshake() uint16 {
	flags := s.TCPFlags & (flowspec.SYN | flowspec.ACK | flowspec.PSH | flowspec.FIN)
	if flags&^flowspec.ACK == flowspec.SYN && (s.Count <= 1 || s.Length <= s.ipHeader()+60) {
		return flags
	}
	return 0
}

// flowKey is the 5-tuple.
type flowKey struct {
	src, dst         netip.Addr
	srcPort, dstPort uint16
	protocol         uint8
}

func (s *Sample) flow() flowKey { return flowKey{s.Src, s.Dst, s.SrcPort, s.DstPort, s.Protocol} }

// network returns the source's prefix, with the length given for its family.
func (s *Sample) network(ipv4, ipv6 int) netip.Prefix {
	if s.Src.Is4() {
		return netip.PrefixFrom(s.Src, ipv4).Masked()
	}
	return netip.PrefixFrom(s.Src, ipv6).Masked()
}

// Window is the traffic to one target during some seconds. All samples are of one address family.
type Window struct {
	Samples []Sample
	Seconds float64
	End     float64 // on the clock of the samples' times; 0 if it is that of the last sample
}

// Rate is traffic per second.
type Rate struct{ Bits, Packets float64 }

// Plus returns the sum of both rates.
func (r Rate) Plus(o Rate) Rate { return Rate{r.Bits + o.Bits, r.Packets + o.Packets} }

// Times returns the rate multiplied by a factor.
func (r Rate) Times(f float64) Rate { return Rate{r.Bits * f, r.Packets * f} }

// Reaches reports whether r is at least the threshold in bits or in packets.
func (r Rate) Reaches(threshold Rate) bool {
	return r.Bits >= threshold.Bits || r.Packets >= threshold.Packets
}

// shareOf returns the mean of r's share of the bits and of the packets.
func (r Rate) shareOf(total Rate) float64 {
	if total.Bits <= 0 || total.Packets <= 0 {
		return 0
	}
	return (r.Bits/total.Bits + r.Packets/total.Packets) / 2
}

// point is a sample during a derivation.
type point struct {
	Sample
	rate    Rate
	service *service

	// In the baseline:
	evidence float64 // independent observations; the copies of a record share 1
	assumed  bool    // not observed, and not part of reported rates

	// In the current window:
	unwanted bool    // see markUnwanted
	repeat   bool    // an earlier point has the same 5-tuple
	excess   Rate    // the part of rate that the baseline does not explain
	gain     float64 // its share of all excess
}

// points returns the usable samples of a window.
func (w Window) points() []*point {
	if !(w.Seconds > 0) {
		return nil
	}
	all, out := make([]point, len(w.Samples)), make([]*point, 0, len(w.Samples))
	for i, s := range w.Samples {
		packets := s.Packets / w.Seconds
		validRate := packets > 0 && !math.IsInf(packets, 0)
		validAddresses := s.Src.IsValid() && s.Src.BitLen() == s.Dst.BitLen()
		if validRate && s.Length > 0 && validAddresses {
			s.Count = max(s.Count, 1)
			all[i] = point{Sample: s, rate: Rate{packets * 8 * float64(s.Length), packets}, evidence: 1}
			out = append(out, &all[i])
			if later := all[i].splitReassembled(i); later != nil {
				out = append(out, later)
			}
		}
	}
	return out
}

// splitReassembled turns the record of a UDP datagram that an exporter has reassembled into its first fragment, and returns the later
// ones. It returns nil for any other point. The first fragment is as long as some MTU, or whole if the path has jumbo frames, so the
// i-th record stands for one of these lengths.
func (p *point) splitReassembled(i int) *point {
	const leastMTU, ethernetMTU = 1280, 1500
	mayBeReassembled := p.Unknown.Has(missingfields.Length) && p.Length > ethernetMTU
	if !mayBeReassembled || p.Protocol != protoUDP || !p.ports() {
		return nil
	}
	later := *p
	later.Fragment = flowspec.IsFragment
	later.HasPorts = false
	later.SrcPort = 0
	later.DstPort = 0
	later.rate = Rate{p.rate.Bits * (1 - ethernetMTU/float64(p.Length)), p.rate.Packets * float64(p.Length/ethernetMTU)}

	p.rate.Bits -= later.rate.Bits
	p.Fragment = flowspec.FirstFragment
	p.NoFragmentInfo = false
	p.Unknown &^= missingfields.Length
	if i%2 == 0 {
		p.Length = ethernetMTU
	}
	p.Length = scatter(i, leastMTU, p.Length)
	p.LengthSlack = 0
	return &later
}

func filter(points []*point, keep func(*point) bool) []*point {
	out := make([]*point, 0, len(points))
	for _, p := range points {
		if keep(p) {
			out = append(out, p)
		}
	}
	return out
}

// totals are sums over points.
type totals struct {
	rate, excess Rate
	variance     Rate // of rate, from sampling
	gain         float64
	sampled      float64 // packets
}

func sum(points []*point) (t totals) {
	for _, p := range points {
		if !p.assumed {
			t.rate = t.rate.Plus(p.rate)
			t.excess = t.excess.Plus(p.excess)
			t.variance = t.variance.Plus(p.Variance(p.rate))
			t.gain += p.gain
			t.sampled += float64(p.Count)
		}
	}
	return t
}

// share returns the fraction of the points' excess packets that have a property.
func share(points []*point, has func(*point) bool) float64 {
	var part, all float64
	for _, p := range points {
		all += p.excess.Packets
		if has(p) {
			part += p.excess.Packets
		}
	}
	if all == 0 {
		return 0
	}
	return part / all
}

// majority reports whether more than half of the points' excess packets have a property.
func majority(points []*point, has func(*point) bool) bool { return share(points, has) > 0.5 }

// mode returns the key with the most gain, and its share of the gain.
func mode[K comparable](points []*point, key func(*point) K) (best K, share float64) {
	gains := map[K]float64{}
	var most, all float64
	for _, p := range points {
		k := key(p)
		gains[k] += p.gain
		all += p.gain
		if gains[k] > most {
			best, most = k, gains[k]
		}
	}
	if all == 0 {
		return best, 0
	}
	return best, most / all
}
