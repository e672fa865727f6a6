package capture

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Scan calls visit for each IP packet of a capture. If the capture is truncated or damaged, Scan
// processes the packets up to that point. The returned notes describe the packets that were
// skipped.
func Scan(r io.Reader, visit func(time.Time, *flowspec.Packet, Seen) error) (notes []string, err error) {
	file, err := NewReader(r)
	if err != nil {
		return nil, err
	}
	var p flowspec.Packet
	var seen Seen
	var link uint32
	packets := 0
	withoutTime := 0
	unsupported := 0
	record, err := file.Next()
	for ; err == nil; record, err = file.Next() {
		packets++
		switch p, seen = record.Packet(); {
		case record.Time.IsZero():
			withoutTime++
		case !IsSupportedLinkType(record.Link):
			link, unsupported = record.Link, unsupported+1
		case seen != NotIP:
			if err := visit(record.Time, &p, seen); err != nil {
				return nil, err
			}
		}
	}
	switch {
	case errors.Is(err, io.EOF):
	case packets == 0:
		return nil, fmt.Errorf("cannot read the capture: %w", err)
	case errors.Is(err, io.ErrUnexpectedEOF):
		notes = append(notes, fmt.Sprintf("the capture is truncated after %d packets: only those packets are used", packets))
	default:
		notes = append(notes, fmt.Sprintf("the capture is damaged after %d packets: only those packets are used", packets))
	}
	if withoutTime > 0 {
		notes = append(notes, fmt.Sprintf("%d packets without a timestamp were skipped", withoutTime))
	}
	if unsupported > 0 {
		notes = append(notes, fmt.Sprintf("%d packets of the unsupported link type %d were skipped: capture Ethernet or raw IP", unsupported, link))
	}
	return notes, nil
}

// ErrNoDuration indicates that no rate can be computed from a capture, because all its packets have
// the same timestamp.
var ErrNoDuration = errors.New("all packets have the same timestamp, so their rate is unknown")

// Span measures the period that a sequence of packets covers.
type Span struct {
	first, last, previous time.Time
	timestamps            int // number of distinct timestamps
}

// Add extends the span by a packet's timestamp.
func (s *Span) Add(at time.Time) {
	if !at.Equal(s.previous) {
		s.Merge(Span{first: at, last: at, timestamps: 1})
		s.previous = at
	}
}

// Merge extends the span to include the packets of another span, which must not be empty.
func (s *Span) Merge(o Span) {
	if s.timestamps == 0 || o.first.Before(s.first) {
		s.first = o.first
	}
	if s.timestamps == 0 || o.last.After(s.last) {
		s.last = o.last
	}
	s.timestamps += o.timestamps
}

// Period returns the period that the packets cover. It begins at the first timestamp, and ends
// after the last one by the mean interval between timestamps.
func (s *Span) Period() (from, to time.Time) {
	return s.first, s.last.Add(s.last.Sub(s.first) / time.Duration(max(s.timestamps-1, 1)))
}
