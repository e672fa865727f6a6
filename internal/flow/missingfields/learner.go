package missingfields

import (
	"encoding/binary"
	"math/bits"
	"net/netip"
	"slices"
)

// MaxOverhead is the most that an exporter is expected to count beside the IP packet: an Ethernet header with its checksum, and
// three VLAN tags or MPLS labels. Captures of IOS XR 7.10 (pmacct's test 501) show 14, those of a Nokia 7250 IXR (akvorado's
// issue 1621) 22.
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

	ethernetHeader = 14 // the least overhead of an exporter that counts frames
	// paddedLength is the payload to which Ethernet pads a shorter packet.
	paddedLength = 46
	// fullLength is the largest packet that crosses the Internet.
	fullLength = 1500
	// jumboLength is the largest packet of any link.
	jumboLength = 9216
	// The IP lengths of TCP over IPv4 without data.
	bareLength = 40 // no options
	ackLength  = 52 // an ACK with timestamps
	synLength  = 60 // Linux's SYN
	// ipv6Extra is by how much the IPv6 header is longer.
	ipv6Extra = 20
	// ipv6Header is the length of the shortest IPv6 packet.
	ipv6Header = 40
)

// Record is a flow record or a sampled packet, as an exporter reported it.
type Record struct {
	Source                      netip.Addr
	Protocol, TCPFlags          uint8
	SourcePort, DestinationPort uint16 // for ICMP, the destination port is 256*type + code
	Packets, Bytes              uint64
	// Unknown has the fields that the record's format lacks. Mark adds those that its exporter does not fill in.
	Unknown     Fields
	LengthSlack uint8 // set by Mark
}

// MeanLength is bytes / packets. Most records are of one packet, and a division of 64 bits takes up to 90 cycles.
func MeanLength(bytes, packets uint64) uint64 {
	if packets <= 1 {
		return bytes
	}
	return bytes / packets
}

// witnesses is a set of flows, each hashed to one bit. It saturates, so a flood weighs no more than a few ordinary flows.
type witnesses uint16

// confirmed reports whether there are three or more: one or two may be malformed packets.
func (w witnesses) confirmed() bool { return bits.OnesCount16(uint16(w)) >= 3 }

func (r *Record) witness() witnesses {
	a := r.Source.As16()
	ports := uint64(r.SourcePort)<<48 | uint64(r.DestinationPort)<<32
	h := (binary.BigEndian.Uint64(a[:]) ^ binary.BigEndian.Uint64(a[8:]) ^ ports) * 0x9e3779b97f4a7c15
	return 1 << ((h ^ h>>32) * 0x9e3779b97f4a7c15 >> 60)
}

// byOverhead has the TCP packets of some well-known IP length, by how much longer they were reported.
type byOverhead [MaxOverhead + 1]witnesses

// add reports whether that made an overhead confirmed.
func (b *byOverhead) add(overhead int, r *Record) bool {
	if overhead < 0 || overhead > MaxOverhead || b[overhead].confirmed() {
		return false
	}
	b[overhead] |= r.witness()
	return b[overhead].confirmed()
}

// lengths is the evidence of one period.
type lengths struct {
	bare, acks, syns, full byOverhead
	jumbo                  witnesses
	payloadOnly            witnesses // IPv6 packets that are shorter than their header
}

// Learner finds out from the records of an exporter, or of one of its interfaces, which fields it fills in, and how many octets it
// counts beside the IP packet. The zero value knows nothing.
//
// The overhead is read from the extremes: no TCP packet is shorter than its headers, and none from the Internet is longer than
// 1,500 octets. A flood can add packets between them, but cannot hide those of ordinary traffic. Evidence that contradicts itself
// makes the overhead unknown, which costs precision but never gives a length that no packet has.
type Learner struct {
	current, previous lengths
	overhead          uint8
	known             bool

	// For IPv4 and IPv6, since an exporter has a template for each:
	flags        [2]witnesses // TCP flags other than 0
	ports, types [2]bool      // a port, or an ICMP type, other than 0
}

func (r *Record) family() int {
	if r.Source.Is6() {
		return 1
	}
	return 0
}

// learnFields takes note of the fields that a record fills in.
func (l *Learner) learnFields(r *Record) {
	family := r.family()
	switch r.Protocol {
	case icmp, icmpv6:
		l.types[family] = l.types[family] || r.DestinationPort>>8 != 0
	case tcp, udp:
		l.ports[family] = l.ports[family] || r.SourcePort != 0 || r.DestinationPort != 0
	}
	if flags := &l.flags[family]; r.Protocol == tcp && r.TCPFlags != 0 && !flags.confirmed() {
		*flags |= r.witness()
	}
}

