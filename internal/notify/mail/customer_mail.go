package mail

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// customerMail is one email to one address of a customer. Its notices depend only on the replicated
// state and the customer's quiet hours. If a leader fails before it records that the email was
// sent, the next leader therefore sends the same email with the same Message-ID.
type customerMail struct {
	customer *inventory.Customer
	due      time.Time
	notices  []*record.Waiting
	to       string // empty if no recipient is left
	// id is the Message-ID of the email with all its notices, without angle brackets.
	id string
	// hasActiveMitigation is true if the customer has an active mitigation, whether or not this
	// email is about it.
	hasActiveMitigation bool
	// link is set if the email is about the customer's links. It is nil if the email carries
	// notices about mitigations.
	link *links.Letter
	// incident determines the email's thread. It is nil if the email belongs to no thread.
	incident *pb.Incident
}

// dueMails returns the emails that are due at the time of s. A customer's notices with the same
// send time form one email for each recipient.
func (c *Config) dueMails(s *policy.State) []*customerMail {
	var out []*customerMail
	var customer *inventory.Customer
	var all []*customerMail // all holds the current customer's emails, which have no recipient yet.
	finish := func() {
		for _, l := range all {
			out = append(out, c.splitByRecipient(l)...)
		}
		all = nil
	}
	closing := finalMailDueTimes(s)
	for w := range s.Notices() {
		id := w.Mitigation.Customer
		if customer == nil || customer.ID != id {
			finish()
			var ok bool
			if customer, ok = s.Customer(id); !ok {
				customer = &inventory.Customer{ID: id}
			}
		}
		due := c.sendTime(customer, w, closing[id])
		if due.After(s.At()) { // More notices may still be added to this email.
			continue
		}
		i := slices.IndexFunc(all, func(l *customerMail) bool { return l.due.Equal(due) })
		if i < 0 {
			i = len(all)
			all = append(all, &customerMail{customer: customer, due: due, hasActiveMitigation: s.ActiveCountOf(id) > 0})
		}
		all[i].notices = append(all[i].notices, w)
	}
	finish()
	for l := range s.QueuedLetters() {
		if one := c.newLinkMail(s, l); !one.due.After(s.At()) {
			out = append(out, one)
		}
	}
	return out
}

// finalMailDueTimes returns the due time of the final email for each customer that has no active
// mitigation left. That email need not wait for further changes.
func finalMailDueTimes(s *policy.State) map[inventory.CustomerID]time.Time {
	out := map[inventory.CustomerID]time.Time{}
	for w := range s.Notices() {
		m := w.Mitigation
		due := m.EndedAt.Add(record.NoticeFirst)
		if m.Phase == record.Over && s.ActiveCountOf(m.Customer) == 0 && due.After(out[m.Customer]) {
			out[m.Customer] = due
		}
	}
	return out
}

// sendTime returns the time at which a notice is sent: its due time, or the time of the customer's
// final email if that is earlier. During the customer's quiet hours, the notice is postponed until
// they end, unless it reports that all traffic to some addresses is discarded.
func (c *Config) sendTime(customer *inventory.Customer, w *record.Waiting, closing time.Time) time.Time {
	due := w.Due
	if !closing.IsZero() && closing.Before(due) {
		due = closing
	}
	if w.Kind != record.NoticeCutOff && c.Zone != nil {
		if until, quiet := customer.Mail.Quiet(due.In(c.Zone)); quiet {
			return until
		}
	}
	return due
}

// splitByRecipient returns a copy of l for each of the customer's addresses, with the notices that
// were not yet sent to that address. If there is no such copy, it returns l without a recipient.
func (c *Config) splitByRecipient(l *customerMail) []*customerMail {
	var out []*customerMail
	for _, to := range l.customer.MailTo() {
		cp := *l
		cp.to, cp.notices = to, nil
		for _, w := range l.notices {
			if !slices.Contains(w.Told, to) {
				cp.notices = append(cp.notices, w)
			}
		}
		if len(cp.notices) > 0 {
			cp.id = c.messageID(cp.notices[0].Key(), to)
			out = append(out, &cp)
		}
	}
	if len(out) == 0 { // The customer or its addresses were removed.
		return []*customerMail{l}
	}
	return out
}

// messageID returns a deterministic Message-ID, so that an email that is sent again has the same
// ID.
func (c *Config) messageID(k record.NoticeKey, to string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q M%d %s %d %q", c.Cluster, k.Mitigation, k.Kind, k.Due.UnixNano(), to))
	return hex.EncodeToString(sum[:16]) + "@" + c.Domain()
}

// maxWaitForServer returns how long the email is kept while the leader has no mail server (see
// noServerWait).
func (l *customerMail) maxWaitForServer() time.Duration {
	if l.customer.Mail.QuietHours != "" {
		return giveUpAfter
	}
	return noServerWait
}

func (l *customerMail) noticeKeys() []record.NoticeKey {
	out := make([]record.NoticeKey, len(l.notices))
	for i, w := range l.notices {
		out[i] = w.Key()
	}
	return out
}

// mailOutcome is the result of an email, to be recorded in the raft log. The field link is set for
// an email about links, and the embedded Mailed for any other.
type mailOutcome struct {
	record.Mailed
	link *links.Letter
}

func (l *customerMail) sentOutcome(text string) mailOutcome {
	if l.link != nil {
		return l.linkOutcome("")
	}
	return mailOutcome{Mailed: record.Mailed{Notices: l.noticeKeys(), Address: l.to, What: record.EventTold, Text: l.to + ": " + text}}
}

func (l *customerMail) failedOutcome(cause string) mailOutcome {
	if l.link != nil {
		return l.linkOutcome(cleanLine(cause, 300))
	}
	return mailOutcome{Mailed: record.Mailed{Notices: l.noticeKeys(), Address: l.to, What: record.EventNotTold, Text: l.to + ": " + cleanLine(cause, 300)}}
}

// linkOutcome returns the outcome that removes an email about links from the queue. The argument is
// the cause of the failure, or "" if the email was sent.
func (l *customerMail) linkOutcome(failed string) mailOutcome {
	done := *l.link
	done.Queued, done.Failed = time.Time{}, failed
	return mailOutcome{link: &done}
}
