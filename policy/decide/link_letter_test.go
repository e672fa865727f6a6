package decide_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// lettersDue formats the customer emails that r would queue, followed by the reasons for skipped
// customers.
func lettersDue(w *world, r *decide.QueueLettersRequest) string {
	var out []string
	due, without := decide.LettersDue(w.s, r, links.DayOf(w.now))
	for _, l := range due {
		out = append(out, fmt.Sprintf("%s %s %s", l.Customer.ID, l.Kind, strings.Join(l.To, " ")))
	}
	return strings.Join(append(out, without...), "; ")
}

// TestRenumberingEmailsBecomeDueInOrder checks which email is due as a customer renumbers away from
// its link address: the first notice, reminders, the confirmation, and a new first notice if the
// link sends traffic again.
func TestRenumberingEmailsBecomeDueInOrder(t *testing.T) {
	// linkA belongs to uni-a and lies in block lb-7. linkC belongs to solo-c, which has no
	// contacts. The block lb-8 contains another link of uni-a, which never sends.
	const linkA, linkC, noc, it = "203.0.113.4/30", "192.0.2.200/30", "noc@uni-a.example", "it@uni-a.example"
	w := finalizedWorld(t)
	c, ok := w.s.Customer("uni-a")
	if !ok {
		t.Fatal("Customer(uni-a) not found, want it to exist")
	}
	reachable := *c
	reachable.Contacts = []string{noc, "+49 30 1234567", it}
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{
		&reachable, &inventory.ProtectedBlock{Name: "lb-8", Kind: inventory.BlockLinks, Prefixes: pfxs("198.51.100.248/29")},
	}})
	// The function report lets days pass, on each of which the given links send traffic.
	report := func(days int, sending ...string) func() {
		return func() {
			for range days {
				w.now = w.now.AddDate(0, 0, 1)
				w.must(record.Merged, reason.LinksReported, linkReport(links.DayOf(w.now)-1, sending...))
			}
		}
	}
	queue := func() {
		w.must(record.Merged, reason.LettersQueued, &decide.QueueLettersRequest{Customers: []inventory.CustomerID{"uni-a"}, Again: true})
	}
	// The function mailed records the result of the queued emails. An empty text means success.
	mailed := func(failed string) func() {
		return func() {
			var r decide.MailedRequest
			for l := range restored(t, w.s).QueuedLetters() {
				done := *l
				done.Failed = failed
				r.Letters = append(r.Letters, done)
			}
			w.must(record.Merged, reason.Mailed, &r)
			w.must(record.Observed, reason.NothingToDo, &r)
		}
	}
	const none = "; solo-c: the customer has no mail address: call them"
	// The steps build on each other. Each runs do, if set, and then asks which emails are due.
	for _, step := range []struct {
		name string
		do   func()
		ask  decide.QueueLettersRequest
		want string
	}{
		{"two links send traffic", report(1, linkA, linkC), decide.QueueLettersRequest{}, "uni-a first " + noc + " " + it + none},
		{"in a block", nil, decide.QueueLettersRequest{Block: "lb-7"}, "uni-a first " + noc + " " + it},
		{"in a block in which another of its links lies", nil, decide.QueueLettersRequest{Block: "lb-8"}, ""},
		{"a customer without sending links, and an unknown one", nil, decide.QueueLettersRequest{Customers: []inventory.CustomerID{"lab-b", "nobody"}}, "lab-b: no email is needed: no traffic is known from its link addresses; nobody: there is no such customer"},
		{"an email is queued", queue, decide.QueueLettersRequest{Again: true}, strings.TrimPrefix(none, "; ") + "; uni-a: an email is already queued"},
		{"delivery failed", mailed("no such mailbox"), decide.QueueLettersRequest{Block: "lb-7"}, "uni-a first " + noc + " " + it},
		{"it was sent", func() { queue(); mailed("")() }, decide.QueueLettersRequest{Block: "lb-7"}, "uni-a: the customer was already emailed on 2026-05-05"},
		{"another email is requested", nil, decide.QueueLettersRequest{Block: "lb-7", Again: true}, "uni-a reminder " + noc + " " + it},
		{"two weeks later", report(14, linkA), decide.QueueLettersRequest{Block: "lb-7"}, "uni-a reminder " + noc + " " + it},
		{"a date is agreed on", func() {
			w.must(record.Merged, reason.LinksPlanned, &decide.PlanLinksRequest{Plan: links.Plan{Customer: "uni-a", Deadline: links.DayOf(w.now) + 2}})
		}, decide.QueueLettersRequest{Block: "lb-7"}, "uni-a: the customer plans to finish renumbering by 2026-05-21"},
		{"the link stopped sending", report(20), decide.QueueLettersRequest{Block: "lb-7"}, "uni-a clean " + noc + " " + it},
		{"the confirmation was sent", func() { queue(); mailed("")() }, decide.QueueLettersRequest{}, ""},
		{"the link sends again", report(14, linkA), decide.QueueLettersRequest{}, "uni-a first " + noc + " " + it},
	} {
		if step.do != nil {
			step.do()
		}
		if diff := cmp.Diff(step.want, lettersDue(w, &step.ask)); diff != "" {
			t.Errorf("%s: emails due and skip reasons (-want +got):\n%s", step.name, diff)
		}
	}
}
