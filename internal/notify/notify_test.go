package notify

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/signing"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

func prefixes(texts ...string) (out []netip.Prefix) {
	for _, t := range texts {
		out = append(out, netip.MustParsePrefix(t))
	}
	return out
}

// fixture is a fake two-node cluster with two customers, one router and a policy that discards DNS
// amplification, together with an incident store. Node n1 is the initial leader.
type fixture struct {
	*apitest.Cluster
	t     *testing.T
	store *incident.Store
	seq   uint64
}

// newFixture returns a fixture whose clock is at 03:02 UTC. Customer uni-a has 203.0.113.0/24 and
// the link 100.64.0.0/30, and uni-b has 198.51.100.0/24. A mitigation of more than 8 addresses
// waits up to 15 minutes for approval. The others start at once and last an hour.
func newFixture(t *testing.T) *fixture {
	t.Helper()
	w := &fixture{
		Cluster: apitest.NewCluster(time.Date(2026, 12, 1, 3, 2, 0, 0, time.UTC), controller.Member{ID: "n1"}, controller.Member{ID: "n2"}),
		t:       t,
		store:   incident.New(incident.Config{}),
	}
	w.write(&decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.Customer{
			ID: "uni-a", Name: "University A", Official: prefixes("203.0.113.0/24"), Contacts: []string{"noc@uni-a.example"},
			Links: []inventory.Link{{Prefix: netip.MustParsePrefix("100.64.0.0/30"), PE: "pe1", Interface: "xe-0/0/1", State: inventory.LinkInUse}},
		},
		&inventory.Customer{ID: "uni-b", Name: "University B", Official: prefixes("198.51.100.0/24")},
		&inventory.Policy{Name: "dns", Vectors: []attack.Vector{attack.VectorDNSAmplification}, Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour},
		&inventory.Router{
			Name: "edge1", Address: netip.MustParseAddr("192.0.2.1"), ASN: 65010, Group: "edge", Families: []flowspec.Family{flowspec.IPv4},
			Validation: inventory.ValidationDisabled, Profile: "gobgp", MaxPrefix: 1000,
		},
		&inventory.Safeguards{
			Name: "default", WidestIPv4: 24, WidestIPv6: 48, MaxPieces: 32, MaxMitigations: 100, DefaultLifetime: time.Hour, MaxLifetime: 24 * time.Hour,
			MaxRemovedLinksPercent: 2, ApprovalAddresses: 8,
		},
	}})
	return w
}

func (w *fixture) write(r decide.Request) {
	w.t.Helper()
	out, err := w.Node("n1").Write(w.t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: r})
	if err != nil || out.Decision.Verdict.Kind == record.Refused {
		w.t.Fatalf("Write(%T) = %+v, %v; want an accepted request", r, out.Decision, err)
	}
}

// sendSignal sends a detector's attack signal to the leader, and adds it with its verdict to the
// incident store.
func (w *fixture) sendSignal(id string, v attack.Vector, gigabits float64, kind attack.SignalKind, targets ...string) {
	w.t.Helper()
	w.seq++
	s := attack.Signal{Source: "flowmon", AttackID: id, Seq: w.seq, Kind: kind, Vector: v, Targets: prefixes(targets...), BitsPerSecond: gigabits * 1e9, Confidence: 1}
	leader, _, _ := w.Node("n1").Leader()
	verdicts, err := w.Node(leader.ID).Report(w.t.Context(), "detector/flowmon", []attack.Signal{s})
	if err != nil {
		w.t.Fatal(err)
	}
	w.store.Add(w.State(), &s, verdicts[0], w.State().At(), incident.Facts{})
}

// recordCounters records router counters for a mitigation for the given number of steps. In each
// step, 1 Gbit/s matches the rules, and the argument passed is the share of it that gets through.
func (w *fixture) recordCounters(id record.MitigationID, passed float64, steps int) {
	for i := range steps {
		w.store.RecordStep(w.State(), map[record.MitigationID]incident.Count{id: {Met: 1e9, Passed: passed * 1e9}}, w.State().At().Add(time.Duration(i+1)*incident.Step))
	}
}

