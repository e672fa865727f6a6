package mail

import (
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/record"
)

// newSendingLinkFixture returns a fixture whose customer sends traffic from its link address, with
// the mails about that already queued. If change is not nil, it modifies the customer.
func newSendingLinkFixture(t *testing.T, change func(*inventory.Customer)) *fixture {
	t.Helper()
	link := netip.MustParsePrefix("198.51.100.48/31")
	w := newFixture(t, func(c *inventory.Customer) {
		c.Links = []inventory.Link{{Prefix: link, PE: "pe2", Interface: "xe-0/0/8"}}
		if change != nil {
			change(c)
		}
	})
	w.write(&decide.ReportLinksRequest{Report: links.Report{
		Day: links.DayOf(w.State().At()) - 1, Over: true, Sending: []links.Use{{Prefix: link, Bytes: 4.45e12, Services: []string{"tcp/443", "from udp/4500"}}},
	}})
	w.write(&decide.QueueLettersRequest{})
	return w
}

// TestLinkMailIsResentOnlyUntilRecorded checks that a mail about link usage is sent again, with the
// same Message-ID, if the leader failed before recording it. Once it is recorded, the next leader
// does not send it.
func TestLinkMailIsResentOnlyUntilRecorded(t *testing.T) {
	t.Parallel()
	w := newSendingLinkFixture(t, nil)
	ids := make(map[string][]string)
	take := func(s *fakeSMTPServer) (to []string) {
		for _, m := range s.mails {
			ids[m.Header.Get("To")] = append(ids[m.Header.Get("To")], m.Header.Get("Message-ID"))
		}
		return s.drainRecipients()
	}
	s := &fakeSMTPServer{}
	dies := w.newSender("n1", s, "127.0.0.1:25")
	dies.sendBatch(t.Context(), w.State(), dies.cfg.dueMails(w.State())) // The outcome is not recorded.
	// Node n2 takes over, sends both mails again and records them. Then n1 leads again.
	for _, row := range []struct {
		node string
		want []string
	}{{"n2", []string{noc, it}}, {"n1", nil}} {
		if row.node == "n2" {
			take(s)
		}
		w.Lead(row.node)
		w.newSender(row.node, s, "127.0.0.1:25").processDueMails(t.Context())
		got := take(s)
		slices.Sort(got)
		slices.Sort(row.want)
		if diff := cmp.Diff(row.want, got); diff != "" {
			t.Errorf("with leader %s: recipients (-want +got)\n%s", row.node, diff)
		}
	}
	for to, pair := range ids {
		if len(pair) != 2 || pair[0] != pair[1] || pair[0] == "" {
			t.Errorf("Message-IDs of the mails to %s = %q, want the same non-empty ID twice", to, pair)
		}
	}
	if len(ids) != 2 {
		t.Errorf("Message-IDs by recipient = %v, want 2 recipients", ids)
	}
}

// TestLinkMailIsSentDelayedOrAbandoned checks that a mail about link usage stays queued during
// quiet hours, and that the cause is recorded if the mail is abandoned.
func TestLinkMailIsSentDelayedOrAbandoned(t *testing.T) {
	t.Parallel()
	// The mail is queued at 12:00. The columns quiet and address are the customer's quiet hours and
	// the address of the mail server.
	for _, row := range []struct {
		name, quiet, address string
		do                   func(*fixture, *fakeSMTPServer)
		mails                []string
		failed               string // recorded cause of failure, or "waits" if the mail is still queued
	}{
		{"sent", "", "127.0.0.1:25", func(w *fixture, _ *fakeSMTPServer) { w.advanceTime(time.Minute) }, []string{noc}, ""},
		{"in quiet hours", "12:00-20:00", "127.0.0.1:25", func(w *fixture, _ *fakeSMTPServer) { w.advanceTime(7 * time.Hour) }, nil, "waits"},
		{"after quiet hours", "12:00-20:00", "127.0.0.1:25", func(w *fixture, _ *fakeSMTPServer) { w.advanceTime(9 * time.Hour) }, []string{noc}, ""},
		{"no such address", "", "127.0.0.1:25", func(w *fixture, s *fakeSMTPServer) {
			s.set("550 5.1.1 user unknown", false)
			w.advanceTime(time.Minute)
		}, nil, "550 5.1.1 user unknown"},
		{"the link stopped meanwhile", "12:00-20:00", "127.0.0.1:25", func(w *fixture, _ *fakeSMTPServer) {
			w.write(&decide.ReportLinksRequest{Report: links.Report{Day: links.DayOf(w.State().At()) - 1, Over: true}})
			w.advanceTime(9 * time.Hour)
		}, nil, "the email was outdated when it became due"},
		{"no mail server", "", "", func(w *fixture, _ *fakeSMTPServer) { w.advanceTime(2 * time.Hour) }, nil, "the leader has no mail server"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			faketime.Test(t, func(t *testing.T) {
				w, s := newSendingLinkFixture(t, func(c *inventory.Customer) { c.Mail = inventory.Mail{To: []string{noc}, QuietHours: row.quiet} }), &fakeSMTPServer{}
				sender := w.newSender("n1", s, row.address)
				row.do(w, s)
				sender.processDueMails(t.Context())
				if diff := cmp.Diff(row.mails, s.drainRecipients()); diff != "" {
					t.Errorf("recipients (-want +got)\n%s", diff)
				}
				for l := range w.State().Letters("uni-a") {
					got := l.Failed
					if !l.Queued.IsZero() {
						got = "waits"
					}
					if got != row.failed {
						t.Errorf("failure or queue state of the mail to %s = %q, want %q", l.Address, got, row.failed)
					}
				}
			})
		})
	}
}

