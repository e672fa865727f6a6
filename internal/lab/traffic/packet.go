package traffic

import (
	"encoding/binary"
	"net/netip"

	"github.com/gopacket/gopacket"
	"github.com/gopacket/gopacket/layers"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// These are the IP protocol numbers for which this package builds a header.
const (
	protoICMP   = 1
	protoTCP    = 6
	protoUDP    = 17
	protoGRE    = 47
	protoESP    = 50
	protoICMPv6 = 58
)

// markMagic is the first half of the mark that identifies a generated packet. The class's number
// follows it.
const markMagic = 0x74646774 // "tdgt"

// snapLength is the number of octets that Capture keeps of each packet. It covers the longest
// headers and the mark after them.
const snapLength = 192

// markLength is the length of a mark in octets: markMagic and the class's number.
const markLength = 8

// markOffset returns the offset of the mark in the payload of an IP packet. The mark normally
// follows the transport header. TCP floods have no payload, so it occupies their sequence and
// acknowledgement numbers. Fragments after the first start with the mark.
func markOffset(protocol uint8, laterFragment bool) int {
	switch {
	case laterFragment:
		return 0
	case protocol == protoTCP:
		return 4
	case protocol == protoGRE:
		return greHeader + ipv4Header + udpHeader
	case protocol == protoUDP, protocol == protoICMP, protocol == protoICMPv6, protocol == protoESP:
		return 8
	default:
		return 0
	}
}

// These are header lengths in octets.
const (
	ipv4Header     = 20
	ipv6Header     = 40
	fragmentHeader = 8
	udpHeader      = 8
	icmpHeader     = 8
	tcpHeader      = 20
	greHeader      = 4
)

// datagram describes an IP packet before fragmentation.
type datagram struct {
	src, dst         netip.Addr
	protocol         uint8
	srcPort, dstPort uint16
	flags            uint8  // TCP flags
	mark             uint32 // class number from classMark
	size             int    // total length before fragmentation
	id               uint32 // IP identification of the fragments
}

// headerLength returns the length of the IP header, without an IPv6 fragment header.
func (d *datagram) headerLength() int {
	if d.dst.Is4() {
		return ipv4Header
	}
	return ipv6Header
}

// minSize returns the smallest packet length that fits the IP header, the transport header and the
// mark.
func (d *datagram) minSize() int {
	if d.protocol == protoTCP {
		return d.headerLength() + tcpHeader
	}
	return d.headerLength() + markOffset(d.protocol, false) + markLength
}

// fragmentPayloadSize returns how many octets of the payload one packet carries: all of it if the
// datagram fits the MTU, and otherwise the largest multiple of eight that fits.
func (d *datagram) fragmentPayloadSize() int {
	if d.size <= mtu {
		return d.size - d.headerLength()
	}
	if d.dst.Is4() {
		return (mtu - ipv4Header) / 8 * 8
	}
	return (mtu - ipv6Header - fragmentHeader) / 8 * 8
}

// appendPackets appends the IP packets that carry the datagram to out, with fragments in order.
func (d *datagram) appendPackets(out [][]byte) [][]byte {
	body, piece := d.encodePayload(), d.fragmentPayloadSize()
	for at := 0; at < len(body); at += piece {
		part := body[at:min(at+piece, len(body))]
		out = append(out, d.encodePacket(part, at, at+piece < len(body)))
	}
	return out
}

// ipHeader is the IPv4 or IPv6 layer of a packet.
type ipHeader interface {
	gopacket.NetworkLayer
	gopacket.SerializableLayer
}

// header returns the datagram's IP header, without fragmentation.
func (d *datagram) header() ipHeader {
	const life = 64
	protocol := layers.IPProtocol(d.protocol)
	if d.dst.Is4() {
		return &layers.IPv4{Version: 4, Id: uint16(d.id), TTL: life, Protocol: protocol, SrcIP: d.src.AsSlice(), DstIP: d.dst.AsSlice()}
	}
	return &layers.IPv6{Version: 6, HopLimit: life, NextHeader: protocol, SrcIP: d.src.AsSlice(), DstIP: d.dst.AsSlice()}
}

// serialize returns the headers, with their lengths and checksums, followed by data.
func serialize(data []byte, headers ...gopacket.SerializableLayer) []byte {
	b := gopacket.NewSerializeBufferExpectedSize(len(data)+ipv6Header+fragmentHeader, 0)
	// It fails only for invalid addresses or lengths, which Spec.Check rules out.
	_ = gopacket.SerializeLayers(b, gopacket.SerializeOptions{FixLengths: true, ComputeChecksums: true}, append(headers, gopacket.Payload(data))...)
	return b.Bytes()
}

// encodePacket returns an IP packet that carries a part of the datagram's payload. The argument at
// is the offset of that part in the payload, and the argument more sets the more-fragments flag.
func (d *datagram) encodePacket(part []byte, at int, more bool) []byte {
	header := d.header()
	switch ip := header.(type) {
	case *layers.IPv4:
		ip.FragOffset = uint16(at / 8)
		if more {
			ip.Flags = layers.IPv4MoreFragments
		}
	case *layers.IPv6:
		if at > 0 || more {
			fragment := &layers.IPv6Fragment{NextHeader: ip.NextHeader, FragmentOffset: uint16(at / 8), MoreFragments: more, Identification: d.id}
			ip.NextHeader = layers.IPProtocolIPv6Fragment
			return serialize(part, ip, fragment)
		}
	}
	return serialize(part, header)
}

// encodePayload returns the datagram's transport header and data, with a mark for each fragment.
func (d *datagram) encodePayload() []byte {
	piece := d.fragmentPayloadSize()
	length := d.size - d.headerLength()
	if rest := length % piece; rest > 0 && rest < markLength {
		length += markLength - rest // pad the last fragment to fit a mark
	}
	b := make([]byte, length)
	for at := piece; at < length; at += piece {
		d.writeMark(b[at:])
	}
	d.writeMark(b[markOffset(d.protocol, false):])
	// SetNetworkLayerForChecksum accepts both versions of IP, so it does not fail.
	switch d.protocol {
	case protoUDP:
		udp := &layers.UDP{SrcPort: layers.UDPPort(d.srcPort), DstPort: layers.UDPPort(d.dstPort)}
		_ = udp.SetNetworkLayerForChecksum(d.header())
		return serialize(b[udpHeader:], udp)
	case protoTCP:
		flag := func(bit int) bool { return d.flags>>bit&1 != 0 }
		tcp := &layers.TCP{
			SrcPort: layers.TCPPort(d.srcPort), DstPort: layers.TCPPort(d.dstPort), Seq: markMagic, Ack: d.mark, Window: 0xffff,
			FIN: flag(0), SYN: flag(1), RST: flag(2), PSH: flag(3), ACK: flag(4), URG: flag(5), ECE: flag(6), CWR: flag(7),
		}
		_ = tcp.SetNetworkLayerForChecksum(d.header())
		return serialize(b[tcpHeader:], tcp)
	case protoICMP:
		return serialize(b[icmpHeader:], &layers.ICMPv4{TypeCode: layers.ICMPv4TypeEchoRequest << 8, Id: d.srcPort, Seq: d.dstPort})
	case protoICMPv6:
		icmp := &layers.ICMPv6{TypeCode: layers.ICMPv6TypeEchoRequest << 8}
		_ = icmp.SetNetworkLayerForChecksum(d.header())
		return serialize(b[icmpHeader:], icmp, &layers.ICMPv6Echo{Identifier: d.srcPort, SeqNumber: d.dstPort})
	case protoGRE:
		inner := datagram{
			src: netip.AddrFrom4([4]byte{198, 18, 0, 1}), dst: netip.AddrFrom4([4]byte{198, 18, 0, 2}), protocol: protoUDP,
			srcPort: d.srcPort, dstPort: d.dstPort, mark: d.mark, size: min(length-greHeader, mtu),
		}
		copy(b, serialize(inner.encodePacket(inner.encodePayload(), 0, false), &layers.GRE{Protocol: layers.EthernetTypeIPv4}))
	case protoESP:
		binary.BigEndian.PutUint32(b, d.mark)   // security parameters index
		binary.BigEndian.PutUint32(b[4:], d.id) // sequence number
	}
	return b
}

func (d *datagram) writeMark(b []byte) {
	binary.BigEndian.PutUint32(b, markMagic)
	binary.BigEndian.PutUint32(b[4:], d.mark)
}

// Packet holds the parsed headers and the class mark of a captured IP packet.
type Packet struct {
	flowspec.Packet
	// Mark is the number of the packet's class, or zero if the packet has no mark.
	Mark uint32
	// payloadLength is the number of captured octets after the IP headers.
	payloadLength int
}

// Parse parses an IP packet, which the capture may have truncated. It returns false if b is not an
// IP packet, or if its IP headers are incomplete or inconsistent.
func Parse(b []byte) (Packet, bool) {
	var p Packet
	if len(b) == 0 {
		return p, false
	}
	var body []byte
	ok := false
	switch b[0] >> 4 {
	case 4:
		body, ok = p.parseIPv4(b)
	case 6:
		body, ok = p.parseIPv6(b)
	}
	if !ok {
		return p, false
	}
	p.payloadLength = len(body)
	later := p.Fragment&flowspec.IsFragment != 0
	if at := markOffset(p.Protocol, later); len(body) >= at+markLength && binary.BigEndian.Uint32(body[at:]) == markMagic {
		p.Mark = binary.BigEndian.Uint32(body[at+4:])
	}
	if !later {
		p.parseTransport(body)
	}
	return p, true
}

func (p *Packet) parseIPv4(b []byte) ([]byte, bool) {
	if len(b) < ipv4Header {
		return nil, false
	}
	be := binary.BigEndian
	header := int(b[0]&0x0f) * 4
	if header < ipv4Header || header > len(b) {
		return nil, false
	}
	p.Src, p.Dst = netip.AddrFrom4([4]byte(b[12:16])), netip.AddrFrom4([4]byte(b[16:20]))
	p.Length = uint32(be.Uint16(b[2:]))
	p.DSCP = b[1] >> 2
	p.Protocol = b[9]
	bits := be.Uint16(b[6:])
	p.Fragment = flowspec.FragmentBits(bits&0x4000 != 0, bits&0x2000 != 0, bits&0x1fff)
	return b[header:], true
}

// parseIPv6 parses an IPv6 header and follows the extension headers to the upper-layer protocol
// (RFC 8956 section 3.3). It returns the remaining payload.
func (p *Packet) parseIPv6(b []byte) ([]byte, bool) {
	if len(b) < ipv6Header {
		return nil, false
	}
	be := binary.BigEndian
	p.Src, p.Dst = netip.AddrFrom16([16]byte(b[8:24])), netip.AddrFrom16([16]byte(b[24:40]))
	head := be.Uint32(b)
	p.Length = ipv6Header + uint32(be.Uint16(b[4:]))
	p.DSCP = uint8(head >> 22 & 0x3f)
	p.FlowLabel = head & 0xfffff
	next, rest := b[6], b[ipv6Header:]
	for {
		length := 0
		switch next {
		case 0, 43, 60: // hop by hop, routing, destination options
			if len(rest) < 2 {
				return nil, false
			}
			length = int(rest[1])*8 + 8
		case 44: // fragment
			if len(rest) < fragmentHeader {
				return nil, false
			}
			bits := be.Uint16(rest[2:])
			p.Fragment = flowspec.FragmentBits(false, bits&1 != 0, bits>>3)
			length = fragmentHeader
		default:
			p.Protocol = next
			return rest, true
		}
		if len(rest) < length {
			return nil, false
		}
		next, rest = rest[0], rest[length:]
		if p.Fragment&flowspec.IsFragment != 0 {
			p.Protocol = next
			return rest, true
		}
	}
}

// parseTransport sets the ports, TCP flags or ICMP type and code from the transport header in b, if
// enough of it was captured.
func (p *Packet) parseTransport(b []byte) {
	be := binary.BigEndian
	switch {
	case p.Protocol == protoTCP && len(b) >= 14:
		p.HasPorts = true
		p.SrcPort = be.Uint16(b)
		p.DstPort = be.Uint16(b[2:])
		p.TCPFlags = be.Uint16(b[12:]) & 0x0fff
	case p.Protocol == protoUDP && len(b) >= 4:
		p.HasPorts = true
		p.SrcPort = be.Uint16(b)
		p.DstPort = be.Uint16(b[2:])
	case (p.Protocol == protoICMP || p.Protocol == protoICMPv6) && len(b) >= 2:
		p.HasPorts = true
		p.ICMPType = b[0]
		p.ICMPCode = b[1]
	}
}
