package mail

import (
	"bufio"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	netmail "net/mail"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	noc = "noc@uni-a.example"
	it  = "it@school.example"
)

// fixture is a fake two-node cluster with one router and one customer. By default the customer has
// two email contacts, whose addresses are the constants named noc and it.
type fixture struct {
	*apitest.Cluster
	t           *testing.T
	routersDown atomic.Bool // if true, no router has a BGP session
}

// newFixture returns a fixture whose clock is at 12:00 UTC. If change is not nil, it modifies the
// customer. The first mail about a mitigation is due after two minutes (record.NoticeFirst). The
// time of the state advances only with a log entry, so tests write a LeaseRequest after Advance.
func newFixture(t *testing.T, change func(*inventory.Customer)) *fixture {
	t.Helper()
	w := &fixture{Cluster: apitest.NewCluster(time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC), controller.Member{ID: "n1"}, controller.Member{ID: "n2"}), t: t}
	c := &inventory.Customer{ID: "uni-a", Name: "University A", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}, Contacts: []string{noc, "+49 30 1234567", it}}
	if change != nil {
		change(c)
	}
	w.write(&decide.FinalizeRequest{Level: policy.LevelMax})
	w.write(&decide.ApplyRequest{Documents: []inventory.Document{c, &inventory.Router{
		Name: "edge1", Address: netip.MustParseAddr("192.0.2.1"), ASN: 65010, Group: "edge", Families: []flowspec.Family{flowspec.IPv4},
		Validation: inventory.ValidationDisabled, Profile: "gobgp", MaxPrefix: 1000,
	}}})
	return w
}

func (w *fixture) write(r decide.Request) {
	w.t.Helper()
	out, err := w.Node("n1").Write(w.t.Context(), controller.Command{By: "operator/ann", Reason: "asked by the school", Request: r})
	if err != nil || out.Decision.Verdict.Kind == record.Refused {
		w.t.Fatalf("Write(%T) = %+v, %v; want an accepted request", r, out.Decision, err)
	}
}

// startRateLimit starts a manual mitigation that limits all traffic to the given prefix to 8
// Mbit/s.
func (w *fixture) startRateLimit(host string) {
	w.t.Helper()
	w.write(&decide.StartRequest{
		Targets: []netip.Prefix{netip.MustParsePrefix(host)}, Match: flowspec.Match{Family: flowspec.IPv4},
		Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}, Lifetime: 24 * time.Hour,
	})
}

// advanceTime advances both the fake clock and the time in the raft log by d. It then gives a
// running Sender three seconds to react.
func (w *fixture) advanceTime(d time.Duration) {
	w.t.Helper()
	time.Sleep(d)
	w.Advance(d)
	w.write(&decide.LeaseRequest{})
	time.Sleep(3 * time.Second)
	synctest.Wait()
}

// mailHistory returns the events in the history of M1 that record a sent or failed mail.
func (w *fixture) mailHistory() []string {
	w.t.Helper()
	m, ok := w.State().Mitigation(1)
	if !ok {
		w.t.Fatal("mitigation M1 not found in the state")
	}
	var out []string
	for _, ev := range m.History {
		if ev.What == record.EventTold || ev.What == record.EventNotTold {
			out = append(out, string(ev.What)+" "+ev.Text)
		}
	}
	return out
}

// fakeSMTPServer is an SMTP server on in-memory connections.
type fakeSMTPServer struct {
	mu            sync.Mutex // guards the fields below
	rcptReply     string     // reply to RCPT; if empty, every recipient is accepted
	hangs         bool       // if true, connections are accepted but never answered
	hangUpOn      string     // recipient at which the server closes the connection
	mails         []*netmail.Message
	commands      []string // command lines received
	greetingDelay time.Duration
}

// set sets the reply to RCPT (empty to accept every recipient), and whether the server hangs.
func (s *fakeSMTPServer) set(rcpt string, hangs bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rcptReply, s.hangs = rcpt, hangs
}

