package capture

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"time"
)

const (
	udpHeaderSize = 8 // bytes, RFC 768
	// reassemblyTimeout is how long to wait for the fragments of a datagram. It is short because a
	// router sends them back to back.
	reassemblyTimeout = time.Second
	// maxPendingDatagrams limits the number of incomplete datagrams, and maxFragments the fragments
	// of one datagram (64 KiB at an MTU of 576). Together they bound the memory.
	maxPendingDatagrams, maxFragments = 128, 128
)

// Datagram is a UDP datagram.
type Datagram struct {
	Time    time.Time
	From    netip.AddrPort
	Port    uint16 // destination port
	Payload []byte
	// LacksFragments is true if IP fragments are missing. Snapped is true if a packet was cut off
	// at the capture's snapshot length. In both cases Payload holds only the start of the datagram.
	LacksFragments, Snapped bool
}

// datagramID holds the header fields that identify the fragments of one datagram (RFC 791 section
// 3.2, RFC 8200 section 4.5).
type datagramID struct {
	source, destination netip.Addr
	identification      uint32
}

// ipFragment is the IP payload of one packet that carries a UDP datagram or a fragment of it.
type ipFragment struct {
	id            datagramID
	offset        int
	moreFragments bool
	truncated     bool
	data          []byte
}

// partialDatagram holds the fragments of a datagram that is not complete yet.
type partialDatagram struct {
	firstSeen time.Time
	fragments []ipFragment // sorted by offset
}

// Reassembler extracts UDP datagrams from captured packets, and reassembles those that are
// fragmented.
type Reassembler struct {
	// Each is the callback that receives every datagram. It must not retain the payload.
	Each func(Datagram)

	pending []*partialDatagram // oldest first
}

// Add processes a captured packet, and reports whether it carries UDP.
func (r *Reassembler) Add(record *Record) bool {
	for len(r.pending) >= maxPendingDatagrams || (len(r.pending) > 0 && record.Time.Sub(r.pending[0].firstSeen).Abs() > reassemblyTimeout) {
		r.emitPending(0)
	}
	p, isUDP := record.udpFragment()
	switch {
	case !isUDP:
	case p.offset == 0 && !p.moreFragments:
		r.emit(record.Time, p)
	default:
		r.addFragment(record.Time, p)
	}
	return isUDP
}

// Flush stops waiting for missing fragments. It calls the callback Each with the part of every
// incomplete datagram that precedes the first gap.
func (r *Reassembler) Flush() {
	for len(r.pending) > 0 {
		r.emitPending(0)
	}
}

func (r *Reassembler) addFragment(at time.Time, p ipFragment) {
	i := slices.IndexFunc(r.pending, func(w *partialDatagram) bool { return w.fragments[0].id == p.id })
	if i < 0 {
		i = len(r.pending)
		r.pending = append(r.pending, &partialDatagram{firstSeen: at})
	}
	w := r.pending[i]
	overlaps := func(other ipFragment) bool {
		return p.offset < other.offset+len(other.data) && other.offset < p.offset+len(p.data)
	}
	if slices.ContainsFunc(w.fragments, overlaps) { // The fragment was captured twice.
		return
	}
	p.data = slices.Clone(p.data)
	w.fragments = append(w.fragments, p)
	slices.SortFunc(w.fragments, func(a, b ipFragment) int { return a.offset - b.offset })
	if !w.joinContiguous().moreFragments || len(w.fragments) == maxFragments {
		r.emitPending(i)
	}
}

// joinContiguous concatenates the fragments from offset 0 up to the first gap.
func (w *partialDatagram) joinContiguous() ipFragment {
	whole := ipFragment{id: w.fragments[0].id, moreFragments: true}
	for _, p := range w.fragments {
		if p.offset != len(whole.data) {
			break
		}
		whole.data = append(whole.data, p.data...)
		whole.moreFragments = p.moreFragments
		whole.truncated = p.truncated
	}
	return whole
}

func (r *Reassembler) emitPending(i int) {
	r.emit(r.pending[i].firstSeen, r.pending[i].joinContiguous())
	r.pending = slices.Delete(r.pending, i, i+1)
}

func (r *Reassembler) emit(at time.Time, p ipFragment) {
	b := p.data
	if len(b) < udpHeaderSize {
		return
	}
	length := max(int(binary.BigEndian.Uint16(b[4:])), udpHeaderSize)
	r.Each(Datagram{
		Time: at, From: netip.AddrPortFrom(p.id.source, binary.BigEndian.Uint16(b)), Port: binary.BigEndian.Uint16(b[2:]),
		Payload: b[udpHeaderSize:min(length, len(b))], LacksFragments: p.moreFragments && !p.truncated, Snapped: p.truncated,
	})
}

// udpFragment returns the packet's IP payload with its fragmentation fields. It returns false if
// the packet does not carry UDP.
func (r *Record) udpFragment() (p ipFragment, isUDP bool) {
	const udp, ipv4Header, ipv6Header = 17, 20, 40
	packet, seen := r.Packet()
	if seen == NotIP || packet.Protocol != udp {
		return p, false
	}
	b := r.NetworkLayer()
	p = ipFragment{id: datagramID{source: packet.Src, destination: packet.Dst}, truncated: uint64(packet.Length) > uint64(len(b))}
	header := ipv6Header
	if packet.Src.Is4() {
		header = max(int(b[0]&15)*4, ipv4Header)
		field := binary.BigEndian.Uint16(b[6:])
		p.id.identification = uint32(binary.BigEndian.Uint16(b[4:]))
		p.offset = 8 * int(field&0x1fff)
		p.moreFragments = field&0x2000 != 0
	}
	for next := b[6]; packet.Src.Is6() && next != udp; {
		length, _ := extensionHeaderLength(next, b[header:])
		if length == 0 || header+length > len(b) {
			return p, false
		}
		if next == ipv6FragmentHeader {
			field := binary.BigEndian.Uint16(b[header+2:])
			p.id.identification = binary.BigEndian.Uint32(b[header+4:])
			p.offset = int(field &^ 7)
			p.moreFragments = field&1 != 0
		}
		next = b[header]
		header += length
	}
	if !p.truncated {
		b = b[:packet.Length] // Remove the Ethernet padding.
	}
	p.data = b[min(header, len(b)):]
	return p, true
}
