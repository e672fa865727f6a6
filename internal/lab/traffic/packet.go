package traffic

import (
	"encoding/binary"
	"net/netip"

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

// encodePacket returns an IP packet (RFC 791, RFC 8200) that carries a part of the datagram's
// payload. The argument at is the offset of that part in the payload, and the argument more sets
// the more-fragments flag.
func (d *datagram) encodePacket(part []byte, at int, more bool) []byte {
	be := binary.BigEndian
	const life = 64
	if d.dst.Is4() {
		p := make([]byte, ipv4Header, ipv4Header+len(part))
		p[0] = 0x45 // version and header length
		p[8] = life
		p[9] = d.protocol
		be.PutUint16(p[2:], uint16(ipv4Header+len(part)))
		be.PutUint16(p[4:], uint16(d.id))
		offset := uint16(at / 8)
		if more {
			offset |= 0x2000
		}
		be.PutUint16(p[6:], offset)
		copy(p[12:], d.src.AsSlice())
		copy(p[16:], d.dst.AsSlice())
		be.PutUint16(p[10:], checksum(p, 0))
		return append(p, part...)
	}
	p := make([]byte, ipv6Header, ipv6Header+fragmentHeader+len(part))
	p[0] = 0x60 // version
	p[6] = d.protocol
	p[7] = life
	copy(p[8:], d.src.AsSlice())
	copy(p[24:], d.dst.AsSlice())
	if at > 0 || more { // RFC 8200 section 4.5
		const fragment = 44
		p[6] = fragment
		offset := uint16(at)
		if more {
			offset |= 1
		}
		p = be.AppendUint16(append(p, d.protocol, 0), offset)
		p = be.AppendUint32(p, d.id)
	}
	p = append(p, part...)
	be.PutUint16(p[4:], uint16(len(p)-ipv6Header))
	return p
}

// encodePayload returns the datagram's transport header and data, with a mark for each fragment.
func (d *datagram) encodePayload() []byte {
	be := binary.BigEndian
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
	switch d.protocol {
	case protoUDP:
		be.PutUint16(b, d.srcPort)
		be.PutUint16(b[2:], d.dstPort)
		be.PutUint16(b[4:], uint16(length))
		sum := checksum(b, d.pseudoHeaderSum(length))
		if sum == 0 {
			sum = 0xffff // zero means no checksum (RFC 768)
		}
		be.PutUint16(b[6:], sum)
	case protoTCP:
		be.PutUint16(b, d.srcPort)
		be.PutUint16(b[2:], d.dstPort)
		b[12], b[13] = tcpHeader/4<<4, d.flags
		be.PutUint16(b[14:], 0xffff) // window
		be.PutUint16(b[16:], checksum(b, d.pseudoHeaderSum(length)))
	case protoICMP, protoICMPv6:
		b[0] = 8 // echo request
		sum := uint32(0)
		if d.protocol == protoICMPv6 {
			b[0], sum = 128, d.pseudoHeaderSum(length)
		}
		be.PutUint16(b[4:], d.srcPort) // identifier
		be.PutUint16(b[6:], d.dstPort) // sequence number
		be.PutUint16(b[2:], checksum(b, sum))
	case protoGRE:
		be.PutUint16(b[2:], 0x0800) // RFC 2784: an IPv4 packet inside
		inner := datagram{
			src: netip.AddrFrom4([4]byte{198, 18, 0, 1}), dst: netip.AddrFrom4([4]byte{198, 18, 0, 2}), protocol: protoUDP,
			srcPort: d.srcPort, dstPort: d.dstPort, mark: d.mark, size: min(length-greHeader, mtu),
		}
		copy(b[greHeader:], inner.encodePacket(inner.encodePayload(), 0, false))
	case protoESP:
		be.PutUint32(b, d.mark)   // security parameters index
		be.PutUint32(b[4:], d.id) // sequence number
	}
	return b
}

func (d *datagram) writeMark(b []byte) {
	binary.BigEndian.PutUint32(b, markMagic)
	binary.BigEndian.PutUint32(b[4:], d.mark)
}

// pseudoHeaderSum returns the sum of the pseudo-header for transport checksums (RFC 768, RFC 9293
// and RFC 8200 section 8.1).
func (d *datagram) pseudoHeaderSum(length int) uint32 {
	return sumWords(d.src.AsSlice()) + sumWords(d.dst.AsSlice()) + uint32(d.protocol) + uint32(length)
}

// checksum returns the Internet checksum (RFC 1071) of b. The second argument is a partial sum to
// include, such as that of a pseudo-header.
func checksum(b []byte, before uint32) uint16 {
	s := before + sumWords(b)
	for s > 0xffff {
		s = s>>16 + s&0xffff
	}
	return ^uint16(s)
}

// sumWords returns the sum of the big-endian 16-bit words in b. A packet is too short to overflow
// the result.
func sumWords(b []byte) uint32 {
	var s uint32
	for ; len(b) >= 2; b = b[2:] {
		s += uint32(b[0])<<8 | uint32(b[1])
	}
	if len(b) == 1 {
		s += uint32(b[0]) << 8
	}
	return s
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