func (s *fakeSMTPServer) dial(context.Context, string, string) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ours, theirs := net.Pipe()
	if !s.hangs {
		go s.serve(theirs)
	}
	return ours, nil
}

func (s *fakeSMTPServer) serve(c net.Conn) {
	defer c.Close()
	r := bufio.NewReader(c)
	say := func(text string) { _, _ = io.WriteString(c, text+"\r\n") }
	time.Sleep(s.greetingDelay)
	say("220 mail.example.net")
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			return
		}
		s.mu.Lock()
		s.commands = append(s.commands, strings.TrimSpace(line))
		rcpt, drops := s.rcptReply, s.hangUpOn
		s.mu.Unlock()
		switch command, _, _ := strings.Cut(strings.TrimSpace(line), " "); command {
		case "EHLO":
			say("250-mail.example.net")
			say("250 AUTH PLAIN XOAUTH2")
		case "AUTH": // RFC 4616
			if strings.HasPrefix(line, "AUTH XOAUTH2 ") || strings.HasSuffix(line, " "+base64.StdEncoding.EncodeToString([]byte("\x00tidegate\x00secret"))+"\r\n") {
				say("235 welcome")
			} else {
				say("535 5.7.8 wrong password")
			}
		case "RCPT":
			if drops != "" && strings.Contains(line, drops) {
				return
			}
			if rcpt == "" {
				rcpt = "250 ok"
			}
			say(rcpt)
		case "DATA":
			say("354 go on")
			var b strings.Builder
			for line != ".\r\n" {
				if line, err = r.ReadString('\n'); err != nil {
					return
				}
				b.WriteString(line)
			}
			m, err := netmail.ReadMessage(strings.NewReader(strings.TrimSuffix(b.String(), ".\r\n")))
			if err != nil {
				say("554 " + err.Error())
				continue
			}
			s.mu.Lock()
			s.mails = append(s.mails, m)
			s.mu.Unlock()
			say("250 taken")
		default:
			say("250 ok")
		}
	}
}

// drainRecipients returns the recipients of the mails received since the previous call.
func (s *fakeSMTPServer) drainRecipients() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []string
	for _, m := range s.mails {
		out = append(out, strings.Trim(m.Header.Get("To"), "<>"))
	}
	s.mails = nil
	return out
}

// fakeResolver resolves the mail server of uni-a.example to 203.0.113.25, and fails for other
// names.
type fakeResolver struct{}

func (fakeResolver) LookupMX(_ context.Context, name string) ([]*net.MX, error) {
	if name == "uni-a.example" {
		return []*net.MX{{Host: "mx.uni-a.example."}}, nil
	}
	return nil, errors.New("no answer")
}

func (fakeResolver) LookupHost(_ context.Context, host string) ([]string, error) {
	if host == "mx.uni-a.example" {
		return []string{"203.0.113.25"}, nil
	}
	return nil, errors.New("no answer")
}

func (w *fixture) newSender(node string, s *fakeSMTPServer, address string) *Sender {
	w.t.Helper()
	texts, err := LoadTemplates("", "")
	if err != nil {
		w.t.Fatal(err)
	}
	return New(Config{Cluster: "lab", Node: node, Server: address, From: "noc@example.net", Texts: texts, Zone: time.UTC},
		Deps{Cluster: w.Node(node), Resolver: fakeResolver{}, Logger: slog.New(slog.DiscardHandler), Dial: s.dial, Unreached: w.unreached})
}

func (w *fixture) unreached(_ context.Context, _ *policy.State, ms []*record.Mitigation) map[record.MitigationID]incident.Unreached {
	out := make(map[record.MitigationID]incident.Unreached)
	for _, m := range ms {
		if w.routersDown.Load() {
			out[m.ID] = incident.Unreached{Why: "no router has a session"}
		}
	}
	return out
}

