package missingfields

import (
	"encoding/binary"
	"math/bits"
	"net/netip"
	"slices"
)

// MaxOverhead is the largest number of octets that an exporter is expected to count in addition to
// the IP packet: an Ethernet header with its checksum, and three VLAN tags or MPLS labels. Captures
// from IOS XR 7.10 (pmacct's test 501) show 14 octets, and those from a Nokia 7250 IXR (akvorado's
// issue 1621) show 22.
const MaxOverhead = 30

const (
	// IP protocol numbers.
	icmp   = 1
	tcp    = 6
	udp    = 17
	icmpv6 = 58

	// TCP flags.
	syn = 0x02
	ack = 0x10

	// ethernetHeader is the smallest overhead of an exporter that counts whole frames.
	ethernetHeader = 14
	// paddedLength is the payload length to which Ethernet pads shorter packets.
	paddedLength = 46
	// fullLength is the length of the largest IP packet that crosses the Internet.
	fullLength = 1500
	// jumboLength is the length of the largest packet on any link.
	jumboLength = 9216
	// These are the IP lengths of TCP segments without payload over IPv4.
	bareLength = 40 // no options
	ackLength  = 52 // an ACK with timestamps
	synLength  = 60 // Linux's SYN
	// ipv6Extra is the number of octets by which the IPv6 header is longer than the IPv4 header.
	ipv6Extra = 20
	// ipv6Header is the length of the shortest IPv6 packet.
	ipv6Header = 40
)

// Record is a flow record or a sampled packet, as an exporter reported it.
type Record struct {
	Source             netip.Addr
	Protocol, TCPFlags uint8
	// SourcePort and DestinationPort are the transport ports. For ICMP, DestinationPort is
	// 256*type + code.
	SourcePort, DestinationPort uint16
	Packets, Bytes              uint64
	// Unknown holds the fields that the record's format lacks. Mark adds the fields that the
	// exporter does not fill in.
	Unknown     Fields
	LengthSlack uint8 // set by MarkUnknownFields
}

// MeanLength returns bytes / packets. It skips the division for records of at most one packet,
// because most records have one packet and a 64-bit division takes up to 90 cycles.
func MeanLength(bytes, packets uint64) uint64 {
	if packets <= 1 {
		return bytes
	}
	return bytes / packets
}

// flowSet approximates a set of flows by hashing each to one of 16 bits. It saturates, so a flood
// counts for no more than a few ordinary flows.
type flowSet uint16

// isConfirmed reports whether the set holds at least three distinct flows. One or two could be
// malformed packets.
func (w flowSet) isConfirmed() bool { return bits.OnesCount16(uint16(w)) >= 3 }

// flowBit returns the flowSet that contains only r's flow, identified by its source address and
// ports.
func (r *Record) flowBit() flowSet {
	a := r.Source.As16()
	ports := uint64(r.SourcePort)<<48 | uint64(r.DestinationPort)<<32
	h := (binary.BigEndian.Uint64(a[:]) ^ binary.BigEndian.Uint64(a[8:]) ^ ports) * 0x9e3779b97f4a7c15
	return 1 << ((h ^ h>>32) * 0x9e3779b97f4a7c15 >> 60)
}

// flowsByOverhead collects evidence for an exporter's overhead from TCP packets that probably have
// a well-known IP length, such as 40 or 1,500 octets. Element i holds the flows whose reported
// length exceeds that length by i octets.
type flowsByOverhead [MaxOverhead + 1]flowSet

// add records r as evidence for the given overhead. It reports whether this record is the one that
// confirms the overhead.
func (b *flowsByOverhead) add(overhead int, r *Record) bool {
	if overhead < 0 || overhead > MaxOverhead || b[overhead].isConfirmed() {
		return false
	}
	b[overhead] |= r.flowBit()
	return b[overhead].isConfirmed()
}

// lengthEvidence holds the packet lengths that a Learner has observed in one period.
type lengthEvidence struct {
	bare, acks, syns, full flowsByOverhead
	jumbo                  flowSet
	// payloadOnly holds the IPv6 flows whose reported packet length is shorter than the IPv6
	// header.
	payloadOnly flowSet
}

