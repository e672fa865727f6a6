package traffic

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
)

// Packets returns the IP packets, including fragments, that carry the given number of datagrams
// from the start of the flow. They are built in the same way as in Send.
func (f *Flow) Packets(datagrams int) ([][]byte, error) {
	if err := f.check(); err != nil {
		return nil, err
	}
	m := newPacketGenerator(f, 0)
	var out [][]byte
	for range datagrams {
		out = m.appendNextDatagram(out)
	}
	return out, nil
}

// packetGenerator builds the packets of a Flow. The same seed yields the same packets in every run.
type packetGenerator struct {
	flow             *Flow
	info             attack.VectorInfo
	mark             uint32
	sources          map[bool][]Prefix // the key is true for IPv4
	random           *rand.Rand
	destinationCount uint64
}

func newPacketGenerator(f *Flow, seed uint64) *packetGenerator {
	m := &packetGenerator{flow: f, info: vectorInfo(f.Vector), mark: classMark(f.Class), sources: map[bool][]Prefix{}, random: rand.New(rand.NewPCG(seed, uint64(classMark(f.Class))))}
	sources := f.Sources
	if len(sources) == 0 {
		sources = []Prefix{{netip.MustParsePrefix("198.18.0.0/15")}, {netip.MustParsePrefix("2001:2::/48")}}
	}
	for _, p := range sources {
		is4 := p.Addr().Is4()
		m.sources[is4] = append(m.sources[is4], p)
	}
	return m
}

// vectorInfo returns the entry of attack.Vectors for v. It panics if v is unknown, so the flow must
// have been validated.
func vectorInfo(v attack.Vector) attack.VectorInfo {
	all := attack.Vectors()
	return all[slices.IndexFunc(all, func(i attack.VectorInfo) bool { return i.Name == v })]
}

// appendNextDatagram generates the next datagram and appends its IP packets to out.
func (m *packetGenerator) appendNextDatagram(out [][]byte) [][]byte {
	d := m.nextDatagram()
	return d.appendPackets(out)
}

func (m *packetGenerator) nextDatagram() datagram {
	d := datagram{dst: m.nextDestination(), mark: m.mark, id: m.random.Uint32(), flags: m.tcpFlags()}
	d.src = m.randomSource(d.dst.Is4())
	d.protocol = flowProtocol(m.flow, &m.info, d.dst.Is4())
	d.srcPort = m.randomPort(m.flow.SourcePorts, m.defaultSourcePorts())
	d.dstPort = m.randomPort(m.flow.DestinationPorts, m.defaultDestinationPorts(d.protocol))
	d.size = m.flow.Size
	if d.size == 0 {
		d.size = max(defaultPacketSize(m.flow.Vector), d.minSize())
	}
	return d
}

// nextDestination returns the next destination address. It cycles through the flow's prefixes, and
// through the addresses of each prefix in order.
func (m *packetGenerator) nextDestination() netip.Addr {
	n := uint64(len(m.flow.Destinations))
	p := m.flow.Destinations[m.destinationCount%n]
	a := nthAddress(p.Prefix, m.destinationCount/n)
	m.destinationCount++
	return a
}

// randomSource returns a random source address of the given address family.
func (m *packetGenerator) randomSource(is4 bool) netip.Addr {
	fit := m.sources[is4]
	return nthAddress(fit[m.random.IntN(len(fit))].Prefix, m.random.Uint64())
}

// nthAddress returns the n-th address of a prefix, wrapping around at its end. In a prefix with
// more than 64 host bits, only the lowest 64 bits vary.
func nthAddress(p netip.Prefix, n uint64) netip.Addr {
	b := p.Addr().As16()
	hostBits := p.Addr().BitLen() - p.Bits()
	if hostBits < 64 {
		n &= 1<<hostBits - 1
	}
	for i := range 8 {
		b[15-i] |= byte(n >> (8 * i))
	}
	a := netip.AddrFrom16(b)
	if p.Addr().Is4() {
		return a.Unmap()
	}
	return a
}

// randomPort returns a random port from one of the configured ranges, or from fallback if none is
// configured.
func (m *packetGenerator) randomPort(configured []Ports, fallback flowspec.Range) uint16 {
	if len(configured) > 0 {
		fallback = configured[m.random.IntN(len(configured))].Range
	}
	return uint16(fallback.Lo + m.random.Uint64N(fallback.Hi-fallback.Lo+1))
}

