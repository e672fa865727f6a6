package notify

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
)

// staffMailFixture extends fixture with 30 more customers, a Notifier for each of the two nodes,
// and a mailbox that receives the staff mail of both.
type staffMailFixture struct {
	*fixture
	nodes   []*Notifier
	mailbox []mail.Message
	failure error // if set, sending mail fails with this error
}

// newStaffMailFixture returns a fixture whose Config.MailSeverity is severity. Customer n is named
// "College n", with a line break in place of the space, which must not reach a subject.
func newStaffMailFixture(t *testing.T, severity string) *staffMailFixture {
	t.Helper()
	s := &staffMailFixture{fixture: newFixture(t)}
	time.Sleep(time.Until(s.State().At()))
	var changes []policy.Change
	for i := range 30 {
		changes = append(changes, &policy.PutDocument{Document: &inventory.Customer{
			ID: inventory.CustomerID(fmt.Sprint("c", i)), Name: fmt.Sprintf("College\r\n%d", i), Official: prefixes(fmt.Sprintf("198.18.%d.0/24", i)),
		}})
	}
	if err := s.Put(changes...); err != nil {
		t.Fatal(err)
	}
	send := func(_ context.Context, m mail.Message) error {
		if s.failure == nil {
			s.mailbox = append(s.mailbox, m)
		}
		return s.failure
	}
	for _, node := range []string{"n1", "n2"} {
		cfg := Config{
			Cluster: "lab", Node: node, Pages: "https://desk", FallbackPages: "https://other/",
			MailTo: []string{"soc@example.net"}, MailSeverity: severity,
		}
		s.nodes = append(s.nodes, New(cfg, Deps{
			Cluster: s.Node(node), Unready: func() []string { return nil }, Traffic: s.store, Logger: slog.New(slog.DiscardHandler), SendMail: send,
		}))
	}
	return s
}

// expectMails runs both notifiers for d, and returns the mails that they sent in that time. It
// fails the test unless there is exactly one mail for each of the subject prefixes, in order.
func (s *staffMailFixture) expectMails(d time.Duration, subjects ...string) []mail.Message {
	s.t.Helper()
	s.mailbox = nil
	for range d / time.Second {
		time.Sleep(time.Second)
		s.Advance(time.Second)
		for _, n := range s.nodes {
			n.evaluateAndSend(s.t.Context(), time.Now())
			n.mailers[0].sendDueMails(s.t.Context(), n.firing.Load())
		}
		// Tick comes last, because an alert may fire before its incident is opened.
		s.store.Tick(s.State(), true, time.Now())
	}
	if !slices.EqualFunc(s.mailbox, subjects, func(m mail.Message, want string) bool { return strings.HasPrefix(m.Subject, want) }) {
		s.t.Fatalf("mails sent within %s = %+v, want subjects beginning with %q", d, s.mailbox, subjects)
	}
	return s.mailbox
}

// flood sends a signal about an attack on the customer with the given number. DNS amplification is
// discarded, and other vectors have no policy.
func (s *staffMailFixture) flood(college int, v attack.Vector, kind attack.SignalKind) {
	s.sendSignal(fmt.Sprint(college, v), v, 2, kind, fmt.Sprintf("198.18.%d.1/32", college))
}

// TestStaffMailGroupsThirtyVictimsInOneThread checks that simultaneous attacks on 30 customers
// result in one thread of three mails: the start, an escalation to a page, and the end. A new
// leader does not repeat any of them.
func TestStaffMailGroupsThirtyVictimsInOneThread(t *testing.T) {
	t.Parallel()
	faketime.Test(t, func(t *testing.T) {
		s := newStaffMailFixture(t, "")
		for i := range 30 {
			s.flood(i, "dns_amplification", attack.SignalStart)
			// The attacks begin over 15 seconds, during which no mail may be sent.
			s.expectMails(time.Duration(i%2) * time.Second)
		}
		first := s.expectMails(15*time.Second, "[tidegate info] 30 DDoS incidents: College 0 and 29 more")[0]
		if n := strings.Count(first.Body, "https://desk/incidents/I"); n != 30 {
			t.Errorf("first mail has %d incident links, want 30:\n%s", n, first.Body)
		}
		// No policy covers GRE floods, so this attack pages.
		s.flood(7, "gre_flood", attack.SignalStart)
		urgent := s.expectMails(15*time.Second, "[tidegate page] 30 DDoS incidents: College 7 and 29 more")[0]
		if fallback := "If that node is down: https://other/incidents/I"; !strings.Contains(urgent.Body, fallback) {
			t.Errorf("the page lacks %q:\n%s", fallback, urgent.Body)
		}

		// The new leader sends nothing until the attacks end.
		s.Lead("n2")
		s.expectMails(time.Minute)

		s.flood(7, "gre_flood", attack.SignalEnd)
		for i := range 30 {
			s.flood(i, "dns_amplification", attack.SignalEnd)
		}
		last := s.expectMails(3*time.Minute, "[tidegate resolved] 30 DDoS incidents")[0]
		if !strings.Contains(urgent.References, first.ID) || last.References != urgent.References || strings.Count(last.Body, "It lasted") != 30 {
			t.Errorf("page = %+v\nresolved mail = %+v\nwant equal References containing %s, and \"It lasted\" 30 times in the resolved mail", urgent, last, first.ID)
		}
		if left := slices.Collect(s.State().MailedAlerts()); len(left) > 0 {
			t.Errorf("after all incidents ended: MailedAlerts() = %v, want none", left)
		}
	})
}

