package mail

import (
	"encoding/base64"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// withSender runs f on the fake clock, with a running Sender and one active mitigation for a
// customer who has a single contact address (the constant noc).
func withSender(t *testing.T, s *fakeSMTPServer, f func(*testing.T, *fixture, *Sender)) {
	t.Helper()
	faketime.Test(t, func(t *testing.T) {
		w := newFixture(t, func(c *inventory.Customer) { c.Contacts = []string{noc} })
		sender := w.newSender("n1", s, "127.0.0.1:25")
		var running sync.WaitGroup
		running.Go(func() { _ = sender.Run(t.Context()) }) // Run never returns an error.
		t.Cleanup(running.Wait)
		w.startRateLimit("203.0.113.10/32")
		w.advanceTime(0)
		f(t, w, sender)
	})
}

// TestSMTPRejectionIsReportedAndRetried checks that Failures reports a 5xx reply at once and a 4xx
// reply after some minutes, and that the mail is sent once the server accepts it.
func TestSMTPRejectionIsReportedAndRetried(t *testing.T) {
	t.Parallel()
	for _, reply := range []string{"554 5.7.1 relay denied", "504 5.5.2 need full name", "550 5.1.0 unknown sender", "450 4.2.0 later"} {
		s := &fakeSMTPServer{rcptReply: reply}
		withSender(t, s, func(t *testing.T, w *fixture, sender *Sender) {
			w.advanceTime(record.NoticeFirst)
			if got := sender.Failures(); (len(got) > 0) != (reply[0] == '5') {
				t.Errorf("reply %q, after the first attempt: Failures() = %v, want a failure exactly if the reply is 5xx", reply, got)
			}
			w.advanceTime(4 * time.Minute)
			if diff := cmp.Diff([]string{noc + ": " + reply}, sender.Failures()["uni-a"]); diff != "" {
				t.Errorf("reply %q: Failures() after 4 minutes (-want +got):\n%s", reply, diff)
			}
			if m, _ := w.State().Mitigation(1); len(m.History) != 2 || !strings.Contains(m.History[1].Text, reply) {
				t.Errorf("reply %q: history of M1 = %v, want 2 events, the second quoting the reply", reply, m.History)
			}
			// The server now accepts the recipient.
			s.set("", false)
			w.advanceTime(maxBackoff)
			if mails, left := s.drainRecipients(), sender.Failures(); len(mails) != 1 || len(left) > 0 {
				t.Errorf("reply %q, after the server recovered: got mail to %v and failures %v, want one mail and no failures", reply, mails, left)
			}
		})
	}
}

// TestUnknownRecipientIsReported checks that a rejected recipient appears both in Failures and in
// the mitigation's NotTold, from which the alert is built. The server does not advertise
// ENHANCEDSTATUSCODES.
func TestUnknownRecipientIsReported(t *testing.T) {
	t.Parallel()
	const reply = "550 5.1.1 no such user"
	withSender(t, &fakeSMTPServer{rcptReply: reply}, func(t *testing.T, w *fixture, sender *Sender) {
		w.advanceTime(record.NoticeFirst)
		m, _ := w.State().Mitigation(1)
		if diff := cmp.Diff([]string{noc + ": " + reply}, sender.Failures()["uni-a"]); diff != "" || !strings.Contains(m.NotTold(), reply) {
			t.Errorf("NotTold() = %q, want it to contain %q; Failures() (-want +got):\n%s", m.NotTold(), reply, diff)
		}
	})
}

// TestShortMitigationIsMailed checks that a mitigation is mailed even if it begins and ends while
// the Sender waits for a slow server to accept another mail.
func TestShortMitigationIsMailed(t *testing.T) {
	t.Parallel()
	for _, lasts := range []time.Duration{0, 8 * time.Second} {
		withSender(t, &fakeSMTPServer{greetingDelay: 45 * time.Second}, func(t *testing.T, w *fixture, _ *Sender) {
			// The mail about M1 becomes due, and the Sender waits 45 seconds for the server's
			// greeting.
			w.advanceTime(record.NoticeFirst)
			w.startRateLimit("203.0.113.11/32")
			time.Sleep(lasts)
			w.write(&decide.WithdrawRequest{ID: 2})
			w.advanceTime(record.NoticeNext)
			w.advanceTime(time.Minute)
			if m, _ := w.State().Mitigation(2); !m.Has(record.EventTold) {
				t.Errorf("mitigation lasting %s: history = %v, want a %q event", lasts, m.History, record.EventTold)
			}
		})
	}
}

// TestEndOfMitigationIsMailedOnce checks that no second mail is sent if the first one already
// reports the end of the mitigation.
func TestEndOfMitigationIsMailedOnce(t *testing.T) {
	t.Parallel()
	s := &fakeSMTPServer{}
	withSender(t, s, func(t *testing.T, w *fixture, _ *Sender) {
		// Advance moves only the cluster's clock, so M1 ends before the Sender sees the first mail
		// as due.
		w.Advance(record.NoticeFirst)
		w.write(&decide.WithdrawRequest{ID: 1})
		w.advanceTime(time.Minute)
		w.advanceTime(record.NoticeNext)
		if got := s.drainRecipients(); len(got) != 1 {
			t.Errorf("got mail to %v, want exactly one mail", got)
		}
	})
}

// TestSenderUsesXOAUTH2AndConfiguredEHLO checks that the Sender greets with the configured EHLO
// name, and authenticates by XOAUTH2 with a token obtained through the client credentials grant.
func TestSenderUsesXOAUTH2AndConfiguredEHLO(t *testing.T) {
	t.Parallel()
	login := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		const want = "client_id=app&client_secret=hush&grant_type=client_credentials&scope=https%3A%2F%2Foutlook.office365.com%2F.default"
		if err := r.ParseForm(); err != nil || r.PostForm.Encode() != want {
			t.Errorf("token request form = %q (error %v), want %q", r.PostForm.Encode(), err, want)
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"access_token": "t0", "token_type": "Bearer", "expires_in": 3599}`)
	}))
	defer login.Close()
	w, s := newFixture(t, nil), &fakeSMTPServer{}
	w.startRateLimit("203.0.113.10/32")
	w.Advance(record.NoticeFirst)
	w.write(&decide.LeaseRequest{})
	sender := w.newSender("n1", s, "127.0.0.1:25")
	sender.cfg.User, sender.cfg.Password, sender.cfg.EHLO = "noc@example.net", "hush", "n1.example.net"
	sender.cfg.OAuth = &OAuth{TokenURL: login.URL, ClientID: "app"}
	sender.processDueMails(t.Context())
	if got := s.drainRecipients(); len(got) != 2 {
		t.Fatalf("got mail to %v, want 2 mails; last server error: %v", got, sender.serverBackoff.err)
	}
	want := []string{"EHLO n1.example.net", "AUTH XOAUTH2 " + base64.StdEncoding.EncodeToString([]byte("user=noc@example.net\x01auth=Bearer t0\x01\x01"))}
	if diff := cmp.Diff(want, s.commands[:2]); diff != "" {
		t.Errorf("first two SMTP commands (-want +got):\n%s", diff)
	}
}

// TestMailWithoutItsPasswordStaysQueued checks that a leader which could not read the
// password keeps the notices, without contacting the server.
func TestMailWithoutItsPasswordStaysQueued(t *testing.T) {
	t.Parallel()
	w, s := newFixture(t, nil), &fakeSMTPServer{}
	w.startRateLimit("203.0.113.10/32")
	w.Advance(2 * time.Minute)
	w.write(&decide.LeaseRequest{})
	sender := w.newSender("n1", s, "127.0.0.1:25")
	sender.cfg.Unusable = "its secret could not be read"
	sender.processDueMails(t.Context())
	if got, queued := s.drainRecipients(), len(slices.Collect(w.State().Notices())); len(got) > 0 || queued == 0 {
		t.Errorf("recipients = %v, with %d queued notices; want no recipient, and the notices kept", got, queued)
	}
}
