package capture

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"time"
)

const (
	udpHeader = 8 // bytes, RFC 768
	// reassemblyTimeout is how long to wait for the fragments of a datagram. It is short because a
	// router sends them back to back.
	fragmentWait = time.Second
	// maxPendingDatagrams limits the number of incomplete datagrams, and maxFragments the fragments
	// of one datagram (64 KiB at an MTU of 576). Together they bound the memory.
	maxWaiting, maxFragments = 128, 128
)

// Datagram is a UDP datagram.
type Datagram struct {
	Time    time.Time
	From    netip.AddrPort
	Port    uint16 // destination port
	Payload []byte
	// LacksFragments is true if IP fragments are missing, and Snapped is true if the capture
	// truncated a packet. In both cases Payload holds only the start of the datagram.
	LacksFragments, Snapped bool
}

// datagramID holds the header fields that identify the fragments of one datagram (RFC 791 section
// 3.2, RFC 8200 section 4.5).
type datagramID struct {
	source, destination netip.Addr
	number              uint32
}

// ipFragment is the IP payload of one packet that carries a UDP datagram or a fragment of it.
type piece struct {
	id      datagramID
	offset  int
	more    bool
	snapped bool
	data    []byte
}

// partialDatagram holds the fragments of a datagram that is not complete yet.
type partial struct {
	began  time.Time
	pieces []piece // sorted by offset
}

// Reassembler extracts UDP datagrams from captured packets, and reassembles those that are
// fragmented.
type Reassembler struct {
	// Each is called for every datagram. It must not retain the payload.
	Each func(Datagram)

	waiting []*partial // oldest first
}

// Add processes a captured packet, and reports whether it carries UDP.
func (r *Reassembler) Add(record *Record) bool {
	for len(r.waiting) >= maxWaiting || (len(r.waiting) > 0 && record.Time.Sub(r.waiting[0].began).Abs() > fragmentWait) {
		r.release(0)
	}
	p, isUDP := record.piece()
	switch {
	case !isUDP:
	case p.offset == 0 && !p.more:
		r.emit(record.Time, p)
	default:
		r.addFragment(record.Time, p)
	}
	return isUDP
}

// Flush passes the available start of each incomplete datagram to Each.
func (r *Reassembler) Flush() {
	for len(r.waiting) > 0 {
		r.release(0)
	}
}

func (r *Reassembler) addFragment(at time.Time, p piece) {
	i := slices.IndexFunc(r.waiting, func(w *partial) bool { return w.pieces[0].id == p.id })
	if i < 0 {
		i = len(r.waiting)
		r.waiting = append(r.waiting, &partial{began: at})
	}
	w := r.waiting[i]
	overlaps := func(other piece) bool {
		return p.offset < other.offset+len(other.data) && other.offset < p.offset+len(p.data)
	}
	if slices.ContainsFunc(w.pieces, overlaps) { // The fragment was captured twice.
		return
	}
	p.data = slices.Clone(p.data)
	w.pieces = append(w.pieces, p)
	slices.SortFunc(w.pieces, func(a, b piece) int { return a.offset - b.offset })
	if !w.join().more || len(w.pieces) == maxFragments {
		r.release(i)
	}
}

// joinContiguous concatenates the fragments from offset 0 up to the first gap.
func (w *partial) join() piece {
	whole := piece{id: w.pieces[0].id, more: true}
	for _, p := range w.pieces {
		if p.offset != len(whole.data) {
			break
		}
		whole.data = append(whole.data, p.data...)
		whole.more = p.more
		whole.snapped = p.snapped
	}
	return whole
}

func (r *Reassembler) release(i int) {
	r.emit(r.waiting[i].began, r.waiting[i].join())
	r.waiting = slices.Delete(r.waiting, i, i+1)
}

func (r *Reassembler) emit(at time.Time, p piece) {
	b := p.data
	if len(b) < udpHeader {
		return
	}
	length := max(int(binary.BigEndian.Uint16(b[4:])), udpHeader)
	r.Each(Datagram{
		Time: at, From: netip.AddrPortFrom(p.id.source, binary.BigEndian.Uint16(b)), Port: binary.BigEndian.Uint16(b[2:]),
		Payload: b[udpHeader:min(length, len(b))], LacksFragments: p.more && !p.snapped, Snapped: p.snapped,
	})
}

// udpFragment returns the packet's IP payload with its fragmentation fields. It returns false if
// the packet does not carry UDP.
func (r *Record) piece() (p piece, isUDP bool) {
	const udp, ipv4Header, ipv6Header = 17, 20, 40
	packet, seen := r.Packet()
	if seen == NotIP || packet.Protocol != udp {
		return p, false
	}
	b := r.Network()
	p = piece{id: datagramID{source: packet.Src, destination: packet.Dst}, snapped: uint64(packet.Length) > uint64(len(b))}
	header := ipv6Header
	if packet.Src.Is4() {
		header = max(int(b[0]&15)*4, ipv4Header)
		field := binary.BigEndian.Uint16(b[6:])
		p.id.number = uint32(binary.BigEndian.Uint16(b[4:]))
		p.offset = 8 * int(field&0x1fff)
		p.more = field&0x2000 != 0
	}
	for next := b[6]; packet.Src.Is6() && next != udp; {
		length, _ := extension(next, b[header:])
		if length == 0 || header+length > len(b) {
			return p, false
		}
		if next == fragment {
			field := binary.BigEndian.Uint16(b[header+2:])
			p.id.number = binary.BigEndian.Uint32(b[header+4:])
			p.offset = int(field &^ 7)
			p.more = field&1 != 0
		}
		next = b[header]
		header += length
	}
	if !p.snapped {
		b = b[:packet.Length] // Remove the Ethernet padding.
	}
	p.data = b[min(header, len(b)):]
	return p, true
}
