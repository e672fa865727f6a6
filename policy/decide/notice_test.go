package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// newMailWorld returns a world in which customer uni-a has the contacts.
func newMailWorld(t *testing.T, contacts ...string) *world {
	t.Helper()
	w := newWorld(t)
	c := *baseDocs()[0].(*inventory.Customer)
	c.Contacts = contacts
	if len(contacts) > 0 {
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{&c}})
	}
	return w
}

// pendingNotices formats each pending notice as its mitigation, its kind, the minute after noon at
// which it is due, and the addresses already mailed.
func pendingNotices(w *world) []string {
	var out []string
	for n := range w.s.Notices() {
		out = append(out, strings.TrimSpace(fmt.Sprintf("M%d %s %d %s", n.Mitigation.ID, n.Kind, int(n.Due.Sub(noon()).Minutes()), strings.Join(n.Told, ","))))
	}
	return out
}

// TestCustomerNoticesAreQueuedAndBatched checks which notices to a customer are queued as its
// mitigations begin and end, when they are due, and that they survive a snapshot.
func TestCustomerNoticesAreQueuedAndBatched(t *testing.T) {
	const noc = "noc@uni-a.example"
	dns := func(id string, host string) decide.Request {
		return signal(id, 1, attack.VectorDNSAmplification, pfxs(host))
	}
	first := dns("a", "198.51.100.1/32")
	type step struct {
		minute int
		do     decide.Request
	}
	// In want, "M1 begun 2" is a notice that M1 has begun, due two minutes after noon. A first
	// notice waits 2 minutes and a later one up to 15, so one from minute 3 is due at minute 18.
	for _, row := range []struct {
		name     string
		contacts []string
		steps    []step
		want     []string
	}{
		{"no contact has a mail address", []string{"+49 30 1234567"}, []step{{0, first}}, nil},
		{"one attack", []string{noc}, []step{{0, first}}, []string{"M1 begun 2"}},
		{"several within minutes are one mail", []string{noc}, []step{
			{0, first}, {1, dns("b", "198.51.100.2/32")}, {1, end("a", 2)},
		}, []string{"M1 begun 2", "M1 over 2", "M2 begun 2"}},
		{"later notices are batched", []string{noc}, []step{
			{0, first}, {3, dns("b", "198.51.100.2/32")}, {10, dns("c", "198.51.100.3/32")}, {12, end("a", 2)},
		}, []string{"M1 begun 2", "M1 over 18", "M2 begun 18", "M3 begun 18"}},
		{"a discard of all traffic", []string{noc}, []step{{0, discard("198.51.100.7/32")}}, []string{"M1 cut-off 2"}},
		{"changed manually", []string{noc}, []step{{0, limit(1e6, "198.51.100.7/32")}, {1, &decide.ChangeRequest{ID: 1, Action: rate(2e6)}}}, []string{"M1 begun 2", "M2 begun 2"}},
		{"another customer", []string{noc}, []step{{0, dns("a", "192.0.2.1/32")}}, nil},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newMailWorld(t, row.contacts...)
			for _, s := range row.steps {
				w.now = noon().Add(time.Duration(s.minute) * time.Minute)
				w.decide(s.do)
			}
			if diff := cmp.Diff(row.want, pendingNotices(w)); diff != "" {
				t.Errorf("pending notices (-want +got):\n%s", diff)
			}
			records := func(yield func(policy.Record, error) bool) {
				for r := range w.s.Records() {
					if !yield(r, nil) {
						return
					}
				}
			}
			again, err := policy.Restore(records)
			if err != nil {
				t.Fatal(err)
			}
			w.s = again
			if diff := cmp.Diff(row.want, pendingNotices(w)); diff != "" {
				t.Errorf("pending notices after the restore (-want +got):\n%s", diff)
			}
		})
	}
}

// TestNoticeIsPendingUntilAllContactsAreTried checks that a notice stays pending until mail to each
// address has succeeded or failed, and that the history records both results.
func TestNoticeIsPendingUntilAllContactsAreTried(t *testing.T) {
	w := newMailWorld(t, "noc@uni-a.example", "it@uni-a.example")
	w.decide(signal("a", 1, attack.VectorDNSAmplification, pfxs("198.51.100.1/32")))
	var keys []record.NoticeKey
	for n := range w.s.Notices() {
		keys = append(keys, n.Key())
	}
	// The function mailed records the result for one address: EventTold if the mail was sent, and
	// EventNotTold if it failed.
	mailed := func(to string, what record.EventKind) decide.Request {
		return &decide.MailedRequest{Mails: []record.Mailed{{Notices: keys, Address: to, What: what, Text: to + ": why"}}}
	}
	w.must(record.Merged, reason.Mailed, mailed("noc@uni-a.example", record.EventTold))
	if diff := cmp.Diff([]string{"M1 begun 2 noc@uni-a.example"}, pendingNotices(w)); diff != "" {
		t.Errorf("pending notices after the first mail (-want +got):\n%s", diff)
	}
	// A leader that does not know of the first result repeats it, which changes nothing.
	w.must(record.Observed, reason.NothingToDo, mailed("noc@uni-a.example", record.EventTold))
	w.must(record.Merged, reason.Mailed, mailed("it@uni-a.example", record.EventNotTold))
	if got := pendingNotices(w); got != nil {
		t.Errorf("pending notices after both results = %q, want none", got)
	}
	untold := slices.Collect(w.s.Untold())
	if len(untold) != 1 || untold[0].NotTold() != "begun: it@uni-a.example: why" {
		t.Errorf("Untold() = %+v, want one mitigation with the failed mail to it@uni-a.example", untold)
	}
	var story []string
	for _, ev := range w.mitigation(1).History {
		story = append(story, string(ev.What)+" "+ev.Text)
	}
	if diff := cmp.Diff([]string{"told begun: noc@uni-a.example: why", "not-told begun: it@uni-a.example: why"}, story); diff != "" {
		t.Errorf("history (-want +got):\n%s", diff)
	}
	w.decide(end("a", 2))
	if untold := slices.Collect(w.s.Untold()); len(untold) > 0 {
		t.Errorf("after the attack ended: Untold() yields M%d, want nothing", untold[0].ID)
	}
}
