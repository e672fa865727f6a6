package scrubber

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestHealthCheckReportsCauseOfFailure checks that Probe succeeds for a healthy HTTP or TCP
// endpoint. For an error status, a redirect, a timeout, a dropped connection, an invalid URL or an
// untrusted certificate, it must return a short error without addresses.
func TestHealthCheckReportsCauseOfFailure(t *testing.T) {
	t.Parallel()
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/busy":
			w.WriteHeader(http.StatusServiceUnavailable)
		case "/moved":
			http.Redirect(w, r, "/", http.StatusFound)
		case "/hangs":
			<-r.Context().Done()
		case "/drops":
			panic(http.ErrAbortHandler)
		}
	})
	plain, secure := httptest.NewServer(handler), httptest.NewTLSServer(handler)
	defer plain.Close()
	defer secure.Close()
	for url, want := range map[string]string{
		plain.URL: "<nil>", "tcp://" + plain.Listener.Addr().String(): "<nil>",
		plain.URL + "/busy": "HTTP status 503", plain.URL + "/moved": "HTTP status 302", plain.URL + "/hangs": "timeout",
		plain.URL + "/drops": "no valid HTTP response", plain.URL + "/%zz": "invalid URL", secure.URL: "TLS certificate not trusted for this address",
	} {
		limit := time.Minute
		if want == "timeout" {
			limit = 50 * time.Millisecond
		}
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		if got := fmt.Sprint(Probe(ctx, inventory.HealthCheck{URL: url})); got != want {
			t.Errorf("Probe(%s) = %s, want %s", url, got, want)
		}
		cancel()
	}
}

// TestProbeEndsStalledHandshake checks that a canceled Probe closes its connection during the TLS
// handshake. Otherwise each check would leak a connection to a scrubber that accepts and then
// hangs.
func TestProbeEndsStalledHandshake(t *testing.T) {
	t.Parallel()
	ln, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- Probe(ctx, inventory.HealthCheck{URL: "https://" + ln.Addr().String()}) }()
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute)) // only reached if the test fails
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		t.Fatalf("reading the ClientHello: %v", err)
	}
	cancel()
	if err := <-result; err == nil {
		t.Error("canceled Probe() = nil, want an error")
	}
	if _, err := io.Copy(io.Discard, conn); err != nil {
		t.Errorf("after the cancellation: read error %v, want the connection closed", err)
	}
}

// fakeCluster is a node with a fixed State.
type fakeCluster struct {
	state *policy.State
	leads atomic.Bool

	mu     sync.Mutex // guards checks
	checks []record.ScrubberCheck
}

func (c *fakeCluster) State() *policy.State { return c.state }

func (c *fakeCluster) Leader() (controller.Member, bool, bool) {
	return controller.Member{}, c.leads.Load(), true
}

func (c *fakeCluster) ReportScrubbers(checks []record.ScrubberCheck, _ []record.DiversionRate) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checks = checks
}

func (c *fakeCluster) results() (out string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, check := range c.checks {
		out += fmt.Sprintf("%s %d %q;", check.Name, check.Count, check.Problem)
	}
	return out
}

func stateOf(t *testing.T, changes ...policy.Change) *policy.State {
	t.Helper()
	st, err := policy.NewState().Apply(policy.Entry{Index: 1, At: time.Now()}, changes)
	if err != nil {
		t.Fatal(err)
	}
	return st
}

func putScrubber(name string) policy.Change {
	return &policy.PutDocument{Document: &inventory.Scrubber{Name: name, Capacity: 10e9 / 8, HealthCheck: inventory.HealthCheck{URL: name}}}
}

func TestFailedCheckLogsOnlyHost(t *testing.T) {
	var log strings.Builder
	w := NewWatcher(Deps{
		Probe:  func(context.Context, inventory.HealthCheck) error { return errors.New("refused") },
		Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})
	check := inventory.HealthCheck{URL: "https://192.0.2.50/hunter2?token=hunter2"}
	state := &checkState{check: record.ScrubberCheck{Name: "dc1", URL: check.URL}}
	for range record.FailedChecks {
		w.runCheck(t.Context(), state, check)
	}
	if got := log.String(); !strings.Contains(got, "192.0.2.50") || strings.Contains(got, "hunter2") {
		t.Errorf("log = %q, want the host without the path and the query", got)
	}
}

