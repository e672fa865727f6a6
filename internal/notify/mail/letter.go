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
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// letter is one mail to one address. Which notices are in it follows from the State and the customer's quiet hours alone, so that a new
// leader sends the same again, with the same Message-ID, if it was not recorded that the mail was sent.
type letter struct {
	customer *inventory.Customer
	due      time.Time
	notices  []*policy.Waiting
	to       string        // empty: nobody is left to be told
	id       string        // Message-ID of the complete letter, without its angle brackets
	filtered bool          // we act on an attack on the customer, whether the letter is about it or not
	link     *links.Letter // it is about the customer's links; nil: about notices
	incident *pb.Incident  // whose thread it is in; nil: none
}

// due returns the letters whose time has come.
func (c *Config) due(s *policy.State) []*letter {
	var out []*letter
	var customer *inventory.Customer
	var all []*letter // of the customer, to nobody yet
	finish := func() {
		for _, l := range all {
			out = append(out, c.addressed(l)...)
		}
		all = nil
	}
	closing := closingTimes(s)
	for w := range s.Notices() {
		id := w.Mitigation.Customer
		if customer == nil || customer.ID != id {
			finish()
			var ok bool
			if customer, ok = s.Customer(id); !ok {
				customer = &inventory.Customer{ID: id}
			}
		}
		due := c.sendAt(customer, w, closing[id])
		if due.After(s.At()) { // more may come for this letter
			continue
		}
		i := slices.IndexFunc(all, func(l *letter) bool { return l.due.Equal(due) })
		if i < 0 {
			i = len(all)
			all = append(all, &letter{customer: customer, due: due, filtered: s.ActiveCountOf(id) > 0})
		}
		all[i].notices = append(all[i].notices, w)
	}
	finish()
	for l := range s.QueuedLetters() {
		if one := c.linkLetter(s, l); !one.due.After(s.At()) {
			out = append(out, one)
		}
	}
	return out
}

// closingTimes returns when the last mail is due for each customer that has no rule left. It need not wait for further changes.
func closingTimes(s *policy.State) map[inventory.CustomerID]time.Time {
	out := map[inventory.CustomerID]time.Time{}
	for w := range s.Notices() {
		m := w.Mitigation
		due := m.EndedAt.Add(policy.NoticeFirst)
		if m.Phase == policy.Over && s.ActiveCountOf(m.Customer) == 0 && due.After(out[m.Customer]) {
			out[m.Customer] = due
		}
	}
	return out
}

// sendAt is when a notice is sent: when it is due or with the closing mail, or when the customer's quiet hours end, unless it is urgent.
func (c *Config) sendAt(customer *inventory.Customer, w *policy.Waiting, closing time.Time) time.Time {
	due := w.Due
	if !closing.IsZero() && closing.Before(due) {
		due = closing
	}
	if w.Kind != policy.NoticeCutOff && c.Zone != nil {
		if until, quiet := customer.Mail.Quiet(due.In(c.Zone)); quiet {
			return until
		}
	}
	return due
}

// addressed returns l for each address that it was not sent to.
func (c *Config) addressed(l *letter) []*letter {
	var out []*letter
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
	if len(out) == 0 { // the customer or its addresses are gone
		return []*letter{l}
	}
	return out
}

// messageID is the same for a mail that is sent again.
func (c *Config) messageID(k policy.NoticeKey, to string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q M%d %s %d %q", c.Cluster, k.Mitigation, k.Kind, k.Due.UnixNano(), to))
	return hex.EncodeToString(sum[:16]) + "@" + c.Domain()
}

// kept is how long the letter waits for a leader that sends mail.
func (l *letter) kept() time.Duration {
	if l.customer.Mail.QuietHours != "" {
		return patience
	}
	return unconfigured
}

func (l *letter) keys() []policy.NoticeKey {
	out := make([]policy.NoticeKey, len(l.notices))
	for i, w := range l.notices {
		out[i] = w.Key()
	}
	return out
}

// outcome is what became of a letter: link is set if it was about links, Mailed for any other.
type outcome struct {
	policy.Mailed
	link *links.Letter
}

func (l *letter) told(text string) outcome {
	if l.link != nil {
		return l.linkDone("")
	}
	return outcome{Mailed: policy.Mailed{Notices: l.keys(), Address: l.to, What: policy.EventTold, Text: l.to + ": " + text}}
}

func (l *letter) notTold(why string) outcome {
	if l.link != nil {
		return l.linkDone(clean(why, 300))
	}
	return outcome{Mailed: policy.Mailed{Notices: l.keys(), Address: l.to, What: policy.EventNotTold, Text: l.to + ": " + clean(why, 300)}}
}

// linkDone takes a letter about links out of the queue.
func (l *letter) linkDone(failed string) outcome {
	done := *l.link
	done.Queued, done.Failed = time.Time{}, failed
	return outcome{link: &done}
}
