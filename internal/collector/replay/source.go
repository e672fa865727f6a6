package replay

import (
	"context"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// Event is a recorded export datagram or a stored flow, with the time at which it was received.
// Datagram is valid only until the next event is read.
type Event struct {
	At       time.Time
	From     netip.AddrPort // the port is 0 if unknown
	Port     uint16         // destination port, or 0 if unknown
	Datagram []byte         // nil if the event is a stored Flow
	Flow     decode.Stored
	Done     float64 // fraction of the source read so far

	// Unordered and SenderIsExporter have the same meaning as in decode.Input.
	Unordered, SenderIsExporter bool
}

// Source is one input of a replay: a file, a Kafka partition or a period of a flow store.
type Source struct {
	Name  string
	Start time.Time // lower bound for the events' times
	Size  float64   // weight in the overall progress
	// Read passes the source's events to the callback each, roughly in time order, and stops if the
	// callback returns false. It records a note for input that it cannot use.
	Read func(ctx context.Context, note Note, each func(*Event) bool)
}

// Note records a formatted message about skipped input or a blind spot of detection.
type Note func(format string, args ...any)

// maxTimeJump is the largest time step between two events that is accepted without confirmation by
// the following event.
const maxTimeJump = time.Minute

// plausibleEvents returns the source's events, but drops an event that is out of order and whose
// timestamp is far from those of both its neighbours. A single corrupt timestamp would otherwise
// advance the simulated clock permanently.
func (s Source) plausibleEvents(ctx context.Context, note Note) iter.Seq[*Event] {
	return func(yield func(*Event) bool) {
		var last time.Time
		var held *Event
		strays := 0
		stopped := false
		named := func(format string, args ...any) { note("%s: %s", s.Name, fmt.Sprintf(format, args...)) }
		s.Read(ctx, named, func(e *Event) bool {
			if held != nil {
				movesOn := held.At.After(last) && !e.At.Before(held.At)
				if movesOn || e.At.Sub(held.At).Abs() <= maxTimeJump {
					last = held.At
					stopped = !yield(held)
				} else {
					strays++
				}
				held = nil
			}
			switch {
			case stopped:
			case e.At.Sub(last).Abs() > maxTimeJump:
				held = new(*e)
				held.Datagram = slices.Clone(e.Datagram)
			default:
				last = e.At
				stopped = !yield(e)
			}
			return !stopped
		})
		if held != nil {
			yield(held)
		}
		if strays > 0 {
			named("%d records with an implausible time were skipped", strays)
		}
	}
}

// cursor holds an open Source and its next event.
type cursor struct {
	size  float64
	event *Event
	next  func() (*Event, bool)
	stop  func()
}

// merger merges the events of several sources in time order. It opens each source only when its
// start time is reached.
type merger struct {
	unopened        []Source // sorted by start time
	open            []*cursor
	current         *cursor // source of the last returned event
	total, finished float64 // sums of Source.Size
}

func newMerger(sources []Source) *merger {
	m := &merger{unopened: slices.Clone(sources)}
	slices.SortStableFunc(m.unopened, func(a, b Source) int { return a.Start.Compare(b.Start) })
	for _, source := range sources {
		m.total += source.Size
	}
	return m
}

// next returns the earliest remaining event, or nil if all sources are exhausted.
func (m *merger) next(ctx context.Context, note Note) *Event {
	if m.current != nil {
		m.advance(m.current)
	}
	for {
		m.current = nil
		for _, c := range m.open {
			if m.current == nil || c.event.At.Before(m.current.event.At) {
				m.current = c
			}
		}
		moreWaiting := len(m.unopened) > 0
		if m.current == nil && !moreWaiting {
			return nil
		}
		if m.current != nil && (!moreWaiting || m.current.event.At.Before(m.unopened[0].Start)) {
			return m.current.event
		}
		c := &cursor{size: m.unopened[0].Size}
		c.next, c.stop = iter.Pull(m.unopened[0].plausibleEvents(ctx, note))
		m.unopened = m.unopened[1:]
		m.open = append(m.open, c)
		m.advance(c)
	}
}

func (m *merger) advance(c *cursor) {
	event, more := c.next()
	c.event = event
	if !more {
		m.finished += c.size
		m.open = slices.DeleteFunc(m.open, func(other *cursor) bool { return other == c })
	}
}

// progress returns the fraction of the whole input that has been read.
func (m *merger) progress() float64 {
	done := m.finished
	for _, c := range m.open {
		done += c.size * c.event.Done
	}
	return done / max(m.total, 1)
}

func (m *merger) close() {
	for _, c := range m.open {
		c.stop()
	}
}