// Learner infers from the records of an exporter, or of one of its interfaces, which fields the
// exporter fills in, and its overhead: the octets that it counts in addition to the IP packet. The
// zero value is ready to use.
//
// The overhead is derived from the extreme lengths: no TCP packet is shorter than its headers, and
// none from the Internet is longer than 1,500 octets. A flood can add packets between these
// extremes, but cannot hide those of ordinary traffic. Contradictory evidence makes the overhead
// unknown, which costs precision but never yields a length that no packet has.
type Learner struct {
	current, previous lengthEvidence
	overhead          uint8
	known             bool

	// The following arrays are indexed by address family, because an exporter has separate
	// templates for IPv4 and IPv6.
	flags            [2]flowSet // flows with non-zero TCP flags
	ports, icmpTypes [2]bool    // true once a non-zero value was seen
}

func (r *Record) familyIndex() int {
	if r.Source.Is6() {
		return 1
	}
	return 0
}

// learnFields records whether r has non-zero ports, ICMP type or TCP flags, which shows that the
// exporter fills in those fields.
func (l *Learner) learnFields(r *Record) {
	family := r.familyIndex()
	switch r.Protocol {
	case icmp, icmpv6:
		l.icmpTypes[family] = l.icmpTypes[family] || r.DestinationPort>>8 != 0
	case tcp, udp:
		l.ports[family] = l.ports[family] || r.SourcePort != 0 || r.DestinationPort != 0
	}
	if flags := &l.flags[family]; r.Protocol == tcp && r.TCPFlags != 0 && !flags.isConfirmed() {
		*flags |= r.flowBit()
	}
}

// Learn updates the evidence about the exporter's fields and overhead with record r.
func (l *Learner) Learn(r *Record) {
	l.learnFields(r)
	laterFragment := r.SourcePort == 0 && r.DestinationPort == 0
	noLength := r.Packets == 0 || r.Unknown.Has(Length)
	if r.Protocol != tcp || laterFragment || noLength {
		return
	}
	mean := int(min(MeanLength(r.Bytes, r.Packets), jumboLength))
	short := mean - ipv6Extra*r.familyIndex()
	if short > synLength+MaxOverhead && mean < fullLength {
		return
	}
	e := &l.current
	if r.Source.Is6() && mean < ipv6Header {
		e.payloadOnly |= r.flowBit()
	}
	if mean > fullLength+MaxOverhead {
		e.jumbo |= r.flowBit()
		l.inferOverhead()
		return
	}
	// The shortest packet of a record is no longer than the mean, so the mean gives an upper bound
	// of the overhead.
	changed := e.bare.add(short-bareLength, r)
	if r.Bytes == uint64(mean)*r.Packets {
		changed = e.full.add(mean-fullLength, r) || changed
		if r.TCPFlags == ack || r.TCPFlags == 0 {
			changed = e.acks.add(short-ackLength, r) || changed
		}
		if r.TCPFlags&syn != 0 {
			changed = e.syns.add(short-synLength, r) || changed
		}
	}
	if changed {
		l.inferOverhead()
	}
}

// StartNewPeriod starts a new observation period, and discards the packet lengths seen before the period that
// has just ended. This lets the Learner notice if the exporter's behaviour changes.
func (l *Learner) StartNewPeriod() {
	l.previous = l.current
	l.current = lengthEvidence{}
	l.inferOverhead()
}

// inferOverhead derives the overhead from the evidence of the current and the previous period, or
// marks it as unknown if the evidence contradicts it.
func (l *Learner) inferOverhead() {
	e := l.current
	for i := range e.bare {
		e.bare[i] |= l.previous.bare[i]
		e.acks[i] |= l.previous.acks[i]
		e.syns[i] |= l.previous.syns[i]
		e.full[i] |= l.previous.full[i]
	}
	// The variables least and most are the lower and upper bound of the overhead. If there are
	// jumbo frames, long packets give no lower bound.
	least := -1
	if jumbo := e.jumbo | l.previous.jumbo; !jumbo.isConfirmed() {
		for overhead, w := range e.full {
			if w.isConfirmed() {
				least = overhead
			}
		}
	}
	most := slices.IndexFunc(e.bare[:], flowSet.isConfirmed)
	bounded := most >= 0
	if !bounded {
		most = MaxOverhead
	}
	hasBothBounds := least >= 0 && bounded
	hasUpperBoundOnly := least < 0 && bounded
	switch {
	case least > most:
		l.known = false
	case least <= 0 && most < ethernetHeader:
		l.setOverhead(0)
	case hasBothBounds && (least == most || e.acks[least].isConfirmed()):
		l.setOverhead(least)
	case least == 0 && e.syns[0].isConfirmed():
		l.setOverhead(0)
	case hasUpperBoundOnly && e.acks[most].isConfirmed() && e.syns[most].isConfirmed():
		l.setOverhead(most)
	case int(l.overhead) < least || int(l.overhead) > most:
		l.known = false
	}
}

