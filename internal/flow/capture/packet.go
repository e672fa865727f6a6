package capture

import (
	"encoding/binary"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// Seen indicates how much of a packet's headers a capture contains.
type Seen uint8

// The values of Seen.
const (
	NotIP Seen = iota // not an IP packet; no rule applies
	// CutOff means that the packet's addresses were captured, but some other header fields on which
	// a FlowSpec rule can match were truncated.
	CutOff
	// Whole means that the capture contains all header fields on which a router could match.
	Whole
)

// The supported link types (tcpdump.org/linktypes.html).
const (
	linkNull       = 0
	LinkEthernet   = 1
	linkRawBSD     = 12
	linkRawOpenBSD = 14
	LinkRaw        = 101
	linkLoop       = 108
	linkCooked     = 113
	LinkMPLS       = 219
	linkIPv4       = 228
	linkIPv6       = 229
	linkCooked2    = 276
)

// IsSupportedLinkType reports whether this package can parse packets with the given link type.
func IsSupportedLinkType(link uint32) bool {
	switch link {
	case linkNull, LinkEthernet, linkRawBSD, linkRawOpenBSD, LinkRaw, linkLoop, linkCooked, LinkMPLS, linkIPv4, linkIPv6, linkCooked2:
		return true
	}
	return false
}

// Packet returns the header fields on which a router matches, and how much of them was captured.
func (r *Record) Packet() (flowspec.Packet, Seen) {
	p, seen := r.parseHeaders()
	// If the packet was this short on the wire, a router sees no more of it than the capture does.
	if seen == CutOff && uint64(len(r.Data)) >= uint64(r.Length) {
		seen = Whole
	}
	return p, seen
}

func (r *Record) parseHeaders() (flowspec.Packet, Seen) {
	b := r.NetworkLayer()
	if len(b) == 0 {
		return flowspec.Packet{}, NotIP
	}
	wireLength := r.Length - uint32(len(r.Data)-len(b))
	switch b[0] >> 4 {
	case 4:
		return readIPv4(b, wireLength)
	case 6:
		return readIPv6(b, wireLength)
	}
	return flowspec.Packet{}, NotIP
}

// NetworkLayer returns the data after the link-layer header, VLAN tags and MPLS labels. It returns
// nil if the link type is unsupported, or if the link layer is truncated or carries a protocol
// other than IP.
func (r *Record) NetworkLayer() []byte {
	b := r.Data
	typeOffset, headerLength := 0, 0
	switch r.Link {
	case LinkRaw, linkRawBSD, linkRawOpenBSD, linkIPv4, linkIPv6:
		return b
	case LinkMPLS:
		return skipMPLSLabels(b)
	case linkNull, linkLoop:
		return b[min(4, len(b)):]
	case LinkEthernet:
		typeOffset, headerLength = 12, 14
	case linkCooked:
		typeOffset, headerLength = 14, 16
	case linkCooked2:
		typeOffset, headerLength = 0, 20
	default:
		return nil
	}
	if len(b) < headerLength {
		return nil
	}
	etherType := binary.BigEndian.Uint16(b[typeOffset:])
	for b = b[headerLength:]; ; b = b[4:] {
		switch etherType {
		case 0x0800, 0x86dd:
			return b
		case 0x8100, 0x88a8, 0x9100: // a VLAN tag
			if len(b) < 4 {
				return nil
			}
			etherType = binary.BigEndian.Uint16(b[2:])
		case 0x8847, 0x8848: // MPLS labels
			return skipMPLSLabels(b)
		default:
			return nil
		}
	}
}

// skipMPLSLabels returns the data after an MPLS label stack, or nil if the stack is truncated.
func skipMPLSLabels(b []byte) []byte {
	for len(b) >= 4 {
		bottom := b[2]&1 == 1
		b = b[4:]
		if bottom {
			return b
		}
	}
	return nil
}

// FlowPorts returns a packet's ports in the form used by flow records: for ICMP, the destination
// port is 256*type + code.
func FlowPorts(p *flowspec.Packet) (source, destination uint16) {
	return p.SrcPort, p.DstPort | uint16(p.ICMPType)<<8 | uint16(p.ICMPCode)
}

// MissingFields returns the header fields that cannot be determined from the captured part of a
// packet.
func MissingFields(p *flowspec.Packet) missingfields.Fields {
	fields := missingfields.OfProtocol(p.Protocol, p.Dst.Is6()) | missingfields.OfLength(p.Protocol, p.Length)
	if p.HasPorts || p.Fragment&flowspec.IsFragment != 0 {
		return fields
	}
	switch p.Protocol {
	case 1, 17, 58:
		fields |= missingfields.Ports
	case 6:
		fields |= missingfields.TCPFlags
		if p.SrcPort == 0 && p.DstPort == 0 {
			fields |= missingfields.Ports
		}
	}
	return fields
}

// readIPv4 parses an IPv4 packet. It uses wireLength as the packet length if the header's length
// is 0.
func readIPv4(b []byte, wireLength uint32) (p flowspec.Packet, seen Seen) {
	if len(b) < 20 {
		return p, NotIP
	}
	flags := binary.BigEndian.Uint16(b[6:])
	p = flowspec.Packet{
		Src: netip.AddrFrom4([4]byte(b[12:16])), Dst: netip.AddrFrom4([4]byte(b[16:20])), Protocol: b[9], DSCP: b[1] >> 2,
		Length: uint32(binary.BigEndian.Uint16(b[2:])), Fragment: flowspec.FragmentBits(flags&0x4000 != 0, flags&0x2000 != 0, flags&0x1fff),
	}
	if p.Length == 0 { // TCP segmentation offload
		p.Length = wireLength
	}
	if flags&0x1fff != 0 {
		return p, Whole
	}
	head := int(b[0]&15) * 4
	if head < 20 || head > len(b) {
		return p, CutOff
	}
	seen = readTransportHeader(&p, b[head:])
	return p, seen
}

// readIPv6 parses an IPv6 packet, skipping its extension headers. It uses wireLength as the packet
// length if the header's payload length is 0.
func readIPv6(b []byte, wireLength uint32) (p flowspec.Packet, seen Seen) {
	if len(b) < 40 {
		return p, NotIP
	}
	first := binary.BigEndian.Uint32(b)
	p = flowspec.Packet{
		Src: netip.AddrFrom16([16]byte(b[8:24])), Dst: netip.AddrFrom16([16]byte(b[24:40])), DSCP: uint8(first >> 22 & 0x3f),
		FlowLabel: first & 0xfffff, Length: uint32(binary.BigEndian.Uint16(b[4:])) + 40,
	}
	if p.Length == 40 { // jumbogram or segmentation offload
		p.Length = wireLength
	}
	next := b[6]
	for b = b[40:]; ; {
		length, isExtension := extensionHeaderLength(next, b)
		if !isExtension {
			p.Protocol = next
			seen = readTransportHeader(&p, b)
			return p, seen
		}
		if next == ipv6FragmentHeader && len(b) >= length {
			field := binary.BigEndian.Uint16(b[2:])
			p.Fragment = flowspec.FragmentBits(false, field&1 != 0, field>>3)
			if field>>3 != 0 {
				p.Protocol = b[0]
				return p, Whole
			}
		}
		if length == 0 || len(b) < length {
			p.Protocol = next
			if len(b) > 0 { // A truncated header still names the next protocol.
				p.Protocol = b[0]
			}
			return p, CutOff
		}
		next, b = b[0], b[length:]
	}
}

// ipv6FragmentHeader is the protocol number of the IPv6 Fragment extension header.
const ipv6FragmentHeader = 44

// extensionHeaderLength returns the length in octets of the IPv6 extension header at the start of b
// (RFC 8200 section 4), or 0 if b is too short to contain the length. It returns false if next is
// not the number of an extension header.
func extensionHeaderLength(next uint8, b []byte) (length int, isExtension bool) {
	switch next {
	case 0, 43, 60, 135, 139, 140: // options, routing, mobility, host identity, shim
		if len(b) >= 2 {
			length = 8 + 8*int(b[1])
		}
	case 51: // authentication
		if len(b) >= 2 {
			length = 8 + 4*int(b[1])
		}
	case ipv6FragmentHeader:
		length = 8
	default:
		return 0, false
	}
	return length, true
}

// readTransportHeader sets the ports, TCP flags, and ICMP type and code of p from the transport
// header in b. It returns CutOff if b is too short.
func readTransportHeader(p *flowspec.Packet, b []byte) Seen {
	switch p.Protocol {
	case 1, 58:
		if len(b) < 2 {
			return CutOff
		}
		p.HasPorts = true
		p.ICMPType = b[0]
		p.ICMPCode = b[1]
	case 6, 17, 33, 132, 136: // TCP, UDP, DCCP, SCTP, UDP-Lite
		if len(b) < 4 {
			return CutOff
		}
		p.SrcPort, p.DstPort = binary.BigEndian.Uint16(b), binary.BigEndian.Uint16(b[2:])
		if p.Protocol == 6 {
			if len(b) < 14 {
				return CutOff
			}
			p.TCPFlags = binary.BigEndian.Uint16(b[12:]) & 0x0fff
		}
		p.HasPorts = true
	}
	return Whole
}