// TestAlertQuotesOperatorReasonVerbatim checks that the alert about a frozen cluster quotes the
// operator's reason without rounding a rate in it.
func TestAlertQuotesOperatorReasonVerbatim(t *testing.T) {
	t.Parallel()
	const typed = "work on the 2.048Mbps line"
	w := newFixture(t)
	_, err := w.Node("n1").Write(t.Context(), controller.Command{By: "operator/ann", Reason: typed, Request: &decide.FreezeRequest{}})
	if err != nil {
		t.Fatal(err)
	}
	alerts := conditionAlerts(w.State(), w.store, w.State().At())
	if !slices.ContainsFunc(alerts, func(a Alert) bool { return strings.Contains(a.Annotations["description"], typed) }) {
		t.Errorf("alerts = %+v, want one whose description contains %q", alerts, typed)
	}
}

// TestEachConditionRaisesItsAlert checks the severity, incident label and summary of the alerts
// that fire after each scenario. It ignores the heartbeat.
func TestEachConditionRaisesItsAlert(t *testing.T) {
	t.Parallel()
	const start = attack.SignalStart
	// Only DNS amplification has a policy. A /32 is mitigated at once as M1, whereas a /28 needs
	// approval. The third argument of sendSignal is the attack's rate in Gbit/s.
	for _, row := range []struct {
		name string
		do   func(*fixture)
		want []string
	}{
		{"nothing happens", func(*fixture) {}, nil},
		{"an attack is mitigated", func(w *fixture) { w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.10/32") }, nil},
		{"approval is awaited", func(w *fixture) { w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.0/28") }, []string{
			"page customer uni-a: University A: DNS amplification 42Gbps, 100 % gets through. Approve discard by 03:17 UTC.",
		}},
		// The counters show a leak once more than 5 % has passed in three consecutive steps.
		{"too much of the attack passes for three steps", func(w *fixture) {
			w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.10/32")
			w.recordCounters(1, 0.08, 3)
		}, []string{"page customer uni-a: University A: DNS amplification 42Gbps, 8 % gets through M1."}},
		{"a large attack is only observed", func(w *fixture) {
			s := attack.Signal{Source: "flowmon", AttackID: "a", Vector: "udp_flood", Targets: prefixes("203.0.113.10/32"), BitsPerSecond: 40e9}
			w.store.Add(w.State(), &s, record.Verdict{Kind: record.Observed, Reason: reason.PolicyObserves.Textf("so it is")}, w.State().At(), incident.Facts{})
		}, []string{"info customer uni-a: University A: UDP flood 40Gbps, observed but not mitigated."}},
		{"flow analysis estimates a leak and collateral damage", func(w *fixture) {
			w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.10/32")
			w.store.PublishEffects(incident.Effects{Attacks: map[incident.Key]*incident.Effect{{Source: "flowmon", ID: "a"}: {
				Bits: 9e9, Passed: 0.4, PassedVector: "syn_flood", Leaks: true, Harms: true, HarmedBy: 1, Service: "udp/53 replies", ServiceLost: 0.98,
			}}})
		}, []string{
			"page customer uni-a: University A: DNS amplification 9Gbps, M1 lets 40 % through (estimate), mostly SYN flood.",
			"page customer uni-a: University A: M1 drops 98 % of legitimate udp/53 replies (estimate).",
		}},
		{"a manual rule without a signal leaks and blocks a service", func(w *fixture) {
			w.write(&decide.StartRequest{Targets: prefixes("203.0.113.10/32"), Vector: "dns_amplification"})
			w.store.PublishEffects(incident.Effects{Mitigations: map[record.MitigationID]*incident.Effect{1: {
				Passed: incident.Unknown, PassedBits: 2e9, Leaks: true, Harms: true, HarmedBy: 1, Service: "udp/53 replies", ServiceLost: 1,
			}}})
		}, []string{
			"page customer uni-a: University A: M1 lets 2Gbps through (estimate).",
			"info customer uni-a: University A: M1 drops 100 % of legitimate udp/53 replies (estimate).",
		}},
		{"the rules drop traffic that may be legitimate", func(w *fixture) {
			w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.10/32")
			w.store.PublishEffects(incident.Effects{Mitigations: map[record.MitigationID]*incident.Effect{1: {Doubtful: 2e8}}})
		}, []string{"info customer uni-a: University A: M1 drops 200Mbps of new traffic that may be legitimate (estimate)."}},
		{"too much of the attack passes for only two steps", func(w *fixture) {
			w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.10/32")
			w.recordCounters(1, 0.08, 2)
		}, nil},
		{"only a small share of the attack passes", func(w *fixture) {
			w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.10/32")
			w.recordCounters(1, 0.04, 5)
		}, nil},
		{"no policy matches the attack", func(w *fixture) {
			w.sendSignal("a", "gre_flood", 1, start, "203.0.113.10/32")
			w.sendSignal("b", "udp_flood", 3, start, "203.0.113.11/32")
		}, []string{"page customer uni-a: University A: UDP flood 3Gbps, not mitigated."}},
		{"no router receives the rules", func(w *fixture) {
			w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.10/32")
			w.store.SetUndeliveredMitigations(map[record.MitigationID]incident.Unreached{1: {Why: "no router has a session (M1 is for edge1)"}}, w.State().At())
		}, []string{"page customer uni-a: University A: DNS amplification 42Gbps, not mitigated: no router has a session (M1 is for edge1)."}},
		{"a session is lost for a moment", func(w *fixture) {
			w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.10/32")
			now := w.State().At()
			w.store.SetUndeliveredMitigations(map[record.MitigationID]incident.Unreached{1: {Since: now.Add(-20 * time.Second), Why: "no router has a session (M1 is for edge1)"}}, now)
		}, nil},
		{"a link is attacked", func(w *fixture) { w.sendSignal("a", "udp_flood", 2, start, "100.64.0.2/32") }, []string{
			"page customer uni-a: University A: its link 100.64.0.0/30 is under attack, UDP flood 2Gbps. Filter it on the routers.",
		}},
		{"one attack awaits approval and another is unmitigated", func(w *fixture) {
			w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.0/28")
			w.sendSignal("b", "udp_flood", 3, start, "203.0.113.77/32")
		}, []string{
			"page customer uni-a: University A: DNS amplification 42Gbps, 100 % gets through. Approve discard by 03:17 UTC.",
			"page customer uni-a: University A: UDP flood 3Gbps, not mitigated.",
		}},
		{"two customers", func(w *fixture) {
			w.sendSignal("a", "gre_flood", 1, start, "203.0.113.10/32")
			w.sendSignal("b", "gre_flood", 1, start, "198.51.100.10/32")
		}, []string{
			"page customer uni-a: University A: GRE flood 1Gbps, not mitigated.",
			"page customer uni-b: University B: GRE flood 1Gbps, not mitigated.",
		}},
		{"the attack has ended", func(w *fixture) {
			w.sendSignal("a", "gre_flood", 1, start, "203.0.113.10/32")
			w.sendSignal("a", "", 0, attack.SignalEnd)
		}, nil},
		{"an operator withdrew the mitigation", func(w *fixture) {
			w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.10/32")
			w.write(&decide.WithdrawRequest{ID: 1})
			w.sendSignal("a", "dns_amplification", 43, attack.SignalUpdate, "203.0.113.10/32")
		}, nil},
		{"the approval request expired", func(w *fixture) {
			w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.0/28")
			w.Advance(16 * time.Minute)
			w.write(&decide.ExpireRequest{})
		}, []string{"page customer uni-a: University A: DNS amplification 42Gbps, not mitigated."}},
		{"the mitigation expired without further signals", func(w *fixture) {
			w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.10/32")
			w.Advance(61 * time.Minute)
			w.write(&decide.ExpireRequest{})
		}, nil},
		{"an operator rejected the mitigation", func(w *fixture) {
			w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.0/28")
			w.write(&decide.RejectRequest{Mitigation: 1})
			w.sendSignal("a", "dns_amplification", 43, attack.SignalUpdate, "203.0.113.0/28")
		}, nil},
		{"the detector of a mitigated attack is quarantined", func(w *fixture) {
			w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.10/32")
			w.write(&decide.QuarantineRequest{Source: "flowmon"})
			w.sendSignal("a", "dns_amplification", 43, attack.SignalUpdate, "203.0.113.10/32")
		}, nil},
		{"mail to a customer contact failed", func(w *fixture) {
			w.sendSignal("a", "dns_amplification", 42, start, "203.0.113.10/32")
			for n := range w.State().Notices() {
				w.write(&decide.MailedRequest{Mails: []record.Mailed{{Notices: []record.NoticeKey{n.Key()}, Address: "noc@uni-a.example", What: record.EventNotTold, Text: "why"}}})
			}
		}, []string{"info customer uni-a: University A: email to a contact has failed or is delayed. Call the customer."}},
		{"the cluster is frozen", func(w *fixture) { w.write(&decide.FreezeRequest{}) }, []string{"info freeze: The cluster is frozen: policies start no mitigations."}},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			row.do(w)
			var got []string
			for _, a := range append(conditionAlerts(w.State(), w.store, w.State().At()), New(Config{}, Deps{}).customerMailAlerts(w.State())...) {
				if a.Labels["alertname"] != Heartbeat {
					got = append(got, a.Labels["severity"]+" "+a.Labels["incident"]+": "+a.Annotations["summary"])
				}
			}
			if diff := cmp.Diff(row.want, got); diff != "" {
				t.Errorf("alerts (-want +got)\n%s", diff)
			}
		})
	}
}