func (l *Learner) setOverhead(overhead int) {
	l.overhead = uint8(overhead)
	l.known = true
}

// Overhead returns the number of octets that the exporter counts for each packet in addition to the
// IP packet, and whether that number is known.
func (l *Learner) Overhead() (octets uint8, known bool) {
	if !l.known {
		return 0, false
	}
	return l.overhead, true
}

// MarkUnknownFields sets the fields Unknown and LengthSlack of r, and subtracts the overhead from r.Bytes. It
// returns the overhead for each packet, and whether it is known. The receiver must be the learner
// of the record's input interface. The argument exporter is the learner for all the exporter's
// interfaces.
func (l *Learner) MarkUnknownFields(r *Record, exporter *Learner) (overhead uint8, known bool) {
	r.Unknown |= OfProtocol(r.Protocol, r.Source.Is6())
	noPorts := r.SourcePort == 0 && r.DestinationPort == 0
	switch r.Protocol {
	case icmp, icmpv6:
		// Type 0 is valid only for an IPv4 echo reply, whose code is 0. Any other record with type
		// 0 comes from an exporter that encodes type and code differently.
		echoReply := r.Protocol == icmp && noPorts && exporter.icmpTypes[r.familyIndex()]
		if r.DestinationPort>>8 == 0 && !echoReply {
			r.Unknown |= Ports
		}
	case tcp, udp:
		if noPorts && !exporter.ports[r.familyIndex()] {
			r.Unknown |= Ports
		}
	}
	if r.Protocol == tcp && r.TCPFlags == 0 && !l.flags[r.familyIndex()].isConfirmed() {
		r.Unknown |= TCPFlags
	}

	if r.Source.Is6() && (exporter.current.payloadOnly | exporter.previous.payloadOnly).isConfirmed() {
		r.Unknown |= Length
	}

	overhead, known = l.Overhead()
	if !known {
		// Interfaces differ in their VLAN tags, so the exporter's overhead applies to this
		// interface only if it is zero.
		known = exporter.known && exporter.overhead == 0
	}
	if r.Packets == 0 || r.Unknown.Has(Length) {
		return overhead, known
	}
	mean := MeanLength(r.Bytes, r.Packets)
	least := uint64(20 + ipv6Extra*r.familyIndex())
	switch {
	case !known:
		r.LengthSlack = uint8(min(MaxOverhead, mean-min(mean, least)))
	case mean < least+uint64(overhead):
		r.Unknown |= Length
	default:
		r.Bytes -= r.Packets * uint64(overhead)
		mean -= uint64(overhead)
		if overhead > 0 && mean <= paddedLength {
			r.LengthSlack = uint8(mean - least)
		}
	}
	// Firewalls and hosts count packets after reassembly, and a record does not distinguish those
	// from jumbo frames.
	if mean > fullLength+uint64(r.LengthSlack) {
		r.Unknown |= Length
		r.LengthSlack = 0
	}
	return overhead, known
}

// OfProtocol returns the fields that are unknown if a record's protocol is an IPv6 extension
// header, and otherwise 0. Such a record does not show the upper-layer protocol, on which routers
// match (RFC 8956 section 3.3).
func OfProtocol(protocol uint8, ipv6 bool) Fields {
	switch protocol {
	// These are the headers in RFC 7045 section 4, except for ESP, which no router looks behind.
	case 0, 43, 44, 51, 60, 135, 139, 140:
		if ipv6 {
			return Protocol | Ports | TCPFlags
		}
	}
	return 0
}

// OfLength returns the set with the field Length if the length in a captured IP header may differ
// from the packet length on the wire, and otherwise the empty set. The lengths differ on hosts
// whose network cards merge or split TCP segments.
func OfLength(protocol uint8, length uint32) Fields {
	if length > jumboLength || (protocol == tcp && length > fullLength) {
		return Length
	}
	return 0
}