// TestLinkMailIsLocalizedAndSanitized checks that a mail about link usage shows the customer's
// traffic statistics in its language. The customer's name is reduced to one line and truncated, so
// that it cannot inject headers.
func TestLinkMailIsLocalizedAndSanitized(t *testing.T) {
	t.Parallel()
	texts, err := LoadTemplates("", "")
	if err != nil {
		t.Fatal(err)
	}
	w := newSendingLinkFixture(t, nil)
	c, _ := w.State().Customer("uni-a")
	// The fixture's link has sent 4.45 TB in a day, which is a mean of 412 Mbit/s.
	for _, row := range []struct{ name, customer, language, kind, subject, body string }{
		{"English", "University A", "", record.LetterFirst, "University A sends traffic from the address of its link", "Sends:           412Mbps (mean of 2026-11-30)"},
		{"French", "Université A", "fr", record.LetterFirst, "Université A émet depuis l'adresse de son lien", "Débit :            412Mbps (moyenne du 2026-11-30)"},
		{"a language without a template", "Universität Ä", "de", record.LetterReminder, "Reminder: Universität Ä sends traffic from the address of its link", "Services on it:  udp/4500"},
		{"markup", "<script>alert(1)</script>", "fr", record.LetterReminder, "Rappel : <script>alert(1)</script> émet depuis l'adresse de son lien", "Connexions vers :  tcp/443"},
		{"a header", "A\r\nBcc: all@example.net", "", record.LetterFirst, "A Bcc: all@example.net sends traffic from the address of its link", "198.51.100.48/31 (pe2 xe-0/0/8)"},
		{"long", strings.Repeat("é", 200), "", record.LetterClean, "Thank you: " + strings.Repeat("é", 79) + "… no longer sends from its link", "You do not need to do anything else."},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			named := *c
			named.Name, named.Mail.Language = row.customer, row.language
			got := texts.RenderLinkMail(w.State(), &named, row.kind, slog.New(slog.DiscardHandler))
			if got.Subject != row.subject {
				t.Errorf("subject %q, want %q", got.Subject, row.subject)
			}
			if !strings.Contains(got.Body, row.body) || strings.Contains(got.Body, "<no value>") || strings.Contains(got.Body, "\n\n\n") {
				t.Errorf("body:\n%s\nwant it to contain %q, and neither \"<no value>\" nor two consecutive blank lines", got.Body, row.body)
			}
		})
	}
}

// TestLinkMailUsesLowerBoundAndPastTense checks that the mail gives the rate as a lower bound if
// the sampling rate is unknown, and uses the past tense if the link did not send on the latest day.
func TestLinkMailUsesLowerBoundAndPastTense(t *testing.T) {
	t.Parallel()
	link := netip.MustParsePrefix("198.51.100.48/31")
	w := newFixture(t, func(c *inventory.Customer) { c.Links = []inventory.Link{{Prefix: link}} })
	// The link sent 216 MB (a mean of 20 kbit/s) two days ago, and nothing yesterday.
	day := links.DayOf(w.State().At()) - 2
	w.write(&decide.ReportLinksRequest{Report: links.Report{Day: day, Over: true, Sending: []links.Use{{Prefix: link, Bytes: 216e6, Basis: links.Unscaled}}}})
	w.write(&decide.ReportLinksRequest{Report: links.Report{Day: day + 1, Over: true}})
	texts, err := LoadTemplates("", "")
	if err != nil {
		t.Fatal(err)
	}
	l, _ := w.State().Link(link)
	body := texts.RenderLinkMail(w.State(), l.Customer, record.LetterFirst, slog.New(slog.DiscardHandler)).Body
	if !strings.Contains(body, "at least 20kbps") || !strings.Contains(body, day.String()+" or earlier") || !strings.Contains(body, "its link on "+day.String()) || strings.Contains(body, "sends") {
		t.Errorf("body:\n%s\nwant it to contain \"at least 20kbps\", \"or earlier\" and \"its link on %s\", but not \"sends\"", body, day)
	}
}

// TestOnlyLinkUsageSendsNoEmailAboutAttacks checks that a Sender that is restricted to link usage
// sends the requested email, but none about an attack on the link.
func TestOnlyLinkUsageSendsNoEmailAboutAttacks(t *testing.T) {
	t.Parallel()
	w := newSendingLinkFixture(t, func(c *inventory.Customer) { c.Mail = inventory.Mail{To: []string{noc}} })
	w.write(&decide.MailedRequest{Attack: links.Attack{Link: netip.MustParsePrefix("198.51.100.48/31"), Began: w.State().At()}})
	if queued := slices.Collect(w.State().QueuedLetters()); len(queued) != 2 {
		t.Fatalf("queued emails = %v, want one about usage and one about the attack", queued)
	}
	s := &fakeSMTPServer{}
	sender := w.newSender("n1", s, "127.0.0.1:25")
	sender.cfg.OnlyLinkUsage = true
	sender.processDueMails(t.Context())
	if len(s.mails) != 1 || !strings.Contains(s.mails[0].Header.Get("Subject"), "sends traffic") {
		t.Errorf("sent %d emails, want only the one about usage", len(s.mails))
	}
	if sender.cfg.sends(&customerMail{}) {
		t.Error("sends(email about a mitigation) = true, want false")
	}
}