// TestStaffMailSubjectCountsLaterVictims checks that, when a second customer is attacked shortly
// after the first, the subjects of the following emails count both incidents.
func TestStaffMailSubjectCountsLaterVictims(t *testing.T) {
	t.Parallel()
	faketime.Test(t, func(t *testing.T) {
		s := newStaffMailFixture(t, "")
		s.flood(1, "dns_amplification", attack.SignalStart)
		s.expectMails(20*time.Second, "[tidegate info] DDoS incident: College 1")
		s.flood(2, "dns_amplification", attack.SignalStart)
		s.expectMails(70*time.Second, "[tidegate info] 2 DDoS incidents: College 2 and 1 more")
		s.flood(2, "gre_flood", attack.SignalStart)
		s.expectMails(15*time.Second, "[tidegate page] 2 DDoS incidents: College 2 and 1 more")
	})
}

// TestStaffMailFiltersBatchesAndRetriesAlerts checks the subjects of the emails that the staff
// receive with a severity filter, a failing mail server, a short incident, a flapping alert, a
// leader change and no leader.
func TestStaffMailFiltersBatchesAndRetriesAlerts(t *testing.T) {
	t.Parallel()
	// The assertions are the calls of expectMails. One without subjects checks that no mail is
	// sent.
	for _, row := range []struct {
		name     string
		severity string
		run      func(*staffMailFixture)
	}{
		{"only pages, of two victims at once", severityPage, func(s *staffMailFixture) {
			s.flood(1, "dns_amplification", attack.SignalStart)
			s.expectMails(20 * time.Second)
			s.flood(2, "gre_flood", attack.SignalStart)
			s.flood(3, "gre_flood", attack.SignalStart)
			s.expectMails(20*time.Second, "[tidegate page] College 2: GRE flood")
		}},
		{"only pages, of one victim after the other", severityPage, func(s *staffMailFixture) {
			s.flood(2, "gre_flood", attack.SignalStart)
			s.expectMails(20*time.Second, "[tidegate page] College 2: GRE flood")
			s.flood(3, "gre_flood", attack.SignalStart)
			s.expectMails(20*time.Second, "[tidegate page] College 3: GRE flood")
		}},
		{"the mail server fails for a while", "", func(s *staffMailFixture) {
			s.failure = errors.New("451 try again")
			s.flood(1, "dns_amplification", attack.SignalStart)
			s.expectMails(20 * time.Second)
			if got := len(s.nodes[0].staffMailAlerts()); got != 1 {
				s.t.Errorf("while the mail server fails: got %d staff mail alerts, want 1", got)
			}
			s.flood(1, "dns_amplification", attack.SignalEnd)
			s.expectMails(2 * time.Minute)
			s.failure = nil
			s.expectMails(2*time.Minute, "[tidegate info] DDoS incident: College 1", "[tidegate resolved]")
		}},
		{"an incident ends before its mail is sent", "", func(s *staffMailFixture) {
			s.flood(1, "dns_amplification", attack.SignalStart)
			s.expectMails(3 * time.Second)
			s.flood(1, "dns_amplification", attack.SignalEnd)
			s.expectMails(2*time.Minute, "[tidegate info] DDoS incident: College 1", "[tidegate resolved] DDoS incident: College 1")
		}},
		// Gaps of 2 and 15 seconds are too short to drop the pending mail (flapGap) or to resolve
		// the alert (resolveAfter), so only one mail is sent.
		{"an alert flaps", "", func(s *staffMailFixture) {
			s.write(&decide.FreezeRequest{})
			s.expectMails(6 * time.Second)
			s.write(&decide.UnfreezeRequest{})
			s.expectMails(2 * time.Second)
			s.write(&decide.FreezeRequest{})
			s.expectMails(4*time.Second, "[tidegate info] The cluster is frozen")
			s.write(&decide.UnfreezeRequest{})
			s.expectMails(15 * time.Second)
			s.write(&decide.FreezeRequest{})
			s.expectMails(2 * time.Minute)
		}},
		{"each node reports that there is no leader", "", func(s *staffMailFixture) {
			s.expectMails(time.Second)
			s.Lead("")
			s.expectMails(time.Minute, "[tidegate page] A tidegate node cannot find a cluster leader",
				"[tidegate page] A tidegate node cannot find a cluster leader")
		}},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			faketime.Test(t, func(t *testing.T) { row.run(newStaffMailFixture(t, row.severity)) })
		})
	}
}
