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
	Source, Destination netip.Addr
	Protocol, TCPFlags  uint8
	// SourcePort and DestinationPort are the transport ports. For ICMP, DestinationPort holds
	// 256*type + code.
	SourcePort, DestinationPort uint16
	Fragment                    uint8 // see flowspec.FragmentBits
	FragmentKnown               bool
	Packets, Bytes              uint64 // before scaling by Rate
	Rate                        uint64 // one in Rate packets was sampled
	Unknown                     missingfields.Fields
	// LengthSlack is the number of octets by which each packet may be shorter than Bytes implies.
	LengthSlack uint8
}

// Sample is a Record converted to packet header fields, with the number of real packets that it
// represents in a Window.
type Sample struct {
	flowspec.Packet
	// Count is the number of sampled packets. If it is above 1, Length is their mean length and
	// TCPFlags is the union of their flags.
	Count uint32
	// Packets is the number of real packets in the window that the sample represents. Callers that
	// downsample must scale it up.
	Packets float64
	// NoFragmentInfo is true if the exporter does not report fragment bits.
	NoFragmentInfo bool
	// Forwarded and Dropped hold the exported forwarding status. Both are false if the exporter
	// reports none.
	Forwarded, Dropped bool
	// Unknown is the set of fields that were not measured. LengthSlack is the number of octets by
	// which Length may be too large.
	Unknown     missingfields.Fields
	LengthSlack uint8
	// First and Last are the times of the first and the last packet, in seconds on a clock that all
	// samples share, or 0 if unknown. They distinguish lasting services from short bursts.
	First, Last float64

	// originalPackets is the value of Packets that FromRecord set, before any downsampling.
	originalPackets float64
}

// FromRecord converts a record to a Sample. If the exporter reports no fragment bits, a TCP or UDP
// record with both ports zero is treated as a non-initial fragment.
func FromRecord(r Record) Sample {
	count := max(r.Packets, 1)
	packets := float64(count) * float64(r.Rate)
	s := Sample{
		Packet: flowspec.Packet{
			Src: r.Source, Dst: r.Destination, Protocol: r.Protocol, Fragment: r.Fragment,
			Length: uint32(min(missingfields.MeanLength(r.Bytes, count), math.MaxUint16)),
		},
		Count: uint32(min(count, math.MaxUint32)), Packets: packets, NoFragmentInfo: !r.FragmentKnown, originalPackets: packets,
		Unknown: r.Unknown, LengthSlack: r.LengthSlack,
	}
	if s.Protocol == protoFrag && s.Dst.Is6() {
		// Routers match on the upper-layer protocol (RFC 8956 section 3.3), which this record does
		// not show. Most fragments are non-initial, so assume that by default.
		s.Unknown |= missingfields.Protocol | missingfields.Ports
		if s.Fragment == 0 {
			s.Fragment = flowspec.IsFragment
		}
	}
	bothPortsZero := r.SourcePort == 0 && r.DestinationPort == 0
	switch {
	case s.isLaterFragment():
	case s.hasPortHeader() && !r.FragmentKnown && bothPortsZero:
		s.Fragment = flowspec.IsFragment
	case s.hasPortHeader():
		s.HasPorts = true
		s.SrcPort = r.SourcePort
		s.DstPort = r.DestinationPort
		if r.Protocol == protoTCP {
			s.TCPFlags = uint16(r.TCPFlags)
		}
	case s.hasICMPHeader():
		s.HasPorts = true
		s.ICMPType = uint8(r.DestinationPort >> 8)
		s.ICMPCode = uint8(r.DestinationPort)
	}
	return s
}

func (s *Sample) isLaterFragment() bool { return s.Fragment&flowspec.IsFragment != 0 }

// hasPortHeader reports whether the sample shows a TCP or UDP header.
func (s *Sample) hasPortHeader() bool {
	return (s.Protocol == protoTCP || s.Protocol == protoUDP) && s.hasTransportHeader()
}

// hasICMPHeader reports whether the sample shows an ICMP header of its own address family.
func (s *Sample) hasICMPHeader() bool {
	icmpV4 := s.Protocol == protoICMP && s.Dst.Is4()
	icmpV6 := s.Protocol == protoICMPv6 && s.Dst.Is6()
	return (icmpV4 || icmpV6) && s.hasTransportHeader()
}

// hasTransportHeader reports whether the sample shows a transport header: it is not a non-initial
// fragment, and its ports are known.
func (s *Sample) hasTransportHeader() bool {
	return !s.isLaterFragment() && !s.Unknown.Has(missingfields.Ports)
}

