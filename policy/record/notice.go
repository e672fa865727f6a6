package record

import (
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/policy/attack"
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
	// MaxNotices limits the queued notices per mitigation, except that a NoticeOver is accepted
	// beyond the limit. The mails that are already queued report any later changes, because their
	// text is generated when they are sent.
	MaxNotices = 8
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

// NoticeKindForChange returns the kind of notice to send when m replaces the record old, or "" if
// none is needed. For a new mitigation, old is nil.
func NoticeKindForChange(old, m *Mitigation) NoticeKind {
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

// HasKey reports whether n has the kind and the due time of k.
func (n *Notice) HasKey(k NoticeKey) bool { return n.Kind == k.Kind && n.Due.Equal(k.Due) }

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

// MailedAlert is an alert that was mailed to a staff address, and whose end has not been mailed
// yet. A new leader continues from these records, so it neither repeats the alert nor forgets to
// report its end.
type MailedAlert struct {
	To          string `level:"6"` // mail address
	Fingerprint string `level:"6"` // fingerprint of the alert's labels
	Thread      string `level:"6"` // shared by alerts in the same email thread
	Subject     string `level:"6"` // subject line of the thread
	// References is the mail header that places a message in the thread.
	References string `level:"6"`
	Incident   string `level:"6"` // set if the alert announced this incident
	Summary    string `level:"6"` // empty removes the record
}
