package policy

import (
	"bytes"
	"cmp"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/table"
)

// NoticeKind says what a customer is to be told of a mitigation.
type NoticeKind string

// The kinds of notice.
const (
	NoticeBegun   NoticeKind = "begun"   // we act on an attack
	NoticeCutOff  NoticeKind = "cut-off" // the same, and addresses of the customer receive nothing any more
	NoticeChanged NoticeKind = "changed" // we act otherwise than before
	NoticeOver    NoticeKind = "over"    // we do not act any more
)

// Notice is word to a customer that waits to be sent by mail. The text is made when it is sent. State.Apply queues it with the change of
// the mitigation, so that neither is without the other.
type Notice struct {
	Kind NoticeKind `level:"3"`
	Due  time.Time  `level:"3"` // it waits until then, for others to go into the same mail
	Told []string   `level:"3"` // addresses that it needs no more
}

// Notices wait for others, so that many attacks make one mail: a customer hears of the first one soon, as of addresses that are cut off, and
// of what follows less often.
const (
	NoticeFirst = 2 * time.Minute
	NoticeNext  = 15 * time.Minute
	// maxNotices bounds those that wait of one mitigation, but for its end. What is done by then stands in the mails that wait.
	maxNotices = 8
)

// NoticeKey names a notice.
type NoticeKey struct {
	Mitigation MitigationID `level:"3"`
	Kind       NoticeKind   `level:"3"`
	Due        time.Time    `level:"3"`
}

// Waiting is a notice that waits, and its mitigation as it is now.
type Waiting struct {
	Notice
	Mitigation *Mitigation
}

// Key names the notice.
func (w *Waiting) Key() NoticeKey { return NoticeKey{w.Mitigation.ID, w.Kind, w.Due} }

// Mailed is what became of one mail.
type Mailed struct {
	Notices []NoticeKey `level:"3"` // what it told
	Address string      `level:"3"` // empty: of all who are left
	What    EventKind   `level:"3"` // EventTold or EventNotTold; empty: that is not worth a word. With any other kind the notices stay queued
	Text    string      `level:"3"`
}

// NoteMailed adds what became of a mail to the history of its mitigations. A notice is over when each address of the customer is through
// with it.
type NoteMailed struct{ Mailed Mailed }

func (*NoteMailed) isChange() {}

// auditObject names the first mitigation only: a mail may tell of thousands.
func (c *NoteMailed) auditObject() string { return mitigationObject(c.Mailed.Notices[0].Mitigation) }

// Notices yields what waits to be told, by customer and then in the order in which it is due.
func (s *State) Notices() iter.Seq[*Waiting] { return s.notices.Values() }

// Untold yields the mitigations that are not over, and of which somebody at the customer could not be told.
func (s *State) Untold() iter.Seq[*Mitigation] {
	return func(yield func(*Mitigation) bool) {
		for h := range s.untold.Values() {
			if !yield(h.Mitigation) {
				return
			}
		}
	}
}

// noticeOf says what is to be told when m takes the place of old, which is nil for a new mitigation; empty: nothing.
func noticeOf(old, m *Mitigation) NoticeKind {
	was := old != nil && old.Announced()
	wasCutOff := was && old.TakesAll()
	switch {
	case m.Announced() && m.TakesAll() && !wasCutOff:
		return NoticeCutOff
	case m.Announced() && !was:
		return NoticeBegun
	case m.Announced() && m.Action != old.Action:
		return NoticeChanged
	case was && m.Phase == Over && m.End != EndSuperseded: // its place is taken by another one, of which there is a notice
		return NoticeOver
	}
	return ""
}

// TakesAll reports whether addresses of the customer receive nothing at all while the mitigation is announced.
func (m *Mitigation) TakesAll() bool {
	if m.Action.Kind == attack.Discard {
		for i := range m.Variants {
			if len(m.Variants[i].Components) == 0 {
				return true
			}
		}
	}
	return m.Action.GivesUp()
}

// queueNotice queues what the customer of m, a copy that nobody else has seen yet, is to be told when m takes the place of old.
func (s *State) queueNotice(old, m *Mitigation) {
	kind := noticeOf(old, m)
	if kind == "" || s.Level() < LevelRelease {
		return
	}
	c, ok := s.Customer(m.Customer)
	if !ok || len(c.MailTo()) == 0 {
		return
	}
	alreadyQueued := slices.ContainsFunc(m.Notices, func(n Notice) bool { return n.Kind == kind && n.Due.After(s.at) })
	queueFull := kind != NoticeOver && len(m.Notices) >= maxNotices
	if alreadyQueued || queueFull {
		return
	}
	m.Notices = append(slices.Clip(m.Notices), Notice{Kind: kind, Due: s.noticeDue(m.Customer, kind)})
}

