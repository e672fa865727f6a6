package policy

import (
	"bytes"
	"cmp"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/table"
)

// NoticeKind is the type of a customer notification about a mitigation.
type NoticeKind string

// The kinds of notice.
const (
	NoticeBegun NoticeKind = "begun" // a mitigation has started
	// NoticeCutOff means that a mitigation now blocks all traffic to some of the customer's
	// addresses.
	NoticeCutOff  NoticeKind = "cut-off"
	NoticeChanged NoticeKind = "changed" // the action has changed
	NoticeOver    NoticeKind = "over"    // the mitigation has ended
)

// Notice is a customer notification that is waiting to be mailed. Its text is generated when it is
// sent. State.Apply queues it atomically with the change to the mitigation.
type Notice struct {
	Kind NoticeKind `level:"3"`
	// Due is the time at which the notice is sent. The delay lets other notices join the same mail.
	Due time.Time `level:"3"`
	// Told lists the mail addresses to which the notice no longer needs to be sent.
	Told []string `level:"3"`
}

// Notices are delayed so that many attacks result in one mail. A notice waits for at most
// NoticeFirst if it is a NoticeCutOff, or if the customer has no active mitigation and no queued
// notice. Other notices wait for at most NoticeNext.
const (
	NoticeFirst = 2 * time.Minute
	NoticeNext  = 15 * time.Minute
	// maxNotices limits the queued notices per mitigation, except that a NoticeOver is accepted
	// beyond the limit. The mails that are already queued report any later changes, because their
	// text is generated when they are sent.
	maxNotices = 8
)

// NoticeKey identifies a notice.
type NoticeKey struct {
	Mitigation MitigationID `level:"3"`
	Kind       NoticeKind   `level:"3"`
	Due        time.Time    `level:"3"`
}

// Waiting is a queued notice together with the current state of its mitigation.
type Waiting struct {
	Notice
	Mitigation *Mitigation
}

// Key returns the key that identifies the notice.
func (w *Waiting) Key() NoticeKey { return NoticeKey{w.Mitigation.ID, w.Kind, w.Due} }

// Mailed is the outcome of an attempt to send one mail.
type Mailed struct {
	Notices []NoticeKey `level:"3"` // the notices that the mail covers
	// Address is the recipient. If it is empty, the outcome applies to all remaining recipients.
	Address string `level:"3"`
	// The field What is the event to record in the history of the mitigations, or empty for none.
	// It is usually EventTold or EventNotTold. With EventReached, EventUnreached or
	// EventMailDelayed, the notices stay queued.
	What EventKind `level:"3"`
	Text string    `level:"3"`
}

// NoteMailed records the outcome of a mail in the history of its mitigations. A notice leaves the
// queue once it has been handled for each of the customer's mail addresses.
type NoteMailed struct{ Mailed Mailed }

func (*NoteMailed) isChange() {}

// auditObject returns the name of the first mitigation only, because one mail may cover thousands.
func (c *NoteMailed) auditObject() string { return mitigationObject(c.Mailed.Notices[0].Mitigation) }

// Notices yields the queued notices, ordered by customer and then by due time.
func (s *State) Notices() iter.Seq[*Waiting] { return s.notices.Values() }

// Untold yields the mitigations that have not ended and for which a mail to a customer contact
// failed.
func (s *State) Untold() iter.Seq[*Mitigation] {
	return func(yield func(*Mitigation) bool) {
		for h := range s.mailFailed.Values() {
			if !yield(h.Mitigation) {
				return
			}
		}
	}
}

// noticeKindForChange returns the kind of notice to send when m replaces the record old, or "" if
// none is needed. For a new mitigation, old is nil.
func noticeKindForChange(old, m *Mitigation) NoticeKind {
	was := old != nil && old.Announced()
	wasCutOff := was && old.TakesAll()
	switch {
	case m.Announced() && m.TakesAll() && !wasCutOff:
		return NoticeCutOff
	case m.Announced() && !was:
		return NoticeBegun
	case m.Announced() && m.Action != old.Action:
		return NoticeChanged
	case was && m.Phase == Over && m.End != EndSuperseded:
		// The superseding mitigation has its own notice.
		return NoticeOver
	}
	return ""
}