// TestMailStaysQueuedAfterWrongSMTPPassword checks that mail is sent with the right password. With
// a wrong one the notices stay queued, because an operator can correct the password.
func TestMailStaysQueuedAfterWrongSMTPPassword(t *testing.T) {
	t.Parallel()
	for password, want := range map[string][]string{"secret": {noc, it}, "wrong": nil} {
		w, s := newFixture(t, nil), &fakeSMTPServer{}
		w.startRateLimit("203.0.113.10/32")
		w.Advance(2 * time.Minute)
		w.write(&decide.LeaseRequest{})
		sender := w.newSender("n1", s, "127.0.0.1:25")
		sender.cfg.User, sender.cfg.Password = "tidegate", password
		sender.processDueMails(t.Context())
		if diff := cmp.Diff(want, s.drainRecipients()); diff != "" {
			t.Errorf("with password %q: recipients (-want +got)\n%s", password, diff)
		}
		if waits := len(slices.Collect(w.State().Notices())); (waits > 0) != (want == nil) {
			t.Errorf("with password %q: got %d queued notices, want some = %t", password, waits, want == nil)
		}
	}
}

// TestMailOutcomesAreRecordedInBatches checks that 45 mails are recorded in 5 log entries of at
// most maxBatch mails, so that a leader that fails leaves only a few mails unrecorded.
func TestMailOutcomesAreRecordedInBatches(t *testing.T) {
	t.Parallel()
	// On the real clock, a slow machine would add a log entry after each batchTime.
	faketime.Test(t, testMailOutcomesAreRecordedInBatches)
}

func testMailOutcomesAreRecordedInBatches(t *testing.T) {
	w, s := newFixture(t, nil), &fakeSMTPServer{}
	docs := make([]inventory.Document, 45)
	for i := range docs {
		docs[i] = &inventory.Customer{
			ID: inventory.CustomerID(fmt.Sprint("c", i)), Name: "C", Official: []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{20, 0, byte(i), 0}), 24)},
			Contacts: []string{fmt.Sprintf("noc@c%d.example", i)},
		}
	}
	w.write(&decide.ApplyRequest{Documents: docs})
	for i := range docs {
		w.startRateLimit(fmt.Sprintf("20.0.%d.1/32", i))
	}
	w.Advance(2 * time.Minute)
	w.write(&decide.LeaseRequest{})
	before := w.State().Index()
	if !w.newSender("n1", s, "127.0.0.1:25").processDueMails(t.Context()) {
		t.Error("processDueMails() = false, want true")
	}
	if mails, entries := len(s.drainRecipients()), w.State().Index()-before; mails != len(docs) || entries != 5 {
		t.Errorf("got %d mails in %d log entries, want %d mails in 5 entries", mails, entries, len(docs))
	}
}

