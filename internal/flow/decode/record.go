package decode

import (
	"cmp"
	"encoding/binary"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

const icmp, tcp, udp, icmpv6 = 1, 6, 17, 58

// record holds the values of one NetFlow v9 or IPFIX record. Its slices point into the datagram.
type record struct {
	present             slotSet
	values              [numNumericSlots]uint64
	source, destination netip.Addr
	times               flowTimes
	frame, ipHeader     []byte
	name, description   []byte
}

// read parses one record from the start of b using template t, and returns the remaining bytes. It
// returns false if the record is truncated.
//
// If several fields map to the same slot, the first non-zero value is used, because exporters fill
// the fields of the other address family or protocol with zeros.
func (r *record) read(t *template, b []byte) (rest []byte, whole bool) {
	*r = record{present: t.present}
	at := 0
	for i := range t.fields {
		f := &t.fields[i]
		length := int(f.length)
		// Most fields are numbers. One 8-byte load and a shift handle all their lengths.
		if f.slot < numNumericSlots && length <= 8 && at+8 <= len(b) {
			if r.values[f.slot] == 0 {
				r.values[f.slot] = binary.BigEndian.Uint64(b[at:at+8]) >> ((64 - 8*length) & 63)
			}
			at += length
			continue
		}
		if f.length == variableFieldLength {
			length, b = readVariableLength(b[at:])
			at = 0
		}
		if at+length > len(b) {
			return nil, false
		}
		r.setField(f, b[at:at+length])
		at += length
	}
	return b[at:], true
}

// setField stores the value of one field, unless an earlier field has filled its slot.
func (r *record) setField(f *field, value []byte) {
	switch f.slot {
	case slotIgnored:
	case slotSource:
		setAddress(&r.source, value)
	case slotDestination:
		setAddress(&r.destination, value)
	case slotTime:
		r.times.read(f.element, value)
	case slotFrame:
		r.frame = value
	case slotIPHeader:
		r.ipHeader = value
	case slotName:
		r.name = value
	case slotDescription:
		r.description = value
	default:
		if r.values[f.slot] == 0 {
			r.values[f.slot] = readUint(value)
		}
	}
}

// readVariableLength parses the length prefix of a variable-length field (RFC 7011 section 7). If
// the prefix is truncated, it returns a length that exceeds the remaining bytes.
func readVariableLength(b []byte) (length int, rest []byte) {
	switch {
	case len(b) >= 1 && b[0] < 255:
		return int(b[0]), b[1:]
	case len(b) >= 3:
		return int(be16(b[1:])), b[3:]
	default:
		return 1, nil
	}
}

// countRecords returns the number of complete records in the data set b.
func (t *template) countRecords(b []byte) (n int) {
	if t.fixedLength {
		return len(b) / t.minRecordSize
	}
	for ; len(b) >= t.minRecordSize; n++ {
		for _, f := range t.fields {
			length := int(f.length)
			if f.length == variableFieldLength {
				length, b = readVariableLength(b)
			}
			if length > len(b) {
				return n
			}
			b = b[length:]
		}
	}
	return n
}

// readUint parses a big-endian unsigned integer of up to 8 octets (RFC 7011 section 6.2). It
// returns 0 for longer input.
func readUint(b []byte) uint64 {
	switch {
	case len(b) == 4:
		return uint64(be32(b))
	case len(b) == 8:
		return binary.BigEndian.Uint64(b)
	case len(b) > 8:
		return 0
	}
	var n uint64
	for _, c := range b {
		n = n<<8 | uint64(c)
	}
	return n
}

// setAddress parses the address in b and stores it in *to, unless *to already holds a non-zero
// address.
func setAddress(to *netip.Addr, b []byte) {
	if a, ok := netip.AddrFromSlice(b); ok && (!to.IsValid() || to.Unmap().IsUnspecified()) {
		*to = a
	}
}

// counterKind identifies the information elements that hold a record's packet and byte counts.
type counterKind uint8

const (
	deltaCounters      counterKind = iota
	connectionCounters             // initiator and responder (Cisco ASA)
	totalCounters                  // totals since the flow began
	postCounters                   // counts after the exporter's processing
)

func (r *record) counterKind() counterKind {
	p := r.present
	switch {
	case p.has(slotInitiatorBytes) && (p.has(slotInitiatorPackets) || !p.has(slotBytes)):
		return connectionCounters
	case p.has(slotBytes) || p.has(slotPackets):
		return deltaCounters
	case p.has(slotTotalBytes) || p.has(slotTotalPackets):
		return totalCounters
	default:
		return postCounters
	}
}

// fillForward sets f to the forward direction of the record. It reports whether the flow was parsed
// from a packet header in the record.
func (r *record) fillForward(f *Flow) (exact bool) {
	v := &r.values
	const forwarded, dropped = 1, 2 // RFC 7270 section 4.12
	status := v[slotForwarding] >> 6 & 3
	*f = Flow{
		Input: uint32(cmp.Or(v[slotInput], v[slotPhysicalInput])), Output: uint32(cmp.Or(v[slotOutput], v[slotPhysicalOutput])),
		Egress: v[slotDirection] == 1, Forwarded: status == forwarded, Dropped: status == dropped, SourceAS: uint32(v[slotSourceAS]),
	}
	if !r.source.IsValid() {
		length := uint32(v[slotFrameLength])
		if !readFrame(f, etherFrame, r.frame, length) && !readFrame(f, ipv4Frame, r.ipHeader, 0) {
			return false
		}
		f.Packets = max(v[slotPackets], 1)
		f.Bytes *= f.Packets
		return true
	}
	f.Source = r.source
	f.Destination = r.destination.Unmap()
	if f.Destination.Is4() { // Some exporters write IPv4 addresses into IPv6 fields.
		f.Source = r.source.Unmap()
	}
	r.fillTransport(f)
	r.fillFragment(f)
	switch r.counterKind() {
	case deltaCounters:
		// The link-layer overhead is subtracted later.
		f.setCounts(v[slotPackets], cmp.Or(v[slotBytes], v[slotFrameBytes]))
	case totalCounters:
		f.setCounts(v[slotTotalPackets], v[slotTotalBytes])
	case postCounters:
		f.setCounts(v[slotPostPackets], v[slotPostBytes])
	case connectionCounters:
		f.setCounts(cmp.Or(v[slotInitiatorPackets], v[slotPackets]), v[slotInitiatorBytes])
		f.Unknown |= missingfields.Length // IANA defines initiatorOctets as the layer 4 payload.
	}
	return false
}

func (f *Flow) setCounts(packets, bytes uint64) {
	f.Packets = packets
	f.Bytes = bytes
}

// fillTransport sets the protocol, ports and TCP flags of f, and marks those that the template
// lacks as unknown.
func (r *record) fillTransport(f *Flow) {
	v := &r.values
	p := r.present
	f.Protocol = uint8(v[slotProtocol])
	f.SourcePort = uint16(v[slotSourcePort])
	f.DestinationPort = uint16(v[slotDestinationPort])
	f.TCPFlags = uint8(v[slotTCPFlags])
	switch {
	case !p.has(slotProtocol):
		f.Unknown = missingfields.Protocol | missingfields.Ports | missingfields.TCPFlags
	case f.Protocol == icmp || f.Protocol == icmpv6:
		separate := v[slotICMPType]<<8 | v[slotICMPCode]&0xff
		f.DestinationPort = uint16(cmp.Or(separate, v[slotICMP], v[slotDestinationPort]))
		typeAlone := p.has(slotICMPType) && !p.has(slotICMPCode)
		noType := !p.has(slotICMPType) && !p.has(slotICMP) && !p.has(slotDestinationPort)
		if typeAlone || noType {
			f.Unknown = missingfields.Ports
		}
	case f.Protocol != tcp && f.Protocol != udp:
	case !p.has(slotSourcePort) || !p.has(slotDestinationPort):
		f.Unknown = missingfields.Ports
	}
	if f.Protocol == tcp && !p.has(slotTCPFlags) {
		f.Unknown |= missingfields.TCPFlags
	}
}

// fillFragment sets the fragment bits of f. If the template has fragment flags but no offset, a TCP
// or UDP record without ports is treated as a non-initial fragment.
func (r *record) fillFragment(f *Flow) {
	const dontFragment, moreFragments = 0x40, 0x20 // RFC 5102 section 5.4.25
	hasFlags := r.present.has(slotFragmentFlags)
	flags := r.values[slotFragmentFlags]
	offset := uint16(r.values[slotFragmentOffset]) & 0x1fff
	if !hasFlags && offset == 0 {
		return
	}
	tcpOrUDP := f.Protocol == tcp || f.Protocol == udp
	portless := tcpOrUDP && f.SourcePort == 0 && f.DestinationPort == 0
	if portless && !r.present.has(slotFragmentOffset) && !f.Unknown.Has(missingfields.Ports) {
		offset = 1
	}
	f.Fragment = flowspec.FragmentBits(flags&dontFragment != 0 && f.Source.Is4(), flags&moreFragments != 0 || !hasFlags, offset)
	f.FragmentKnown = true
}

// fillReverse fills the argument back with the reverse direction of a biflow (RFC 5103) whose
// forward direction is f, and reports whether the reverse direction has traffic. It does not copy
// the TCP flags, ICMP type, fragment bits or forwarding status, which apply only to the forward
// direction.
func (r *record) fillReverse(f, back *Flow) bool {
	v := &r.values
	var packets, bytes uint64
	switch r.counterKind() {
	case connectionCounters:
		packets = v[slotResponderPackets]
		bytes = v[slotResponderBytes]
	case totalCounters:
		packets = v[slotReverseTotalPackets]
		bytes = v[slotReverseTotalBytes]
	default:
		packets = v[slotReversePackets]
		bytes = v[slotReverseBytes]
	}
	if packets == 0 && bytes == 0 {
		return false
	}
	*back = Flow{
		Source: f.Destination, Destination: f.Source, Protocol: f.Protocol, TCPFlags: uint8(v[slotReverseTCPFlags]),
		SourcePort: f.DestinationPort, DestinationPort: f.SourcePort, Input: f.Output, Output: f.Input,
		Packets: packets, Bytes: bytes, Duration: f.Duration, Age: f.Age, Domain: f.Domain, Unknown: f.Unknown &^ missingfields.TCPFlags,
	}
	switch {
	case f.Protocol == tcp && !r.present.has(slotReverseTCPFlags):
		back.Unknown |= missingfields.TCPFlags
	case f.Protocol == icmp || f.Protocol == icmpv6:
		back.SourcePort = 0
		back.DestinationPort = uint16(v[slotReverseICMP])
		if !r.present.has(slotReverseICMP) {
			back.Unknown |= missingfields.Ports
		}
	}
	return true
}