// fakeAlertmanager is an http.RoundTripper that records the alerts posted to it, each with its
// arrival time, its incident label and the time until it expires.
type fakeAlertmanager struct {
	mu       sync.Mutex
	received []string
	began    time.Time
}

func (r *fakeAlertmanager) RoundTrip(req *http.Request) (*http.Response, error) {
	var all []Alert
	if err := json.NewDecoder(req.Body).Decode(&all); err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, a := range all {
		r.received = append(r.received, fmt.Sprintf("%3.0fs %s until %+.0fs", time.Since(r.began).Seconds(), a.Labels["incident"], time.Until(a.EndsAt).Seconds()))
	}
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
}

// drain returns the alerts received since the previous call, in sorted order.
func (r *fakeAlertmanager) drain() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := r.received
	r.received = nil
	slices.Sort(out)
	return out
}

// TestNotifierSendsResendsAndResolvesAlerts checks when a running Notifier posts alerts to
// Alertmanager. The leader posts changes at once and repeats firing alerts periodically. A follower
// posts only the alert that there is no leader.
func TestNotifierSendsResendsAndResolvesAlerts(t *testing.T) {
	t.Parallel()
	faketime.Test(t, func(t *testing.T) {
		w, r := newFixture(t), &fakeAlertmanager{began: time.Now()}
		n := New(Config{Cluster: "lab", Node: "n1", Receivers: []Receiver{Alertmanager("http://127.0.0.1:9093", "")}}, Deps{
			Cluster: w.Node("n1"), Unready: func() []string { return nil }, Traffic: w.store, Logger: slog.New(slog.DiscardHandler), Client: &http.Client{Transport: r},
		})
		ended := make(chan error, 1)
		go func() { ended <- n.Run(t.Context()) }()
		// step waits for d, and checks the alerts posted in that time. In "16s heartbeat until
		// +60s", the first number is the time of arrival and the second the alert's remaining
		// lifetime, which is negative for a resolved alert.
		step := func(name string, d time.Duration, want ...string) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if diff := cmp.Diff(want, r.drain()); diff != "" {
				t.Errorf("%s: received alerts (-want +got)\n%s", name, diff)
			}
		}
		step("first evaluation", time.Second, "  0s heartbeat until +60s")
		step("a firing alert is resent", 16*time.Second, " 16s heartbeat until +60s")
		w.write(&decide.FreezeRequest{})
		step("a new alert is sent at once", 2*time.Second, " 18s freeze until +300s", " 18s heartbeat until +60s")
		w.write(&decide.UnfreezeRequest{})
		step("a resolved alert is sent at once", 2*time.Second, " 20s freeze until -3s", " 20s heartbeat until +60s")
		w.sendSignal("a", "gre_flood", 1, attack.SignalStart, "203.0.113.10/32")
		w.Lead("n2")
		step("a follower sends nothing", 20*time.Second)
		w.Lead("")
		step("no leader for 15 s", 24*time.Second, " 54s no leader until +300s")
	})
}