// TestSenderDeliversAndRecordsOutcomes starts a mitigation with a running Sender. For various
// failures of the mail server and the routers, it checks who receives mail and which events the
// mitigation's history records.
func TestSenderDeliversAndRecordsOutcomes(t *testing.T) {
	t.Parallel()
	const local = "127.0.0.1:25"
	took := func(to string) string { return "told begun: " + to + ": mail server 127.0.0.1:25 accepted the email" }
	never := func(kind, to string) string {
		return "not-told " + kind + ": " + to + ": the mitigation ended before a router received the rules"
	}
	// A row has the address of the mail server, what happens after M1 has started, the expected
	// recipients, and the expected mail events in the history of M1.
	for _, row := range []struct {
		name, address string
		do            func(*fixture, *fakeSMTPServer)
		mails         []string
		story         []string
	}{
		{"delivered", local, func(w *fixture, _ *fakeSMTPServer) { w.advanceTime(2 * time.Minute) }, []string{noc, it}, []string{took(noc), took(it)}},
		{"not due yet", local, func(w *fixture, _ *fakeSMTPServer) { w.advanceTime(time.Minute) }, nil, nil},
		{"refused for an hour", local, func(w *fixture, s *fakeSMTPServer) {
			s.set("450 4.2.0 later", false)
			w.advanceTime(2 * time.Minute)
			w.advanceTime(time.Hour)
			s.set("", false)
			w.advanceTime(maxBackoff)
		}, []string{noc, it}, []string{took(noc), took(it)}},
		{"refused for a day", local, func(w *fixture, s *fakeSMTPServer) {
			s.set("554 5.7.1 relay access denied", false)
			w.advanceTime(2 * time.Minute)
			w.advanceTime(25 * time.Hour)
		}, nil, []string{
			"not-told begun: " + noc + ": delivery abandoned after a day: 554 5.7.1 relay access denied",
			"not-told begun: " + it + ": delivery abandoned after a day: 554 5.7.1 relay access denied",
		}},
		{"no such address", local, func(w *fixture, s *fakeSMTPServer) {
			s.set("550 5.1.1 user unknown", false)
			w.advanceTime(2 * time.Minute)
		}, nil, []string{
			"not-told begun: " + noc + ": 550 5.1.1 user unknown",
			"not-told begun: " + it + ": 550 5.1.1 user unknown",
		}},
		{"the server hangs, and recovers", local, func(w *fixture, s *fakeSMTPServer) {
			s.set("", true)
			w.advanceTime(2 * time.Minute)
			w.advanceTime(time.Hour)
			s.set("", false)
			w.advanceTime(2 * maxBackoff)
		}, []string{noc, it}, []string{took(noc), took(it)}},
		{"the server hangs up at one address", local, func(w *fixture, s *fakeSMTPServer) {
			s.mu.Lock()
			s.hangUpOn = noc
			s.mu.Unlock()
			w.advanceTime(2 * time.Minute)
			w.advanceTime(time.Minute)
		}, []string{it}, []string{took(it)}},
		{"remote server without STARTTLS", "mail.example.net:25", func(w *fixture, _ *fakeSMTPServer) { w.advanceTime(2 * time.Minute) }, nil, nil},
		{"the contact's mail server is attacked", local, func(w *fixture, _ *fakeSMTPServer) {
			// This prefix contains 203.0.113.25, the mail server of the contact noc.
			w.startRateLimit("203.0.113.24/31")
			w.advanceTime(2 * time.Minute)
		}, []string{noc, it}, []string{
			"not-told begun: " + noc + ": its mail server mx.uni-a.example (203.0.113.25) is under attack, so the email may arrive late", took(it),
		}},
		{"the rules reach a router late", local, func(w *fixture, s *fakeSMTPServer) {
			w.routersDown.Store(true)
			w.advanceTime(2 * time.Minute)
			if got := s.drainRecipients(); got != nil {
				w.t.Errorf("while no router has the rules: got mail to %v, want none", got)
			}
			w.routersDown.Store(false)
			w.advanceTime(maxCheckInterval)
		}, []string{noc, it}, []string{took(noc), took(it)}},
		{"the mitigation ends before its rules reach a router", local, func(w *fixture, _ *fakeSMTPServer) {
			w.routersDown.Store(true)
			w.advanceTime(2 * time.Minute)
			w.write(&decide.WithdrawRequest{ID: 1})
			w.advanceTime(maxCheckInterval)
			w.advanceTime(record.NoticeNext)
		}, nil, []string{never("begun", noc), never("begun", it), never("over", noc), never("over", it)}},
		{"the routers go down after the first mail", local, func(w *fixture, _ *fakeSMTPServer) {
			w.advanceTime(2 * time.Minute)
			w.routersDown.Store(true)
			w.write(&decide.WithdrawRequest{ID: 1})
			w.advanceTime(record.NoticeNext)
		}, []string{noc, it, noc, it}, []string{took(noc), took(it), strings.Replace(took(noc), "begun", "over", 1), strings.Replace(took(it), "begun", "over", 1)}},
		{"no mail server", "", func(w *fixture, _ *fakeSMTPServer) {
			w.advanceTime(2 * time.Minute)
			before := w.State().Index()
			w.advanceTime(2 * time.Hour)
			w.advanceTime(2 * time.Minute)
			if n := w.State().Index() - before; n != 3 { // two leases, and one record for both addresses
				w.t.Errorf("got %d new log entries, want 3", n)
			}
			if n := len(slices.Collect(w.State().Notices())); n > 0 {
				w.t.Errorf("got %d queued notices, want 0", n)
			}
		}, nil, nil},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			faketime.Test(t, func(t *testing.T) {
				w, s := newFixture(t, nil), &fakeSMTPServer{}
				ctx, stop := context.WithCancel(t.Context())
				ended := make(chan error, 1)
				go func() { ended <- w.newSender("n1", s, row.address).Run(ctx) }()
				w.startRateLimit("203.0.113.10/32")
				row.do(w, s)
				if diff := cmp.Diff(row.mails, s.drainRecipients()); diff != "" {
					t.Errorf("recipients (-want +got)\n%s", diff)
				}
				if diff := cmp.Diff(row.story, w.mailHistory()); diff != "" {
					t.Errorf("mail events in the history of M1 (-want +got)\n%s", diff)
				}
				stop()
				if err := <-ended; err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// TestNewLeaderMailsOnlyIfRulesReachedRouter checks that a new leader sends mail about an ended
// mitigation only if the previous leader recorded that a router received the rules.
func TestNewLeaderMailsOnlyIfRulesReachedRouter(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		down  bool
		mails []string
	}{"a router received the rules": {false, []string{noc, it}}, "no router received the rules": {true, nil}} {
		w, s := newFixture(t, nil), &fakeSMTPServer{}
		w.routersDown.Store(row.down)
		w.startRateLimit("203.0.113.10/32")
		w.newSender("n1", s, "127.0.0.1:25").recordRuleDelivery(t.Context())
		w.write(&decide.WithdrawRequest{ID: 1})
		w.routersDown.Store(false)
		w.Advance(record.NoticeNext)
		w.write(&decide.LeaseRequest{})
		// A new Sender has no local state.
		w.newSender("n1", s, "127.0.0.1:25").processDueMails(t.Context())
		if diff := cmp.Diff(row.mails, s.drainRecipients()); diff != "" {
			t.Errorf("%s: recipients (-want +got)\n%s", name, diff)
		}
		if n := len(slices.Collect(w.State().Notices())); n > 0 {
			t.Errorf("%s: got %d queued notices, want 0", name, n)
		}
	}
}

// TestResentMailKeepsMessageID checks that a mail has the same Message-ID if a second node sends it
// again because the first did not record it.
func TestResentMailKeepsMessageID(t *testing.T) {
	t.Parallel()
	w := newFixture(t, nil)
	w.startRateLimit("203.0.113.10/32")
	w.Advance(2 * time.Minute)
	w.write(&decide.LeaseRequest{})
	ids := make(map[string][]string)
	for _, node := range []string{"n1", "n2"} {
		s := &fakeSMTPServer{}
		sender := w.newSender(node, s, "127.0.0.1:25")
		// The outcome is not recorded.
		sender.sendBatch(t.Context(), w.State(), sender.cfg.dueMails(w.State()))
		for _, m := range s.mails {
			ids[m.Header.Get("To")] = append(ids[m.Header.Get("To")], m.Header.Get("Message-ID"))
		}
	}
	if len(ids) != 2 {
		t.Fatalf("Message-IDs by recipient = %v, want 2 recipients", ids)
	}
	for to, pair := range ids {
		if len(pair) != 2 || pair[0] != pair[1] || pair[0] == "" {
			t.Errorf("Message-IDs of the mails to %s = %q, want the same non-empty ID twice", to, pair)
		}
	}
}

// TestQuietHoursDelayNonUrgentNotices checks that the notices about a rate limit become due at the
// end of quiet hours, while the notice that all traffic is discarded is not delayed.
func TestQuietHoursDelayNonUrgentNotices(t *testing.T) {
	t.Parallel()
	w := newFixture(t, func(c *inventory.Customer) { c.Mail = inventory.Mail{To: []string{noc}, QuietHours: "12:00-20:00"} })
	cfg := w.newSender("n1", &fakeSMTPServer{}, "").cfg
	// look advances the clock by d, and lists the due notices with the times at which they were
	// due.
	look := func(d time.Duration) string {
		w.Advance(d)
		w.write(&decide.LeaseRequest{})
		var out []string
		for _, l := range cfg.dueMails(w.State()) {
			for _, n := range l.notices {
				out = append(out, fmt.Sprintf("%s M%d %s", l.due.Format("15:04"), n.Mitigation.ID, n.Kind))
			}
		}
		return strings.Join(out, ", ")
	}
	// The rate limit M1 lasts from 12:00 to 13:00, and the discard M2 starts at 14:00. The steps
	// below look at 19:00 and at 20:00.
	w.startRateLimit("203.0.113.10/32")
	w.Advance(time.Hour)
	w.write(&decide.WithdrawRequest{ID: 1})
	w.Advance(time.Hour)
	w.write(&decide.StartRequest{
		Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.11/32")}, Match: flowspec.Match{Family: flowspec.IPv4}, Action: attack.Action{Kind: attack.Discard}, Lifetime: 24 * time.Hour,
	})
	for _, step := range []struct {
		pass time.Duration
		want string
	}{
		{5 * time.Hour, "14:02 M2 cut-off"},
		{time.Hour, "20:00 M1 begun, 20:00 M1 over, 14:02 M2 cut-off"},
	} {
		if got := look(step.pass); got != step.want {
			t.Errorf("after another %s: due notices = %q, want %q", step.pass, got, step.want)
		}
	}
}

// TestLeaderWithoutMailServerKeepsQuietHoursMailQueued checks that a leader without a mail server
// keeps the mail of a customer with quiet hours for a day before dropping it, so that a leader with
// a mail server can still send it.
func TestLeaderWithoutMailServerKeepsQuietHoursMailQueued(t *testing.T) {
	t.Parallel()
	w := newFixture(t, func(c *inventory.Customer) { c.Mail = inventory.Mail{To: []string{noc, it}, QuietHours: "12:00-20:00"} })
	w.startRateLimit("203.0.113.10/32")
	for _, row := range []struct {
		pass time.Duration
		want int // number of dropped mails
	}{{8 * time.Hour, 0}, {17 * time.Hour, 1}} {
		w.Advance(row.pass)
		w.write(&decide.LeaseRequest{})
		sender := w.newSender("n1", &fakeSMTPServer{}, "")
		sender.cfg.Zone = nil
		if ended, open := sender.partitionDueMails(w.State()); len(ended) != row.want || len(open) != 0 {
			t.Errorf("after another %s: got %d dropped mails and %d to send, want %d and 0", row.pass, len(ended), len(open), row.want)
		}
	}
}

// deadDNS is a resolver that never answers. It counts the MX lookups.
type deadDNS struct{ lookups int }

func (d *deadDNS) LookupMX(ctx context.Context, _ string) ([]*net.MX, error) {
	d.lookups++
	<-ctx.Done()
	return nil, ctx.Err()
}

func (d *deadDNS) LookupHost(ctx context.Context, _ string) ([]string, error) { return nil, ctx.Err() }

// TestUnresponsiveResolverIsQueriedOnce checks that the Sender skips DNS after one lookup has timed
// out, and still sends all mails.
func TestUnresponsiveResolverIsQueriedOnce(t *testing.T) {
	t.Parallel()
	faketime.Test(t, func(t *testing.T) {
		w, s, dns := newFixture(t, nil), &fakeSMTPServer{}, &deadDNS{}
		w.startRateLimit("203.0.113.10/32")
		w.Advance(2 * time.Minute)
		w.write(&decide.LeaseRequest{})
		sender := w.newSender("n1", s, "127.0.0.1:25")
		sender.deps.Resolver = dns
		sender.processDueMails(t.Context())
		if diff := cmp.Diff([]string{noc, it}, s.drainRecipients()); diff != "" || dns.lookups != 1 {
			t.Errorf("got %d MX lookups, want 1; recipients (-want +got)\n%s", dns.lookups, diff)
		}
	})
}

// TestMailReportsEndOnlyAfterLastMitigationEnds checks that Mail.Over is false while the customer
// has another active mitigation, so that no mail claims that filtering has stopped.
func TestMailReportsEndOnlyAfterLastMitigationEnds(t *testing.T) {
	t.Parallel()
	w := newFixture(t, nil)
	w.startRateLimit("203.0.113.10/32")
	w.startRateLimit("203.0.113.99/32")
	for _, row := range []struct {
		ends record.MitigationID
		over bool
	}{{1, false}, {2, true}} {
		w.write(&decide.WithdrawRequest{ID: row.ends})
		w.Advance(record.NoticeNext)
		w.write(&decide.LeaseRequest{})
		letters := w.newSender("n1", &fakeSMTPServer{}, "").cfg.dueMails(w.State())
		if len(letters) == 0 {
			t.Fatalf("after withdrawing M%d: dueMails() is empty, want at least one mail", row.ends)
		}
		for _, l := range letters {
			if m := mitigationMailData(w.State(), l, time.UTC); m.Over != row.over {
				t.Errorf("after withdrawing M%d: Over = %v, want %v", row.ends, m.Over, row.over)
			}
		}
	}
}

// TestMailsAboutOneIncidentShareThread checks that the mails about one incident have the same
// In-Reply-To header even if different Senders send them, and that another incident starts a new
// thread. The body names all vectors of the incident.
func TestMailsAboutOneIncidentShareThread(t *testing.T) {
	t.Parallel()
	w := newFixture(t, func(c *inventory.Customer) { c.Contacts = []string{noc} })
	s := &fakeSMTPServer{}
	// deliver sends the due mails with a new Sender, which attributes them to the given incident.
	deliver := func(id string) {
		w.Advance(record.NoticeNext)
		w.write(&decide.LeaseRequest{})
		sender := w.newSender("n1", s, "127.0.0.1:25")
		sender.deps.IncidentOf = func(*record.Mitigation) *pb.Incident {
			return &pb.Incident{Id: id, Mitigations: []string{"M1"}, Vectors: []string{"ntp_amplification", "syn_flood"}}
		}
		sender.processDueMails(t.Context())
	}
	w.write(&decide.StartRequest{
		Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.10/32")}, Vector: "ntp_amplification", Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour,
	})
	deliver("I1")
	w.write(&decide.WithdrawRequest{ID: 1})
	deliver("I1")
	w.startRateLimit("203.0.113.11/32")
	deliver("I2")
	var threads []string
	for _, m := range s.mails {
		threads = append(threads, m.Header.Get("In-Reply-To"))
	}
	if len(threads) != 3 || threads[0] != threads[1] || threads[1] == threads[2] {
		t.Fatalf("In-Reply-To headers = %q, want 3, of which only the first two are equal", threads)
	}
	if body, err := io.ReadAll(s.mails[0].Body); err != nil || !strings.Contains(string(body), "ntp amplification, syn flood") {
		t.Errorf("body of the first mail = %q (error %v), want it to contain \"ntp amplification, syn flood\"", body, err)
	}
}