// TestLeaderCountsConsecutiveScrubberChecks checks that only the leader probes, that a hanging
// check does not delay the others, and that the count of consecutive results restarts when the
// result changes or a new term begins.
func TestLeaderCountsConsecutiveScrubberChecks(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := &fakeCluster{state: stateOf(t, putScrubber("a"), putScrubber("hangs"))}
		var broken atomic.Bool
		probe := func(ctx context.Context, check inventory.HealthCheck) error {
			switch {
			case check.URL == "hangs":
				<-ctx.Done()
				return errors.New("timeout")
			case broken.Load():
				return errors.New("refused")
			}
			return nil
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go NewWatcher(Deps{Cluster: c, Traffic: incident.New(incident.Config{}), Probe: probe, Logger: slog.New(slog.DiscardHandler)}).Run(ctx) //nolint:errcheck // always nil
		time.Sleep(tick / 2)
		// The steps run in order. Each result is a scrubber's name, its number of consecutive equal
		// results, and its problem. A follower leaves the last report unchanged.
		for _, step := range []struct {
			leads, broken bool
			lasts         time.Duration
			want          string
		}{
			{false, false, 5 * time.Second, ""},
			{true, false, 5500 * time.Millisecond, `a 3 "";hangs 2 "timeout";`},
			{true, true, 2 * time.Second, `a 1 "refused";hangs 3 "timeout";`},
			{false, true, 5 * time.Second, `a 1 "refused";hangs 3 "timeout";`},
			{true, true, time.Second, `a 1 "refused";hangs 0 "";`},
		} {
			c.leads.Store(step.leads)
			broken.Store(step.broken)
			time.Sleep(step.lasts)
			if got := c.results(); got != step.want {
				t.Fatalf("after %s with leads = %t, broken = %t: results = %q, want %q", step.lasts, step.leads, step.broken, got, step.want)
			}
		}
	})
}

func diversion(id record.MitigationID, target string, standby reason.Code) *policy.PutMitigation {
	at := []netip.Prefix{netip.MustParsePrefix(target)}
	return &policy.PutMitigation{Mitigation: &record.Mitigation{
		ID: id, Phase: record.Active, Customer: "uni", Targets: at, Cut: record.Cut{Pieces: at}, Action: attack.Scrub("a"),
		Diversion: record.Diversion{Scrubber: "a", Standby: reason.Reason{Code: standby}},
	}}
}

// TestDiversionRatesCountEachAttackOnce checks that each attack counts toward one diversion, that
// overlapping reports from two detectors are not added up, and that a discarded attack does not
// count. A diversion without attacks gets the rate 0 only once the list of attacks is complete.
func TestDiversionRatesCountEachAttackOnce(t *testing.T) {
	t.Parallel()
	discard := diversion(5, "203.0.113.1/32", "")
	discard.Mitigation.Action, discard.Mitigation.Diversion = attack.Action{Kind: attack.Discard}, record.Diversion{}
	st := stateOf(t, putScrubber("a"), &policy.PutDocument{Document: &inventory.Customer{ID: "uni", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}}},
		diversion(1, "203.0.113.0/28", ""), diversion(2, "203.0.113.1/32", ""), diversion(3, "203.0.113.64/32", reason.ScrubberFull), diversion(4, "203.0.113.99/32", ""),
		discard, &policy.PutAttack{Attack: record.Attack{Source: "x", AttackID: "discarded", Mitigation: 5}})
	book := incident.New(incident.Config{})
	for _, a := range []struct {
		source, id, target string
		bits               float64
	}{
		{"x", "one", "203.0.113.1/32", 80},
		{"x", "two", "203.0.113.2/32", 160},
		{"y", "both", "203.0.113.0/30", 200},
		{"x", "discarded", "203.0.113.1/32", 8000},
		{"x", "waits", "203.0.113.64/32", 800},
		{"x", "elsewhere", "203.0.113.200/32", 8000},
	} {
		sig := &attack.Signal{Source: a.source, AttackID: a.id, Kind: attack.SignalStart, Targets: []netip.Prefix{netip.MustParsePrefix(a.target)}, BitsPerSecond: a.bits}
		book.Add(st, sig, record.Verdict{}, time.Now(), incident.Facts{})
	}
	// The rates are in bytes per second. M1 gets the 80 + 160 bit/s of detector x, which exceed the
	// 200 of detector y. M3, which is on standby, gets 800 bit/s.
	want := []record.DiversionRate{{ID: 1, Rate: 30}, {ID: 3, Rate: 100}}
	if diff := cmp.Diff(want, diversionRates(st, book, false, time.Now())); diff != "" {
		t.Errorf("diversionRates() with an incomplete list of attacks (-want +got):\n%s", diff)
	}
	want = []record.DiversionRate{want[0], {ID: 2}, want[1], {ID: 4}}
	if diff := cmp.Diff(want, diversionRates(st, book, true, time.Now())); diff != "" {
		t.Errorf("diversionRates() with a complete list of attacks (-want +got):\n%s", diff)
	}
}

// TestUnknownLoadHasNoMetric checks that a scrubber has no load metric while its diversion has no
// reported rate, whereas a scrubber without diversions has the load 0.
func TestUnknownLoadHasNoMetric(t *testing.T) {
	t.Parallel()
	st := stateOf(t, putScrubber("a"), putScrubber("idle"), diversion(1, "203.0.113.1/32", ""))
	const want = `
# HELP tidegate_scrubber_load_bits_per_second Reported rate of the attacks diverted to a scrubber; absent if no rate is reported.
# TYPE tidegate_scrubber_load_bits_per_second gauge
tidegate_scrubber_load_bits_per_second{scrubber="idle"} 0
`
	if err := testutil.CollectAndCompare(NewCollector(func() *policy.State { return st }), strings.NewReader(want), "tidegate_scrubber_load_bits_per_second"); err != nil {
		t.Error(err)
	}
}