// noticeDue is when a new notice to a customer is due: with the next that has not gone out yet, if that is soon enough.
func (s *State) noticeDue(id inventory.CustomerID, kind NoticeKind) time.Time {
	customer := table.AppendText(nil, string(id))
	wait, knows := NoticeFirst, s.ActiveCountOf(id) > 0
	for range s.notices.Under(customer) {
		knows = true
		break
	}
	if knows && kind != NoticeCutOff {
		wait = NoticeNext
	}
	due := s.at.Add(wait)
	for k, w := range s.notices.From(table.AppendTime(slices.Clone(customer), s.at.Add(1))) {
		if bytes.HasPrefix(k, customer) && w.Due.Before(due) {
			due = w.Due
		}
		break
	}
	return due
}

// indexNotices puts the notices of h among those that wait, or takes them out.
func (s *State) indexNotices(h *keyedMitigation, put bool) {
	for _, n := range h.Notices {
		k := table.AppendTime(table.AppendText(nil, string(h.Customer)), n.Due)
		k = append(append(k, table.NumberKey(uint64(h.ID))...), n.Kind...)
		if put {
			s.notices.Set(k, &Waiting{n, h.Mitigation})
		} else {
			s.notices.Remove(k)
		}
	}
	if h.Phase != Over && slices.ContainsFunc(h.History, func(ev Event) bool { return ev.What == EventNotTold }) {
		if id := table.NumberKey(uint64(h.ID)); put {
			s.untold.Set(id, h)
		} else {
			s.untold.Remove(id)
		}
	}
}

// HasKey reports whether the key names the notice.
func (n *Notice) HasKey(k NoticeKey) bool { return n.Kind == k.Kind && n.Due.Equal(k.Due) }

// noteMailed carries out NoteMailed. What is forgotten already is passed over.
func (s *State) noteMailed(c *NoteMailed, e Entry) error {
	if c == nil || len(c.Mailed.Notices) == 0 {
		return ErrBadChange
	}
	keys := slices.SortedStableFunc(slices.Values(c.Mailed.Notices), func(a, b NoticeKey) int { return cmp.Compare(a.Mitigation, b.Mitigation) })
	for len(keys) > 0 {
		id, n := keys[0].Mitigation, 1
		for n < len(keys) && keys[n].Mitigation == id {
			n++
		}
		of := keys[:n]
		keys = keys[n:]
		old, ok := s.mitigations.Get(table.NumberKey(uint64(id)))
		if !ok {
			continue
		}
		m := *old.Mitigation
		if what := c.Mailed.What; what == EventReached || what == EventUnreached || what == EventMailDelayed {
			m.AddEvent(Event{At: s.at, Index: s.index, What: what, By: e.By, Text: c.Mailed.Text})
		} else if m.Notices = s.without(&m, of, c.Mailed.Address); c.Mailed.What != "" {
			kinds := make([]string, n)
			for i, k := range of {
				kinds[i] = string(k.Kind)
			}
			m.AddEvent(Event{At: s.at, Index: s.index, What: c.Mailed.What, By: e.By, Code: reason.Mailed, Text: strings.Join(kinds, ", ") + format.NoticeKindsSeparator + c.Mailed.Text})
		}
		s.replace(old, &keyedMitigation{Mitigation: &m, keys: old.keys})
	}
	return nil
}

// without returns the notices of m as they are when an address is through with some.
func (s *State) without(m *Mitigation, keys []NoticeKey, address string) []Notice {
	var to []string
	if c, ok := s.Customer(m.Customer); ok && address != "" {
		to = c.MailTo()
	}
	var left []Notice
	for _, n := range m.Notices {
		if slices.ContainsFunc(keys, n.HasKey) {
			n.Told = append(slices.Clip(n.Told), address)
			if !slices.ContainsFunc(to, func(a string) bool { return !slices.Contains(n.Told, a) }) {
				continue
			}
		}
		left = append(left, n)
	}
	return left
}

// NotTold are the sentences about those at the customer who could not be told.
func (m *Mitigation) NotTold() string {
	var out []string
	for _, ev := range m.History {
		if ev.What == EventNotTold && !slices.Contains(out, ev.Text) {
			out = append(out, ev.Text)
		}
	}
	return strings.Join(out, "; ")
}