// Learn takes note of a record's fields and length.
func (l *Learner) Learn(r *Record) {
	l.learnFields(r)
	laterFragment := r.SourcePort == 0 && r.DestinationPort == 0
	noLength := r.Packets == 0 || r.Unknown.Has(Length)
	if r.Protocol != tcp || laterFragment || noLength {
		return
	}
	mean := int(min(MeanLength(r.Bytes, r.Packets), jumboLength))
	short := mean - ipv6Extra*r.family()
	if short > synLength+MaxOverhead && mean < fullLength {
		return
	}
	e := &l.current
	if r.Source.Is6() && mean < ipv6Header {
		e.payloadOnly |= r.witness()
	}
	if mean > fullLength+MaxOverhead {
		e.jumbo |= r.witness()
		l.decide()
		return
	}
	// The shortest packet of a record is at most its mean.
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
		l.decide()
	}
}

// Age forgets the lengths from before its last call, so that a change of the exporter is noticed.
func (l *Learner) Age() {
	l.previous = l.current
	l.current = lengths{}
	l.decide()
}

func (l *Learner) decide() {
	e := l.current
	for i := range e.bare {
		e.bare[i] |= l.previous.bare[i]
		e.acks[i] |= l.previous.acks[i]
		e.syns[i] |= l.previous.syns[i]
		e.full[i] |= l.previous.full[i]
	}
	// The overhead is between least and most. With jumbo frames, a long packet proves nothing.
	least := -1
	if jumbo := e.jumbo | l.previous.jumbo; !jumbo.confirmed() {
		for overhead, w := range e.full {
			if w.confirmed() {
				least = overhead
			}
		}
	}
	most := slices.IndexFunc(e.bare[:], witnesses.confirmed)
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
		l.settle(0)
	case hasBothBounds && (least == most || e.acks[least].confirmed()):
		l.settle(least)
	case least == 0 && e.syns[0].confirmed():
		l.settle(0)
	case hasUpperBoundOnly && e.acks[most].confirmed() && e.syns[most].confirmed():
		l.settle(most)
	case int(l.overhead) < least || int(l.overhead) > most:
		l.known = false
	}
}

func (l *Learner) settle(overhead int) {
	l.overhead = uint8(overhead)
	l.known = true
}

// Overhead returns how many octets are counted for each packet beside the IP packet, if that is known.
func (l *Learner) Overhead() (octets uint8, known bool) {
	if !l.known {
		return 0, false
	}
	return l.overhead, true
}

// Mark sets a record's Unknown and LengthSlack, and takes the overhead off its Bytes. The receiver has learned from the record's
// input interface, and exporter from all of them. It returns the overhead that it applied.
func (l *Learner) Mark(r *Record, exporter *Learner) (overhead uint8, known bool) {
	r.Unknown |= OfProtocol(r.Protocol, r.Source.Is6())
	noPorts := r.SourcePort == 0 && r.DestinationPort == 0
	switch r.Protocol {
	case icmp, icmpv6:
		// Type 0 is an echo reply of IPv4, whose code is 0. Anything else is of an exporter that writes type and code in another way.
		echoReply := r.Protocol == icmp && noPorts && exporter.types[r.family()]
		if r.DestinationPort>>8 == 0 && !echoReply {
			r.Unknown |= Ports
		}
	case tcp, udp:
		if noPorts && !exporter.ports[r.family()] {
			r.Unknown |= Ports
		}
	}
	if r.Protocol == tcp && r.TCPFlags == 0 && !l.flags[r.family()].confirmed() {
		r.Unknown |= TCPFlags
	}

	if r.Source.Is6() && (exporter.current.payloadOnly | exporter.previous.payloadOnly).confirmed() {
		r.Unknown |= Length
	}

	overhead, known = l.Overhead()
	if !known {
		// Interfaces differ in their tags, so only an overhead of zero carries over.
		known = exporter.known && exporter.overhead == 0
	}
	if r.Packets == 0 || r.Unknown.Has(Length) {
		return overhead, known
	}
	mean := MeanLength(r.Bytes, r.Packets)
	least := uint64(20 + ipv6Extra*r.family())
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
	// Firewalls and hosts count after reassembly, and a record does not tell that from jumbo frames.
	if mean > fullLength+uint64(r.LengthSlack) {
		r.Unknown |= Length
		r.LengthSlack = 0
	}
	return overhead, known
}

// OfProtocol returns what is unknown if a record names an IPv6 extension header as its protocol. Routers match the upper-layer
// protocol (RFC 8956 section 3.3).
func OfProtocol(protocol uint8, ipv6 bool) Fields {
	switch protocol {
	case 0, 43, 44, 51, 60, 135, 139, 140: // RFC 7045 section 4, without ESP, behind which no router looks
		if ipv6 {
			return Protocol | Ports | TCPFlags
		}
	}
	return 0
}

// OfLength returns Length if the length in a captured IP header may not be that of a packet on the wire: hosts see TCP segments
// that their network cards join or cut up.
func OfLength(protocol uint8, length uint32) Fields {
	if length > jumboLength || (protocol == tcp && length > fullLength) {
		return Length
	}
	return 0
}