// minLength returns the smallest IP length that the packet may really have, or 0 if its length is
// unknown.
func (s *Sample) minLength() uint32 {
	if s.Unknown.Has(missingfields.Length) {
		return 0
	}
	return s.Length - min(uint32(s.LengthSlack), s.Length)
}

// keepProbability returns the probability with which downsampling kept the sample.
func (s *Sample) keepProbability() float64 {
	if s.originalPackets <= 0 {
		return 1
	}
	return min(s.originalPackets/s.Packets, 1)
}

// Variance returns the sampling variance of r, a rate that was estimated from this sample.
func (s *Sample) Variance(r Rate) Rate {
	factor := max(1/float64(max(s.Count, 1)), 1-s.keepProbability())
	return Rate{r.Bits * r.Bits * factor, r.Packets * r.Packets * factor}
}

// MayMatch reports whether m may match the sample's packets. An unknown field meets any condition.
func (s *Sample) MayMatch(m *flowspec.Match) bool {
	if s.Unknown == 0 && s.LengthSlack == 0 {
		return m.Matches(&s.Packet)
	}
	if (m.Family == flowspec.IPv4) != s.Dst.Is4() {
		return false
	}
	for i, c := range m.Components {
		one := flowspec.Match{Family: m.Family, Components: m.Components[i : i+1]}
		if !s.isFieldUnknown(c.Type) && !one.Matches(&s.Packet) && !s.matchesShorterLength(&one) {
			return false
		}
	}
	return true
}

// isFieldUnknown reports whether the packets may have the field that component type t tests, but
// the sample does not show its value.
func (s *Sample) isFieldUnknown(t flowspec.ComponentType) bool {
	switch t {
	case flowspec.IPProtocol:
		return s.Unknown.Has(missingfields.Protocol)
	case flowspec.Port, flowspec.SourcePort, flowspec.DestinationPort, flowspec.ICMPType, flowspec.ICMPCode:
		return s.Unknown.Has(missingfields.Ports) && !s.isLaterFragment()
	case flowspec.TCPFlags:
		return s.Unknown.Has(missingfields.TCPFlags|missingfields.Ports) && !s.isLaterFragment()
	case flowspec.PacketLength:
		return s.Unknown.Has(missingfields.Length)
	default:
		return false
	}
}

// matchesShorterLength reports whether m, which has a single component, matches a shorter packet
// length that is within the sample's LengthSlack.
func (s *Sample) matchesShorterLength(m *flowspec.Match) bool {
	if m.Components[0].Type != flowspec.PacketLength {
		return false
	}
	shorter := s.Packet
	for shorter.Length > s.minLength() {
		shorter.Length--
		if m.Matches(&shorter) {
			return true
		}
	}
	return false
}

// ipHeaderLength returns the length of the packet's IP header without options or extension headers.
func (s *Sample) ipHeaderLength() uint32 {
	if s.Dst.Is6() {
		return 40
	}
	return 20
}

// handshakeFlags returns SYN or SYN|ACK if the packet opens a TCP connection. It returns 0 for
// other packets, and for a flow record that covers a whole connection.
func (s *Sample) handshakeFlags() uint16 {
	flags := s.TCPFlags & (flowspec.SYN | flowspec.ACK | flowspec.PSH | flowspec.FIN)
	if flags&^flowspec.ACK == flowspec.SYN && (s.Count <= 1 || s.Length <= s.ipHeaderLength()+maxHandshakeLength) {
		return flags
	}
	return 0
}

// flowKey identifies a flow by its 5-tuple.
type flowKey struct {
	src, dst         netip.Addr
	srcPort, dstPort uint16
	protocol         uint8
}

func (s *Sample) fiveTuple() flowKey { return flowKey{s.Src, s.Dst, s.SrcPort, s.DstPort, s.Protocol} }

// sourceNetwork returns the prefix that contains the source address, with the prefix length given
// for its address family.
func (s *Sample) sourceNetwork(ipv4, ipv6 int) netip.Prefix {
	if s.Src.Is4() {
		return netip.PrefixFrom(s.Src, ipv4).Masked()
	}
	return netip.PrefixFrom(s.Src, ipv6).Masked()
}

// Window holds the samples of the traffic to one target during a period. All samples must be of the
// same address family.
type Window struct {
	Samples []Sample
	Seconds float64
	// End is the end of the period, on the same clock as the samples' times. If it is 0, the time
	// of the last sample is used.
	End float64
}

// Rate is a traffic rate in bits per second and packets per second.
type Rate struct{ Bits, Packets float64 }

// Plus returns the sum of both rates.
func (r Rate) Plus(o Rate) Rate { return Rate{r.Bits + o.Bits, r.Packets + o.Packets} }