// TakesAll reports whether the action of m blocks all traffic to its destinations.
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

// queueNotice adds a notice to m if the change from old to m requires one. It modifies m, which
// must be an unshared copy.
func (s *State) queueNotice(old, m *Mitigation) {
	kind := noticeKindForChange(old, m)
	if kind == "" || !s.queuesNotices() {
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

// noticeDue returns the due time for a new notice to a customer. If another notice to that customer
// is due sooner but still in the future, the new notice shares its time.
func (s *State) noticeDue(id inventory.CustomerID, kind NoticeKind) time.Time {
	customer := table.AppendText(nil, string(id))
	wait, hasActivity := NoticeFirst, s.ActiveCountOf(id) > 0
	for range s.notices.Under(customer) {
		hasActivity = true
		break
	}
	if hasActivity && kind != NoticeCutOff {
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

// indexNotices adds the notices of mitigation h to the queue, or removes them if the argument put
// is false. It also updates the index of mitigations with failed mail.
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
			s.mailFailed.Set(id, h)
		} else {
			s.mailFailed.Remove(id)
		}
	}
}

// HasKey reports whether n has the kind and the due time of k.
func (n *Notice) HasKey(k NoticeKey) bool { return n.Kind == k.Kind && n.Due.Equal(k.Due) }

// applyMailResult applies a NoteMailed change. It skips mitigations that are no longer stored.
func (s *State) applyMailResult(c *NoteMailed, e Entry) error {
	if c == nil || len(c.Mailed.Notices) == 0 {
		return ErrBadChange
	}
	keys := slices.SortedStableFunc(slices.Values(c.Mailed.Notices), func(a, b NoticeKey) int { return cmp.Compare(a.Mitigation, b.Mitigation) })
	for len(keys) > 0 {
		id, n := keys[0].Mitigation, 1
		for n < len(keys) && keys[n].Mitigation == id {
			n++
		}
		ownKeys := keys[:n]
		keys = keys[n:]
		old, ok := s.mitigations.Get(table.NumberKey(uint64(id)))
		if !ok {
			continue
		}
		m := *old.Mitigation
		if what := c.Mailed.What; what == EventReached || what == EventUnreached || what == EventMailDelayed {
			m.AddEvent(Event{At: s.at, Index: s.index, What: what, By: e.By, Text: c.Mailed.Text})
		} else if m.Notices = s.remainingNotices(&m, ownKeys, c.Mailed.Address); c.Mailed.What != "" {
			kinds := make([]string, n)
			for i, k := range ownKeys {
				kinds[i] = string(k.Kind)
			}
			m.AddEvent(Event{At: s.at, Index: s.index, What: c.Mailed.What, By: e.By, Code: reason.Mailed, Text: strings.Join(kinds, ", ") + format.NoticeKindsSeparator + c.Mailed.Text})
		}
		s.replaceMitigation(old, &keyedMitigation{Mitigation: &m, keys: old.keys})
	}
	return nil
}

// remainingNotices returns the notices of m that stay queued after the notices with the given keys
// have been handled for one recipient address. An empty address stands for all recipients.
func (s *State) remainingNotices(m *Mitigation, keys []NoticeKey, address string) []Notice {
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

// NotTold returns the distinct messages about failed mail to the customer's contacts, joined by
// semicolons.
func (m *Mitigation) NotTold() string {
	var out []string
	for _, ev := range m.History {
		if ev.What == EventNotTold && !slices.Contains(out, ev.Text) {
			out = append(out, ev.Text)
		}
	}
	return strings.Join(out, "; ")
}