// TestAlertsLinkToWebUI checks that an alert links to its incident in the web UI, or else to the
// start page. Alerts have no link if Config.Pages is empty.
func TestAlertsLinkToWebUI(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.sendSignal("a", "dns_amplification", 42, attack.SignalStart, "203.0.113.0/28")
	w.sendSignal("b", "gre_flood", 1, attack.SignalStart, "198.51.100.10/32")
	w.store.Tick(w.State(), true, w.State().At())
	incidents := groupByVictim(w.store.Snapshot())
	const site = "https://tidegate.example.net"
	// The keys are values of Config.Pages. The heartbeat alert has no incident.
	for pages, want := range map[string][]string{
		site + "/": {
			site + "/",
			site + "/incidents/" + incidents["customer uni-a"][0].GetId(), site + "/incidents/" + incidents["customer uni-b"][0].GetId(),
		},
		"": {""},
	} {
		n := New(Config{Cluster: "lab", Node: "n1", Pages: pages}, Deps{Cluster: w.Node("n1"), Unready: func() []string { return nil }, Traffic: w.store, Logger: slog.New(slog.DiscardHandler)})
		n.evaluateAndSend(t.Context(), w.State().At())
		slices.Sort(want)
		var got []string
		for _, a := range n.sent {
			got = append(got, a.Page)
		}
		slices.Sort(got)
		if diff := cmp.Diff(want, slices.Compact(got)); diff != "" {
			t.Errorf("with Pages %q: alert links (-want +got)\n%s", pages, diff)
		}
	}
}

