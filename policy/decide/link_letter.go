package decide

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
)

// QueueLettersRequest queues letters to customers, which the leader sends.
type QueueLettersRequest struct {
	Customers []inventory.CustomerID `level:"3"` // empty: all
	Block     string                 `level:"3"` // those with links in it; empty: in any
	Again     bool                   `level:"3"` // also those that had a letter within LetterPause, or that agreed on a date
	Most      uint32                 `level:"3"` // at most to so many, those that send the most first; 0: to all
}

func (*QueueLettersRequest) isRequest() {}

// LetterDue is a letter to a customer that may be sent.
type LetterDue struct {
	Customer *inventory.Customer
	Kind     string
	To       []string
	bytes    uint64 // that its links sent on their last days
}

// LettersDue returns the letters that a request queues on a day, and says of other customers why they get none.
func LettersDue(s *policy.State, r *QueueLettersRequest, today links.Day) (due []LetterDue, without []string) {
	consider := func(customer *inventory.Customer) {
		l, why := letterDue(s, customer, r, today)
		if why != "" {
			without = append(without, fmt.Sprintf("%s: %s", customer.ID, why))
		} else if l.Kind != "" {
			due = append(due, l)
		}
	}
	for _, id := range r.Customers {
		if customer, ok := s.Customer(id); ok {
			consider(customer)
		} else {
			without = append(without, fmt.Sprintf("%s: there is no such customer", inventory.Clip(string(id))))
		}
	}
	if len(r.Customers) == 0 {
		for customer := range s.Customers() {
			consider(customer)
		}
	}
	slices.SortStableFunc(due, func(a, b LetterDue) int { return cmp.Compare(b.bytes, a.bytes) })
	if n := int(r.Most); n > 0 && len(due) > n {
		due = due[:n]
	}
	return due, without
}

// letterDue is the letter to one customer. It has no kind if there is nothing to say; then why says so if the customer was named, or if it
// would get one but for that.
func letterDue(s *policy.State, customer *inventory.Customer, r *QueueLettersRequest, today links.Day) (l LetterDue, why string) {
	l = LetterDue{Customer: customer, To: customer.MailTo()}
	inBlock, open := false, false // open: a link sends, in any block, or may
	for link := range s.Links(customer.ID) {
		here := r.Block == "" || link.Block == r.Block
		inBlock, open = inBlock || here, open || link.Finding.Stage != links.StageClean
		if here && link.Finding.Stage == links.StageSending {
			l.Kind, l.bytes = policy.LetterFirst, l.bytes+link.Finding.Last.Bytes
		}
	}
	var last *links.Letter // that went out, or waits to
	for old := range s.Letters(customer.ID) {
		if old.Failed == "" {
			last = old
		}
	}
	written := last != nil && last.Kind != policy.LetterClean
	switch {
	case l.Kind != "" && written:
		l.Kind = policy.LetterReminder
	case l.Kind == "" && written && !open:
		l.Kind = policy.LetterClean
	}
	if !inBlock || l.Kind == "" {
		if l.Kind = ""; len(r.Customers) > 0 {
			why = "no email is needed: none of its links is known to send"
		}
		return l, why
	}
	return l, whyNoLetter(s, &l, last, r.Again, today)
}

// whyNoLetter says why a customer does not get a letter now, of which last was the one before; empty: it gets it.
func whyNoLetter(s *policy.State, l *LetterDue, last *links.Letter, again bool, today links.Day) string {
	deadline := s.LinkPlan(l.Customer.ID).Deadline
	switch {
	case len(l.To) == 0:
		return "it has no mail address: call it"
	case last != nil && !last.Queued.IsZero():
		return "an email waits to be sent"
	case again || l.Kind == policy.LetterClean:
	case last != nil && today-last.Day < policy.LetterPause:
		return fmt.Sprintf("it had an email on %s", last.Day)
	case deadline >= today:
		return fmt.Sprintf("it means to be done by %s", deadline)
	}
	return ""
}

func decideQueueLetters(s *policy.State, r *QueueLettersRequest, e policy.Entry) Decision {
	var d Decision
	due, _ := LettersDue(s, r, links.DayOf(e.At))
	for _, l := range due {
		for _, to := range l.To {
			d.Changes = append(d.Changes, &policy.PutLetter{Letter: links.Letter{Customer: string(l.Customer.ID), Kind: l.Kind, Day: links.DayOf(e.At), Address: to, Queued: e.At}})
		}
	}
	if len(due) == 0 {
		return observe(reason.NothingToDo, 0, "no letter is due")
	}
	d.Verdict = policy.Verdict{Kind: policy.Merged, Reason: reason.LettersQueued.Textf("letters to %s wait to be sent", format.Plural(len(due), "customer"))}
	return d
}

// lettersMailed are the changes that record what became of letters that still wait.
func lettersMailed(s *policy.State, done []links.Letter) []policy.Change {
	var out []policy.Change
	for _, l := range done {
		if s.LetterQueued(&l) {
			l.Queued = time.Time{}
			out = append(out, &policy.PutLetter{Letter: l})
		}
	}
	return out
}
