package decode

import (
	"encoding/binary"
	"time"
)

// Sequence returns the sequence number of a datagram, or 0 if it has none.
func Sequence(b []byte) uint32 {
	if len(b) < 16 {
		return 0
	}
	at := 16 // NetFlow v5, and sFlow with an IPv4 agent
	switch version := binary.BigEndian.Uint16(b); {
	case version == 9:
		at = 12
	case version == 10:
		at = 8
	case version == 0 && b[7] == 2:
		at = 28
	}
	if len(b) < at+4 {
		return 0
	}
	return binary.BigEndian.Uint32(b[at:])
}

// Delivery is how much an exporter sent, by its sequence numbers, and how much of that was received. NetFlow v5 and IPFIX
// (RFC 7011 section 3.1) count records; NetFlow v9 (RFC 3954 section 5.1) and sFlow count datagrams.
type Delivery struct{ Sent, Received uint32 }

// streamKey names a series of sequence numbers: that of an engine, observation domain or sub-agent.
type streamKey struct {
	version uint16
	id      uint32
}

type stream struct {
	next     uint32
	known    bool // next is
	inOrder  int  // datagrams that came exactly as expected, up to minInOrder
	records  int  // of the last datagram
	jumped   time.Time
	advanced time.Time // when next last changed
	balanced time.Time // when as many unordered datagrams had last arrived as were sent
	loss     Corrector
	arrivals arrivals
}

const (
	maxStreams = 1024 // of an exporter
	streamSize = 768  // about its memory in octets
	// maxReordered is how far a sequence number may lag in a late datagram.
	maxReordered = 1000
	// maxGap is the longest gap that is taken for loss. A restart from a high number looks like a longer one.
	maxGap = 1 << 20
	// distrust is how long gaps are ignored after the numbers jumped further: several processes may share the stream.
	distrust = time.Minute
	// minInOrder is how many datagrams must have followed each other before a gap raises a weight. Until then the exporter may count
	// something else, such as what it sends to all of its collectors.
	minInOrder = 3
	// reorderGrace is how long a gap between unordered datagrams may stay open. Each Kafka broker answers within 100 ms.
	reorderGrace = 250 * time.Millisecond
	// longestDelay exceeds the age at which messages from Kafka are stale. Numbers that lag for longer show a restart of the exporter.
	longestDelay = 15 * time.Second
)

// follow sets d.delivery and d.weight for a datagram that has n of what its sequence number counts, and so many records.
func (d *Decoder) follow(e *exporter, key streamKey, n, records int) {
	if d.in.Repeated {
		return
	}
	d.delivery = Delivery{uint32(n), uint32(n)}
	s := e.streams[key]
	if s == nil {
		if len(e.streams) >= maxStreams || !d.memory.takeSpare(streamSize) {
			return
		}
		s = &stream{}
		e.streams[key] = s
	}
	sequence := Sequence(d.in.Data)
	next := sequence + uint32(n)
	step := int(int32(next - s.next))
	// Against the RFCs, some exporters number all of their domains in one series, or count records in NetFlow v9.
	oneSeries := step > n && e.lastStream != s && sequence == e.nextSequence
	matchesRecordCount := step == records || step == s.records
	countsRecords := key.version == 9 && step > n && matchesRecordCount
	switch {
	case d.in.Unordered && len(e.waiting) > 0: // the records that overtook their template were not counted
		s.jumped = d.now
	case !s.known:
	case step < -d.mostReordered(s) || step > maxGap || oneSeries:
		s.jumped = d.now
	case d.now.Sub(s.jumped) < distrust:
	case step <= 0: // it was counted as sent with the gap that it left
		d.delivery.Sent = 0
		next = s.next
	default:
		d.delivery.Sent = uint32(step)
		if step == n {
			s.inOrder = min(s.inOrder+1, minInOrder)
		}
	}
	if next != s.next {
		s.advanced = d.now
	}
	s.next = next
	s.known = true
	s.records = records
	e.lastStream = s
	e.nextSequence = sequence + uint32(n)
	if d.in.Unordered {
		d.lossy = !d.arrivesInFull(e, s)
		return
	}
	// Usable numbers show whose datagrams the socket dropped. Without them, all exporters are taken to lose the same share.
	if s.inOrder < minInOrder || d.now.Sub(s.jumped) < distrust {
		return
	}
	sent := float64(d.delivery.Sent)
	if countsRecords {
		sent = 1
	}
	d.correctLoss(s, sent, float64(n))
}

// mostReordered returns by how much a sequence number may lag without showing a restart of the exporter.
func (d *Decoder) mostReordered(s *stream) int {
	if d.in.Unordered && d.now.Sub(s.advanced) < longestDelay {
		return maxGap
	}
	return maxReordered
}

// arrivesInFull reports whether a stream's unordered datagrams arrive in full and in time. akvorado's messages do not say what its inlet
// has dropped, so only usable sequence numbers can show that.
func (d *Decoder) arrivesInFull(e *exporter, s *stream) bool {
	s.arrivals.add(d.now, float64(d.delivery.Sent), float64(d.delivery.Received), false)
	if s.arrivals.balanced() {
		s.balanced = d.now
	}
	usable := d.now.Sub(s.jumped) >= distrust && d.now.Sub(e.ambiguous) >= RefreshTime
	return usable && !d.in.Late && d.now.Sub(s.balanced) < reorderGrace
}

// correctLoss sets d.weight by what a stream's numbers show as sent, and what has arrived.
func (d *Decoder) correctLoss(s *stream, sent, arrived float64) {
	d.stream = s
	s.arrivals.add(d.now, sent, arrived, s.loss.factor >= minCorrection)
	d.weight = s.loss.Add(d.now, sent, arrived, d.in.Dropping)
	d.lossy = s.arrivals.lossy()
	if s.arrivals.unchanged && !d.in.Dropping {
		d.weight = 1
	}
}

// skip notes a datagram whose records cannot be counted, so that the next number is not known.
func (e *exporter) skip(key streamKey) {
	if s := e.streams[key]; s != nil {
		s.known = false
	}
}