// TestPostDoesNotFollowRedirects checks that alerts and the bearer token are sent only to the
// configured URL, and that a redirect is an error.
func TestPostDoesNotFollowRedirects(t *testing.T) {
	t.Parallel()
	var token string
	elsewhere := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the redirect target received a request, want none") }))
	defer elsewhere.Close()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token = r.Header.Get("Authorization")
		http.Redirect(w, r, elsewhere.URL, http.StatusTemporaryRedirect)
	}))
	defer s.Close()
	err := New(Config{}, Deps{}).post(t.Context(), &receiver{Receiver: Alertmanager(s.URL, "secret")}, []byte("[]"))
	if err == nil || !strings.Contains(err.Error(), "307") || token != "Bearer secret" {
		t.Errorf("post() = %v with Authorization %q, want an error containing 307 and \"Bearer secret\"", err, token)
	}
}

// TestPostUsesBasicAuthentication checks that a request to a receiver carries its configured user
// and password, even if the password contains a colon.
func TestPostUsesBasicAuthentication(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "tidegate" || password != "p:w" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer s.Close()
	if err := New(Config{}, Deps{}).post(t.Context(), &receiver{Receiver: Receiver{URL: s.URL, User: "tidegate", Password: "p:w"}}, []byte("[]")); err != nil {
		t.Error(err)
	}
}

// TestLogOmitsPathAndQueryOfReceiver checks that a failed delivery logs only the receiver's host,
// because chat services put their tokens into the URL.
func TestLogOmitsPathAndQueryOfReceiver(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer s.Close()
	var logged strings.Builder
	n := New(Config{Receivers: []Receiver{{URL: s.URL + "/hooks/in-path?token=in-query"}}}, Deps{Logger: slog.New(slog.NewTextHandler(&logged, nil))})
	n.postToReceivers(t.Context(), map[string]Alert{"heartbeat": heartbeatAlert()}, nil)
	if got := logged.String(); !strings.Contains(got, s.Listener.Addr().String()) || strings.Contains(got, "in-path") || strings.Contains(got, "in-query") {
		t.Errorf("log = %q, want the host without the path and the query", got)
	}
}

// TestPostSignsBodyWithReceiverKey checks that a webhook can verify the signature of a request if
// and only if it has the same key as the sender.
func TestPostSignsBodyWithReceiverKey(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil || r.Header.Get(signing.SignatureHeader) != signing.Sign([]byte("key"), r.Header.Get(signing.TimestampHeader), body) {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer s.Close()
	for key, good := range map[string]bool{"key": true, "another": false} {
		if err := New(Config{}, Deps{}).post(t.Context(), &receiver{Receiver: Receiver{URL: s.URL, Key: key}}, []byte("[]")); (err == nil) != good {
			t.Errorf("post() with key %q = %v, want success = %t", key, err, good)
		}
	}
}
