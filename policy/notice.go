package policy

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/table"
)

// NoteMailed records the outcome of a mail in the history of its mitigations. A notice leaves the
// queue once it has been handled for each of the customer's mail addresses.
type NoteMailed struct{ Mailed record.Mailed }

// applyTo skips mitigations that are no longer stored.
func (c *NoteMailed) applyTo(s *State, e Entry) error {
	if len(c.Mailed.Notices) == 0 {
		return ErrBadChange
	}
	keys := slices.SortedStableFunc(slices.Values(c.Mailed.Notices), func(a, b record.NoticeKey) int { return cmp.Compare(a.Mitigation, b.Mitigation) })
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
		if what := c.Mailed.What; what == record.EventReached || what == record.EventUnreached || what == record.EventMailDelayed {
			m.AddEvent(record.Event{At: s.at, Index: s.index, What: what, By: e.By, Text: c.Mailed.Text})
		} else if m.Notices = s.remainingNotices(&m, ownKeys, c.Mailed.Address); c.Mailed.What != "" {
			kinds := make([]string, n)
			for i, k := range ownKeys {
				kinds[i] = string(k.Kind)
			}
			m.AddEvent(record.Event{At: s.at, Index: s.index, What: c.Mailed.What, By: e.By, Code: reason.Mailed, Text: strings.Join(kinds, ", ") + format.NoticeKindsSeparator + c.Mailed.Text})
		}
		s.replaceMitigation(old, &keyedMitigation{Mitigation: &m, keys: old.keys})
	}
	return nil
}

// auditObject returns the name of the first mitigation only, because one mail may cover thousands.
func (c *NoteMailed) auditObject() string { return mitigationObject(c.Mailed.Notices[0].Mitigation) }

// Notices yields the queued notices, ordered by customer and then by due time.
func (s *State) Notices() iter.Seq[*record.Waiting] { return s.notices.Values() }

// Untold yields the mitigations that have not ended and for which a mail to a customer contact
// failed.
func (s *State) Untold() iter.Seq[*record.Mitigation] {
	return func(yield func(*record.Mitigation) bool) {
		for h := range s.mailFailed.Values() {
			if !yield(h.Mitigation) {
				return
			}
		}
	}
}

// queueNotice adds a notice to m if the change from old to m requires one. It modifies m, which
// must be an unshared copy.
func (s *State) queueNotice(old, m *record.Mitigation) {
	kind := record.NoticeKindForChange(old, m)
	if kind == "" || !s.queuesNotices() {
		return
	}
	c, ok := s.Customer(m.Customer)
	if !ok || len(c.MailTo()) == 0 {
		return
	}
	alreadyQueued := slices.ContainsFunc(m.Notices, func(n record.Notice) bool { return n.Kind == kind && n.Due.After(s.at) })
	queueFull := kind != record.NoticeOver && len(m.Notices) >= record.MaxNotices
	if alreadyQueued || queueFull {
		return
	}
	m.Notices = append(slices.Clip(m.Notices), record.Notice{Kind: kind, Due: s.noticeDue(m.Customer, kind)})
}

// noticeDue returns the due time for a new notice to a customer. If another notice to that customer
// is due sooner but still in the future, the new notice shares its time.
func (s *State) noticeDue(id inventory.CustomerID, kind record.NoticeKind) time.Time {
	customer := table.AppendText(nil, string(id))
	wait, hasActivity := record.NoticeFirst, s.ActiveCountOf(id) > 0
	for range s.notices.Under(customer) {
		hasActivity = true
		break
	}
	if hasActivity && kind != record.NoticeCutOff {
		wait = record.NoticeNext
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
			s.notices.Set(k, &record.Waiting{Notice: n, Mitigation: h.Mitigation})
		} else {
			s.notices.Remove(k)
		}
	}
	if h.Phase != record.Over && slices.ContainsFunc(h.History, func(ev record.Event) bool { return ev.What == record.EventNotTold }) {
		if id := table.NumberKey(uint64(h.ID)); put {
			s.mailFailed.Set(id, h)
		} else {
			s.mailFailed.Remove(id)
		}
	}
}

// remainingNotices returns the notices of m that stay queued after the notices with the given keys
// have been handled for one recipient address. An empty address stands for all recipients.
func (s *State) remainingNotices(m *record.Mitigation, keys []record.NoticeKey, address string) []record.Notice {
	var to []string
	if c, ok := s.Customer(m.Customer); ok && address != "" {
		to = c.MailTo()
	}
	var left []record.Notice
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

// PutMailedAlert adds, replaces or removes a MailedAlert.
type PutMailedAlert struct {
	Alert record.MailedAlert `level:"6"`
}

func (c *PutMailedAlert) applyTo(s *State, _ Entry) error {
	if c.Alert.Fingerprint == "" {
		return fmt.Errorf("cannot store a mailed alert without its fingerprint: %w", ErrBadChange)
	}
	key := []byte(c.Alert.Fingerprint + " " + c.Alert.To)
	if c.Alert.Summary == "" {
		s.mailedAlerts.Remove(key)
	} else {
		s.mailedAlerts.Set(key, c)
	}
	return nil
}

func (c *PutMailedAlert) restoreTo(b *restorer) error { return c.applyTo(b.s, Entry{}) }

// MailedAlerts yields the alerts that were mailed to staff and whose end has not been mailed yet.
func (s *State) MailedAlerts() iter.Seq[record.MailedAlert] {
	return func(yield func(record.MailedAlert) bool) {
		for c := range s.mailedAlerts.Values() {
			if !yield(c.Alert) {
				return
			}
		}
	}
}
