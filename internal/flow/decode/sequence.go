package decode

import (
	"encoding/binary"
	"time"
)

// SequenceNumber returns the sequence number of a datagram, or 0 if it has none.
func SequenceNumber(b []byte) uint32 {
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

// Delivery holds the amount that an exporter sent, according to its sequence numbers, and the part
// of it that was received. NetFlow v5 and IPFIX (RFC 7011 section 3.1) count records. NetFlow v9
// (RFC 3954 section 5.1) and sFlow count datagrams.
type Delivery struct{ Sent, Received uint32 }

// streamKey identifies one series of sequence numbers of an exporter: that of an engine,
// observation domain or sub-agent.
type streamKey struct {
	version uint16
	id      uint32
}

// sequenceStream tracks one series of sequence numbers to detect and compensate for loss.
type sequenceStream struct {
	next      uint32
	nextKnown bool // true if the field next is valid
	// inOrder counts the datagrams that had exactly the expected sequence number, up to minInOrder.
	inOrder      int
	records      int // record count of the last datagram
	lastJump     time.Time
	lastAdvanced time.Time // when the expected number last changed
	// lastBalanced is when the amount received in unordered datagrams last matched the amount sent.
	lastBalanced time.Time
	loss         Corrector
	verifier     gapVerifier
}

const (
	maxStreams = 1024 // streams for each exporter
	streamSize = 768  // approximate octets for each stream
	// maxReordered is how far the sequence number of a reordered datagram may lag behind the
	// expected one.
	maxReordered = 1000
	// maxGap is the largest gap in sequence numbers that is treated as loss. A larger gap may be a
	// restart from a high number.
	maxGap = 1 << 20
	// distrustPeriod is how long gaps are ignored after an implausible jump of the sequence
	// numbers, because several processes may share the stream.
	distrustPeriod = time.Minute
	// minInOrder is the number of datagrams that must have arrived in sequence before gaps are
	// corrected. Until then the exporter's numbers may count something else, such as the datagrams
	// sent to all its collectors.
	minInOrder = 3
	// reorderGrace is how long a gap between unordered datagrams may stay unfilled before the flows
	// count as lossy. Each Kafka broker responds within 100 ms.
	reorderGrace = 250 * time.Millisecond
	// maxUnorderedDelay exceeds the age at which messages from Kafka become stale. Sequence numbers
	// that lag for longer indicate a restart of the exporter.
	maxUnorderedDelay = 15 * time.Second
)

// trackSequence evaluates the sequence number of the current datagram, and sets d.delivery,
// d.weight and d.lossy. The parameter n is the amount by which the datagram should advance the
// sequence number, and records is its number of records.
func (d *Decoder) trackSequence(e *exporter, key streamKey, n, records int) {
	if d.in.Repeated {
		return
	}
	d.delivery = Delivery{uint32(n), uint32(n)}
	s := e.streams[key]
	if s == nil {
		if len(e.streams) >= maxStreams || !d.memory.reserveOptional(streamSize) {
			return
		}
		s = &sequenceStream{}
		e.streams[key] = s
	}
	sequence := SequenceNumber(d.in.Data)
	next := sequence + uint32(n)
	step := int(int32(next - s.next))
	// Contrary to the RFCs, some exporters use one series of numbers for all their domains, or
	// count records in NetFlow v9.
	oneSeries := step > n && e.lastStream != s && sequence == e.nextSequence
	matchesRecordCount := step == records || step == s.records
	countsRecords := key.version == 9 && step > n && matchesRecordCount
	switch {
	case d.in.Unordered && len(e.pendingSets) > 0:
		// Records that arrived before their template were not counted, so the numbers cannot be
		// checked.
		s.lastJump = d.now
	case !s.nextKnown:
	case step < -d.reorderLimit(s) || step > maxGap || oneSeries:
		s.lastJump = d.now
	case d.now.Sub(s.lastJump) < distrustPeriod:
	case step <= 0: // A late datagram was counted as sent when its gap appeared.
		d.delivery.Sent = 0
		next = s.next
	default:
		d.delivery.Sent = uint32(step)
		if step == n {
			s.inOrder = min(s.inOrder+1, minInOrder)
		}
	}
	if next != s.next {
		s.lastAdvanced = d.now
	}
	s.next = next
	s.nextKnown = true
	s.records = records
	e.lastStream = s
	e.nextSequence = sequence + uint32(n)
	if d.in.Unordered {
		d.lossy = !d.isStreamComplete(e, s)
		return
	}
	// Usable sequence numbers show how many of this exporter's datagrams were lost. Without them,
	// keep the weight that compensates for the socket's drops, which assumes that all exporters
	// lose the same share.
	if s.inOrder < minInOrder || d.now.Sub(s.lastJump) < distrustPeriod {
		return
	}
	sent := float64(d.delivery.Sent)
	if countsRecords {
		sent = 1
	}
	d.correctLoss(s, sent, float64(n))
}

// reorderLimit returns how far a sequence number may lag without indicating a restart of the
// exporter.
func (d *Decoder) reorderLimit(s *sequenceStream) int {
	if d.in.Unordered && d.now.Sub(s.lastAdvanced) < maxUnorderedDelay {
		return maxGap
	}
	return maxReordered
}

// isStreamComplete records an unordered datagram, and reports whether its stream arrives completely
// and on time. This requires usable sequence numbers, because akvorado's messages do not report the
// datagrams that its inlet has dropped.
func (d *Decoder) isStreamComplete(e *exporter, s *sequenceStream) bool {
	s.verifier.addDatagram(d.now, float64(d.delivery.Sent), float64(d.delivery.Received), false)
	if s.verifier.isBalanced() {
		s.lastBalanced = d.now
	}
	usable := d.now.Sub(s.lastJump) >= distrustPeriod && d.now.Sub(e.lastAmbiguous) >= RefreshTime
	return usable && !d.in.Late && d.now.Sub(s.lastBalanced) < reorderGrace
}

// correctLoss sets d.weight and d.lossy from the amount that a stream's sequence numbers show as
// sent and the amount that arrived.
func (d *Decoder) correctLoss(s *sequenceStream, sent, arrived float64) {
	d.stream = s
	s.verifier.addDatagram(d.now, sent, arrived, s.loss.factor >= minCorrection)
	d.weight = s.loss.Add(d.now, sent, arrived, d.in.Dropping)
	d.lossy = s.verifier.isLossy()
	if s.verifier.unchanged && !d.in.Dropping {
		d.weight = 1
	}
}

// invalidateSequence marks the next sequence number of a stream as unknown. It is called for a
// datagram whose records cannot be counted.
func (e *exporter) invalidateSequence(key streamKey) {
	if s := e.streams[key]; s != nil {
		s.nextKnown = false
	}
}