// Times returns the rate multiplied by a factor.
func (r Rate) Times(f float64) Rate { return Rate{r.Bits * f, r.Packets * f} }

// Reaches reports whether r is at least the threshold in bits or in packets.
func (r Rate) Reaches(threshold Rate) bool {
	return r.Bits >= threshold.Bits || r.Packets >= threshold.Packets
}

// shareOf returns r as a share of total, averaged over bits and packets.
func (r Rate) shareOf(total Rate) float64 {
	if total.Bits <= 0 || total.Packets <= 0 {
		return 0
	}
	return (r.Bits/total.Bits + r.Packets/total.Packets) / 2
}

// annotatedSample is a Sample with the values that a derivation computes for it, such as its rate,
// service and excess.
type annotatedSample struct {
	Sample
	rate    Rate
	service *service

	// The following fields are set for baseline samples.
	// evidence is the number of independent observations that the sample represents. The copies of
	// one record share a total of 1.
	evidence float64
	// assumed is true for a synthetic sample, which does not count toward reported rates.
	assumed bool

	// The following fields are set for samples of the current window.
	unwanted    bool // set by markUnwanted
	repeatsFlow bool // an earlier sample has the same 5-tuple
	// mayBePushed is true if the record has the PSH flag, or if its flags are unknown.
	mayBePushed bool
	// excess is the part of rate that the baseline does not explain.
	excess Rate
	// gain is the sample's share of the total excess.
	gain float64
}

// annotatedSamples returns the window's valid samples with their rates. The record of a reassembled
// UDP datagram yields two samples.
func (w Window) annotatedSamples() []*annotatedSample {
	if !(w.Seconds > 0) {
		return nil
	}
	all, out := make([]annotatedSample, len(w.Samples)), make([]*annotatedSample, 0, len(w.Samples))
	for i, s := range w.Samples {
		packets := s.Packets / w.Seconds
		validRate := packets > 0 && !math.IsInf(packets, 0)
		validAddresses := s.Src.IsValid() && s.Src.BitLen() == s.Dst.BitLen()
		if validRate && s.Length > 0 && validAddresses {
			s.Count = max(s.Count, 1)
			all[i] = annotatedSample{Sample: s, rate: Rate{packets * 8 * float64(s.Length), packets}, evidence: 1}
			out = append(out, &all[i])
			if later := all[i].splitReassembled(i); later != nil {
				out = append(out, later)
			}
		}
	}
	return out
}

// splitReassembled handles the record of a UDP datagram that an exporter has reassembled. It turns
// p into the first fragment and returns a sample for the later fragments. For any other sample, it
// returns nil.
//
// The first fragment is as long as some MTU, or is the whole datagram if the path has jumbo frames.
// The index i selects one of these lengths.
func (p *annotatedSample) splitReassembled(i int) *annotatedSample {
	const leastMTU, ethernetMTU = 1280, 1500
	mayBeReassembled := p.Unknown.Has(missingfields.Length) && p.Length > ethernetMTU
	if !mayBeReassembled || p.Protocol != protoUDP || !p.hasPortHeader() {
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
	p.Length = spreadOverRange(i, leastMTU, p.Length)
	p.LengthSlack = 0
	return &later
}

func filterSamples(samples []*annotatedSample, keep func(*annotatedSample) bool) []*annotatedSample {
	out := make([]*annotatedSample, 0, len(samples))
	for _, p := range samples {
		if keep(p) {
			out = append(out, p)
		}
	}
	return out
}

// sampleTotals holds sums over a set of samples.
type sampleTotals struct {
	rate, excess Rate
	variance     Rate // sampling variance of rate
	gain         float64
	sampled      float64 // number of sampled packets
}

// sumSamples returns the totals of the samples, excluding assumed ones.
func sumSamples(samples []*annotatedSample) (t sampleTotals) {
	for _, p := range samples {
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

// excessShare returns the share of the samples' excess packets that satisfy the predicate.
func excessShare(samples []*annotatedSample, has func(*annotatedSample) bool) float64 {
	var part, all float64
	for _, p := range samples {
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

// holdsForMajority reports whether more than half of the samples' excess packets satisfy the
// predicate.
func holdsForMajority(samples []*annotatedSample, has func(*annotatedSample) bool) bool {
	return excessShare(samples, has) > 0.5
}

// dominantKey groups the samples by a key function. It returns the key of the group with the most
// excess traffic, and that group's share of the samples' excess.
func dominantKey[K comparable](samples []*annotatedSample, key func(*annotatedSample) K) (best K, share float64) {
	gains := map[K]float64{}
	var most, all float64
	for _, p := range samples {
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
