package admin

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// QueueLettersRequest queues emails to customers about traffic from their link addresses. The
// leader sends them.
type QueueLettersRequest struct {
	// Customers selects the recipients. If it is empty, all customers are considered.
	Customers []inventory.CustomerID `level:"3"`
	// Block, if set, selects only customers with links in this protected block.
	Block string `level:"3"`
	// Again, if true, also selects customers that were emailed within the last record.LetterPause
	// days or have agreed on a renumbering deadline.
	Again bool `level:"3"`
	// Most is the maximum number of customers to email. Those whose links send the most traffic are
	// chosen first. Zero means no limit.
	Most uint32 `level:"3"`
}

// IsRequest marks the type as a request.
func (*QueueLettersRequest) IsRequest() {}

// LetterDue describes an email that is ready to be queued for a customer.
type LetterDue struct {
	Customer *inventory.Customer
	Kind     string
	To       []string
	// bytes is the sum, over the customer's sending links, of each link's traffic on the last day
	// that it had any.
	bytes uint64
}

// LettersDue returns the emails that r would queue on the given day. It also explains why each
// skipped customer is skipped, if r names that customer or it needs an email.
func LettersDue(s *policy.State, r *QueueLettersRequest, today links.Day) (due []LetterDue, skipped []string) {
	consider := func(customer *inventory.Customer) {
		l, skipReason := letterFor(s, customer, r, today)
		if skipReason != "" {
			skipped = append(skipped, fmt.Sprintf("%s: %s", customer.ID, skipReason))
		} else if l.Kind != "" {
			due = append(due, l)
		}
	}
	for _, id := range r.Customers {
		if customer, ok := s.Customer(id); ok {
			consider(customer)
		} else {
			skipped = append(skipped, fmt.Sprintf("%s: there is no such customer", inventory.Clip(string(id))))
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
	return due, skipped
}

// letterFor returns the email for one customer. Its Kind is empty if no email is needed. skipReason
// is set if an email is needed but must not be sent now, or if none is needed and r names customers
// explicitly.
func letterFor(s *policy.State, customer *inventory.Customer, r *QueueLettersRequest, today links.Day) (l LetterDue, skipReason string) {
	l = LetterDue{Customer: customer, To: customer.MailTo()}
	// unresolved is true if any link, in any block, is not known to be clean.
	inBlock, unresolved := false, false
	for link := range s.Links(customer.ID) {
		here := r.Block == "" || link.Block == r.Block
		inBlock, unresolved = inBlock || here, unresolved || link.Finding.Stage != links.StageClean
		if here && link.Finding.Stage == links.StageSending {
			l.Kind, l.bytes = record.LetterFirst, l.bytes+link.Finding.Last.Bytes
		}
	}
	var last *links.Letter // last is the latest email that was sent or is queued.
	for old := range s.Letters(customer.ID) {
		if old.Failed == "" {
			last = old
		}
	}
	notified := last != nil && last.Kind != record.LetterClean
	switch {
	case l.Kind != "" && notified:
		l.Kind = record.LetterReminder
	case l.Kind == "" && notified && !unresolved:
		l.Kind = record.LetterClean
	}
	if !inBlock || l.Kind == "" {
		l.Kind = ""
		if len(r.Customers) > 0 {
			skipReason = "no email is needed: no traffic is known from its link addresses"
		}
		return l, skipReason
	}
	return l, letterSkipReason(s, &l, last, r.Again, today)
}

// letterSkipReason returns the reason for not sending l now, or "" if it may be sent. last is the
// customer's previous email, or nil.
func letterSkipReason(s *policy.State, l *LetterDue, last *links.Letter, again bool, today links.Day) string {
	deadline := s.LinkPlan(l.Customer.ID).Deadline
	switch {
	case len(l.To) == 0:
		return "the customer has no mail address: call them"
	case last != nil && !last.Queued.IsZero():
		return "an email is already queued"
	case again || l.Kind == record.LetterClean:
	case last != nil && today-last.Day < record.LetterPause:
		return fmt.Sprintf("the customer was already emailed on %s", last.Day)
	case deadline >= today:
		return fmt.Sprintf("the customer plans to finish renumbering by %s", deadline)
	}
	return ""
}

// DecideQueueLetters evaluates a QueueLettersRequest.
func DecideQueueLetters(s *policy.State, r *QueueLettersRequest, e policy.Entry) decision.Decision {
	var d decision.Decision
	due, _ := LettersDue(s, r, links.DayOf(e.At))
	for _, l := range due {
		for _, to := range l.To {
			d.Changes = append(d.Changes, &policy.PutLetter{Letter: links.Letter{Customer: string(l.Customer.ID), Kind: l.Kind, Day: links.DayOf(e.At), Address: to, Queued: e.At}})
		}
	}
	if len(due) == 0 {
		return decision.Observef(reason.NothingToDo, 0, "no email is due")
	}
	d.Verdict = record.Verdict{Kind: record.Merged, Reason: reason.LettersQueued.Textf("emails to %s are queued",
		format.Plural(len(due), "customer"))}
	return d
}

// letterDeliveryChanges returns the changes that record the delivery results of the given emails.
// It ignores emails that are no longer queued.
func letterDeliveryChanges(s *policy.State, done []links.Letter) []policy.Change {
	var out []policy.Change
	for _, l := range done {
		if s.LetterQueued(&l) {
			l.Queued = time.Time{}
			out = append(out, &policy.PutLetter{Letter: l})
		}
	}
	return out
}

// MailedRequest records the delivery results of emails. The leader submits it, usually for many
// emails at once.
type MailedRequest struct {
	Mails []record.Mailed `level:"3"`
	// Letters holds emails about link addresses. Their Queued field is ignored.
	Letters []links.Letter `level:"3"`
	// Attack, if set, is an attack on a link address, to be recorded and reported to the customer.
	Attack links.Attack `level:"4"`

	Alerts []record.MailedAlert `level:"6"` // alerts emailed to staff
}

// IsRequest marks the type as a request.
func (*MailedRequest) IsRequest() {}

// RecordDelivery records the delivery results in r. It ignores results for notices and link emails
// that are no longer queued.
func RecordDelivery(s *policy.State, r *MailedRequest) decision.Decision {
	var d decision.Decision
	for _, m := range r.Mails {
		if slices.ContainsFunc(m.Notices, func(k record.NoticeKey) bool { return noticeIsUnsent(s, k, m.Address) }) {
			d.Changes = append(d.Changes, &policy.NoteMailed{Mailed: m})
		}
	}
	d.Changes = append(d.Changes, letterDeliveryChanges(s, r.Letters)...)
	for _, a := range r.Alerts {
		d.Changes = append(d.Changes, &policy.PutMailedAlert{Alert: a})
	}
	if r.Attack.Link.IsValid() {
		d.Changes = append(d.Changes, s.LinkAttackChanges(r.Attack, links.DayOf(s.At()))...)
	}
	if len(d.Changes) == 0 {
		return decision.Observef(reason.NothingToDo, 0, "no queued notice matches these emails")
	}
	d.Verdict = record.Verdict{Kind: record.Merged, Reason: reason.Mailed.Textf("the delivery status of %s is recorded",
		format.Plural(len(d.Changes), "email"))}
	return d
}

// noticeIsUnsent reports whether the notice with key k exists and has not yet been sent to address.
func noticeIsUnsent(s *policy.State, k record.NoticeKey, address string) bool {
	m, ok := s.Mitigation(k.Mitigation)
	return ok && slices.ContainsFunc(m.Notices, func(n record.Notice) bool { return n.HasKey(k) && !slices.Contains(n.Told, address) })
}
