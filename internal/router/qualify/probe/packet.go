package probe

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/gopacket/gopacket"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// These are the IP protocol numbers that probes use.
const (
	ICMP   = 1
	TCP    = 6
	UDP    = 17
	GRE    = 47
	ESP    = 50
	ICMPv6 = 58
)

const (
	ipv4Header     = 20
	ipv6Header     = 40
	fragmentHeader = 8  // length of the IPv6 fragment header
	fragmentType   = 44 // next header value of a fragment header
	// transportLength is the minimum length of a probe's IP payload. It holds either a TCP header,
	// or another eight-octet header followed by the tag (the sender's key and a serial number).
	transportLength = 20
	hopLimit        = 64
	// laterFragmentOffset is the fragment offset of a non-initial fragment that is sent alone, in
	// units of eight octets. It corresponds to a first fragment of 1,500 octets.
	laterFragmentOffset = 185
)

// MinLength returns the minimum total length of a probe with the address family and fragment bits
// of p.
func MinLength(p *flowspec.Packet) uint32 { return uint32(headerLength(p) + transportLength) }

func headerLength(p *flowspec.Packet) int {
	switch {
	case p.Dst.Is4():
		return ipv4Header
	case p.Fragment != 0:
		return ipv6Header + fragmentHeader
	}
	return ipv6Header
}

// encodePacket returns p as an IP packet that contains the sender's key and a serial number. The
// data of a non-initial fragment looks like the transport header of p, to detect routers that read
// ports from it.
func encodePacket(p *flowspec.Packet, key, serial uint32) []byte {
	b := make([]byte, p.Length)
	var offset uint16
	if p.Fragment&flowspec.IsFragment != 0 {
		offset = laterFragmentOffset
	}
	encodeHeader(b, p, serial, offset)
	encodeTransport(b[headerLength(p):], p, uint64(key)<<32|uint64(serial))
	return b
}

// encodeHeader writes the IP header for p to the start of b. offset is the fragment offset in units
// of eight octets.
func encodeHeader(b []byte, p *flowspec.Packet, id uint32, offset uint16) {
	var more uint16
	if p.Fragment&(flowspec.IsFragment|flowspec.FirstFragment) != 0 && p.Fragment&flowspec.LastFragment == 0 {
		more = 1
	}
	if p.Dst.Is4() {
		b[0] = 4<<4 | ipv4Header/4
		b[1] = p.DSCP << 2
		binary.BigEndian.PutUint16(b[2:], uint16(len(b)))
		// The kernel would replace an ID of 0.
		binary.BigEndian.PutUint16(b[4:], max(1, uint16(id)))
		binary.BigEndian.PutUint16(b[6:], uint16(p.Fragment&flowspec.DontFragment)<<14|more<<13|offset)
		b[8] = hopLimit
		b[9] = p.Protocol
		copy(b[12:], p.Src.AsSlice())
		copy(b[16:], p.Dst.AsSlice())
		binary.BigEndian.PutUint16(b[10:], checksum(b[:ipv4Header]))
	} else {
		binary.BigEndian.PutUint32(b, 6<<28|uint32(p.DSCP)<<22|p.FlowLabel)
		binary.BigEndian.PutUint16(b[4:], uint16(len(b)-ipv6Header))
		b[6] = p.Protocol
		b[7] = hopLimit
		copy(b[8:], p.Src.AsSlice())
		copy(b[24:], p.Dst.AsSlice())
		if p.Fragment != 0 {
			b[6] = fragmentType
			b[ipv6Header] = p.Protocol
			binary.BigEndian.PutUint16(b[ipv6Header+2:], offset<<3|more)
			binary.BigEndian.PutUint32(b[ipv6Header+4:], id)
		}
	}
}

// encodeTransport writes the transport header for p and the tag that identifies the probe to b, the
// IP payload.
func encodeTransport(b []byte, p *flowspec.Packet, tag uint64) {
	// In one's complement arithmetic, this has the same sum as the real IPv4 or IPv6 pseudo-header.
	pseudo := slices.Concat(p.Src.AsSlice(), p.Dst.AsSlice(), []byte{0, p.Protocol, byte(len(b) >> 8), byte(len(b))})
	ports := uint32(p.SrcPort)<<16 | uint32(p.DstPort)
	if p.Protocol == TCP {
		// A bare SYN has no data, so the sequence and acknowledgement numbers hold the tag.
		binary.BigEndian.PutUint32(b, ports)
		binary.BigEndian.PutUint64(b[4:], tag)
		binary.BigEndian.PutUint16(b[12:], transportLength/4<<12|p.TCPFlags)
		binary.BigEndian.PutUint16(b[16:], checksum(append(pseudo, b...)))
		return
	}
	binary.BigEndian.PutUint64(b[8:], tag)
	switch p.Protocol {
	case UDP:
		binary.BigEndian.PutUint32(b, ports)
		binary.BigEndian.PutUint16(b[4:], uint16(len(b)))
		binary.BigEndian.PutUint16(b[6:], checksum(append(pseudo, b...)))
	case ICMP, ICMPv6:
		if p.Protocol == ICMP {
			pseudo = nil
		}
		b[0] = p.ICMPType
		b[1] = p.ICMPCode
		binary.BigEndian.PutUint16(b[2:], checksum(append(pseudo, b...)))
	case ESP:
		binary.BigEndian.PutUint32(b, ports) // The ports serve as the SPI, which must not be 0.
	}
}

// checksum returns the Internet checksum of b (RFC 1071). The result is never 0, which means "no
// checksum" in UDP.
func checksum(b []byte) uint16 {
	return cmp.Or(gopacket.FoldChecksum(gopacket.ComputeChecksum(b, 0)), 0xffff)
}

// fingerprint is a truncated hash that identifies a probe. For a single probe, it covers the
// packet's addresses and IP payload. For a probe in a burst, it covers the destination and the
// probe's label (see Burst). A single probe that NAT or reassembly has changed gets a different
// fingerprint, and therefore counts as lost.
type fingerprint [12]byte

// parsePacket returns the destination of the IP packet in b, and an arrivalMessage with its
// fingerprint and DSCP. The packet may be followed by padding. It returns false if b is not a
// complete IP packet.
func parsePacket(b []byte) (netip.Addr, arrivalMessage, bool) {
	var r arrivalMessage
	var addresses []byte
	var start, end int
	switch {
	case len(b) >= ipv4Header && b[0]>>4 == 4:
		addresses = b[12:ipv4Header]
		start = ipv4Header
		end = int(binary.BigEndian.Uint16(b[2:]))
		r.DSCP = b[1] >> 2
	case len(b) >= ipv6Header && b[0]>>4 == 6:
		addresses = b[8:ipv6Header]
		start = ipv6Header
		end = ipv6Header + int(binary.BigEndian.Uint16(b[4:]))
		r.DSCP = b[0]&0x0f<<2 | b[1]>>6
	}
	dst, ok := netip.AddrFromSlice(addresses[len(addresses)/2:])
	if !ok || end < start || end > len(b) {
		return netip.Addr{}, arrivalMessage{}, false
	}
	sum := sha256.Sum256(slices.Concat(addresses, b[start:end]))
	copy(r.Fingerprint[:], sum[:])
	return dst, r, true
}