// defaultSourcePorts returns the default source port range for the flow's vector. If the vector has
// several ranges, it picks one at random.
func (m *packetGenerator) defaultSourcePorts() flowspec.Range {
	switch {
	case len(m.info.SourcePorts) > 0:
		return m.info.SourcePorts[m.random.IntN(len(m.info.SourcePorts))]
	case m.flow.Vector == attack.VectorTCPAmplification:
		return flowspec.One(443) // responses of an HTTPS server
	default:
		return flowspec.Range{Lo: 1024, Hi: maxPacket}
	}
}

// defaultDestinationPorts returns the default destination port range. TCP floods go to port 443.
// Other traffic, such as reflected responses to spoofed ports, goes to any port from 1024 up.
func (m *packetGenerator) defaultDestinationPorts(protocol uint8) flowspec.Range {
	if protocol == protoTCP && m.flow.Vector != attack.VectorTCPAmplification {
		return flowspec.One(443)
	}
	return flowspec.Range{Lo: 1024, Hi: maxPacket}
}

// tcpFlags returns the TCP flags of the flow's vector. If the vector specifies none, it returns
// FIN, PSH and URG, a combination that no other vector uses.
func (m *packetGenerator) tcpFlags() uint8 {
	if m.info.FlagsSet == 0 {
		return uint8(flowspec.FIN | flowspec.PSH | flowspec.URG)
	}
	return uint8(m.info.FlagsSet)
}

// flowProtocol returns the IP protocol for a flow's packets: that of the vector, or else
// f.Protocol, or else UDP. For IPv6, it replaces ICMP with ICMPv6.
func flowProtocol(f *Flow, info *attack.VectorInfo, is4 bool) uint8 {
	protocol := uint8(protoUDP)
	switch {
	case len(info.Protocols) > 0:
		protocol = info.Protocols[0]
	case f.Protocol != 0:
		protocol = f.Protocol
	}
	if protocol == protoICMP && !is4 {
		return protoICMPv6
	}
	return protocol
}

// defaultPacketSize returns the typical IP packet length of an attack vector in octets. That is the
// protocol's maximum response size if there is one, and otherwise roughly the size that amplifiers
// are known to reach. Zero means the shortest possible packet.
func defaultPacketSize(v attack.Vector) int {
	switch v {
	case attack.VectorDNSAmplification:
		return 4096 + udpHeader + ipv4Header // EDNS buffer, RFC 6891 section 6.2.5
	case attack.VectorNTPAmplification:
		return 468 // a monlist response with six entries
	case attack.VectorMemcachedAmplification:
		return 1428 // memcached's UDP limit is 1,400 octets
	case attack.VectorSNMPAmplification, attack.VectorCLDAPAmplification, attack.VectorFragmentFlood:
		return 3000
	case attack.VectorRDPAmplification, attack.VectorSLPAmplification, attack.VectorCoAPAmplification, attack.VectorARMSAmplification,
		attack.VectorWSDiscoveryAmplification:
		return 1200
	case attack.VectorSYNFlood, attack.VectorACKFlood, attack.VectorRSTFlood, attack.VectorTCPAmplification:
		return 0
	case attack.VectorICMPFlood:
		return 84 // ping
	default:
		// CharGen, QOTD and RIP limit their messages to 512 octets (RFC 864, RFC 865, RFC 1058).
		return 540
	}
}

// checkSize returns an error if f.Size is too small for the headers and the mark, or too small to
// be fragmented when the vector consists of fragments.
func (f *Flow) checkSize() error {
	if f.Size == 0 {
		return nil
	}
	info := vectorInfo(f.Vector)
	for _, p := range f.Destinations {
		d := datagram{dst: p.Addr(), protocol: flowProtocol(f, &info, p.Addr().Is4())}
		if least := d.minSize(); f.Size < least {
			return fmt.Errorf("size %d: a packet of %s to %s has at least %d octets", f.Size, f.Vector, p, least)
		}
	}
	if info.OnlyFragments && f.Size <= mtu {
		return fmt.Errorf("size %d: only packets longer than %d octets are fragmented, so write a larger size for %s", f.Size, mtu, f.Vector)
	}
	return nil
}
