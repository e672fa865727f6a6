package notify

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/monitor/members"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/internal/testing/wallclock"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
)

// pager is an http.RoundTripper that judges alerts by its own clock, as Alertmanager does.
type pager struct {
	down   atomic.Bool
	mu     sync.Mutex
	alerts map[string]Alert // the latest version of each, by name
}

func (p *pager) RoundTrip(req *http.Request) (*http.Response, error) {
	resp := &http.Response{StatusCode: http.StatusOK, Body: http.NoBody, Header: http.Header{"Date": {time.Now().UTC().Format(http.TimeFormat)}}}
	if p.down.Load() {
		resp.StatusCode = http.StatusServiceUnavailable
		return resp, nil
	}
	var all []Alert
	if err := json.NewDecoder(req.Body).Decode(&all); err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range all {
		if a.EndsAt.Before(a.StartsAt) {
			resp.StatusCode = http.StatusBadRequest
			continue
		}
		p.alerts[a.Labels["alertname"]] = a
	}
	return resp, nil
}

// wantFiring checks the sorted names of the alerts that fire now, and would expire in time.
func (p *pager) wantFiring(t *testing.T, when string, want ...string) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	got := slices.DeleteFunc(slices.Sorted(maps.Keys(p.alerts)), func(name string) bool {
		left := time.Until(p.alerts[name].EndsAt)
		return left <= 0 || left > alertTTL+time.Second
	})
	if !slices.Equal(got, want) {
		t.Errorf("%s: firing alerts = %v, want %v", when, got, want)
	}
}

// newPagedNotifier returns the notifier of node n1, and its only receiver.
func newPagedNotifier(w *fixture, now func() time.Time, others *members.Tracker) (*Notifier, *pager) {
	p := &pager{alerts: map[string]Alert{}}
	return New(Config{Cluster: "lab", Node: "n1", Receivers: []Receiver{Alertmanager("http://pager", "")}}, Deps{
		Cluster: w.Node("n1"), Unready: func() []string { return nil }, Traffic: w.store, Logger: slog.New(slog.DiscardHandler),
		Client: &http.Client{Transport: p}, Now: now, Members: others,
	}), p
}

// TestAlertsAreValidOnReceiversClock checks that alerts fire and resolve at the receiver while the
// node's clock is wrong and after it is corrected, and that the difference raises an alert.
func TestAlertsAreValidOnReceiversClock(t *testing.T) {
	t.Parallel()
	for _, off := range []time.Duration{-time.Hour, time.Hour} {
		w := newFixture(t)
		n, p := newPagedNotifier(w, func() time.Time { return wallclock.Shift(time.Now(), off) }, nil)
		when := "with a clock that is off by " + off.String()
		if results := n.Test(t.Context(), severityPage, "ann"); results[0].GetError() != "" {
			t.Errorf("%s: Test() = %v, want no error", when, results)
		}
		w.write(&decide.FreezeRequest{})
		n.evaluateAndSend(t.Context(), n.deps.Now())
		p.wantFiring(t, when, "TidegateClocksDiffer", Heartbeat, "TidegatePoliciesStopped", "TidegateTest")

		off = 0
		w.write(&decide.UnfreezeRequest{})
		n.evaluateAndSend(t.Context(), n.deps.Now()) // The response reveals the correction.
		n.evaluateAndSend(t.Context(), n.deps.Now())
		p.wantFiring(t, when+", then corrected", Heartbeat, "TidegateTest")
	}
}

// TestResolutionReachesReceiverThatWasDown checks that a resolution is repeated until it is accepted.
func TestResolutionReachesReceiverThatWasDown(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	n, p := newPagedNotifier(w, time.Now, nil)
	w.write(&decide.FreezeRequest{})
	n.evaluateAndSend(t.Context(), time.Now())
	p.down.Store(true)
	w.write(&decide.UnfreezeRequest{})
	n.evaluateAndSend(t.Context(), time.Now())
	p.wantFiring(t, "while the receiver is down", Heartbeat, "TidegatePoliciesStopped")
	p.down.Store(false)
	n.evaluateAndSend(t.Context(), time.Now())
	p.wantFiring(t, "when the receiver is back", Heartbeat)
}

// TestLostNodeAndDifferentClockAlert checks the alerts about the other nodes.
func TestLostNodeAndDifferentClockAlert(t *testing.T) {
	t.Parallel()
	others := &members.Tracker{}
	others.SetMembers([]string{"n2"})
	n, p := newPagedNotifier(newFixture(t), time.Now, others)
	evaluate := func(when string, want ...string) {
		t.Helper()
		n.evaluateAndSend(t.Context(), time.Now())
		p.wantFiring(t, when, want...)
	}
	now := time.Now()
	others.RecordFailure("n2", "the connection was refused", now.Add(-10*time.Second))
	evaluate("during a restart", Heartbeat)
	others.RecordResponse("n2")
	others.RecordTime("n2", now.Add(-time.Minute), now, now)
	evaluate("with a slow clock", "TidegateClocksDiffer", Heartbeat)
	if summary := p.alerts["TidegateClocksDiffer"].Annotations["summary"]; !strings.Contains(summary, "node n2 is 1m0s behind") {
		t.Errorf("summary = %q, want it to name the node and the difference", summary)
	}
	others.RecordFailure("n2", "the connection was refused", now.Add(-nodeDownAfter))
	others.RecordFailure("n2", "the connection was refused", now)
	evaluate("after 30 s without a response", Heartbeat, "TidegateNodeDown")
	others.SetMembers(nil)
	evaluate("after the node's removal", Heartbeat)
}

// TestLosingRoutersWarnsAndThenPages checks the alerts about a router without a session, while another
// has one and while none has.
func TestLosingRoutersWarnsAndThenPages(t *testing.T) {
	t.Parallel()
	for only, pageAfter := range map[bool]time.Duration{false: 2 * time.Minute, true: 30 * time.Second} {
		w := newFixture(t)
		for _, row := range []struct {
			after time.Duration
			want  []string
		}{
			{0, nil},
			{incident.Step, []string{"TidegateRouterDown warning"}},
			{pageAfter, []string{"TidegateRouterDown warning", "TidegateRouterWithoutSession page"}},
		} {
			lacking := incident.Lacking{incident.NoSession: {"edge1": {}}}
			if only {
				lacking.Add(incident.AnyMitigation, "edge1", time.Time{})
			}
			w.store.SetMissingRules(lacking, w.State().At().Add(row.after))
			var got []string
			for _, a := range routerAlerts(w.State(), w.store) {
				got = append(got, a.Labels["alertname"]+" "+a.Labels["severity"])
			}
			slices.Sort(got)
			if diff := cmp.Diff(row.want, got); diff != "" {
				t.Errorf("after %v, only router = %t: alerts (-want +got):\n%s", row.after, only, diff)
			}
		}
	}
}

// TestPauseCausesNoPage checks that a node that resumes after a minute does not page for the lack of
// a leader before it has had the time to find one, but does so if it finds none.
func TestPauseCausesNoPage(t *testing.T) {
	t.Parallel()
	faketime.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.Lead("n2")
		var paused atomic.Int64
		n, p := newPagedNotifier(w, func() time.Time { return time.Now().Add(time.Duration(paused.Load())) }, nil)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = n.Run(ctx) }()
		time.Sleep(5 * time.Second)
		paused.Store(int64(time.Minute))
		w.Lead("")
		time.Sleep(14 * time.Second) // This includes the next evaluation.
		synctest.Wait()
		p.wantFiring(t, "just after the pause")
		time.Sleep(16 * time.Second)
		synctest.Wait()
		p.wantFiring(t, "without a leader for 30 s", alertLeaderUnknown)
	})
}

// TestCircuitPagesAfterClockIsCorrected checks that periods which were recorded while the clock was
// an hour ahead do not hide the later ones.
func TestCircuitPagesAfterClockIsCorrected(t *testing.T) {
	t.Parallel()
	w := newCircuitFixture(t)
	s := w.State()
	u, _ := s.Upstream("transit-a")
	ahead := s.At().Add(time.Hour)
	load := w.load
	load.Rate = u.Capacity
	load.At = ahead
	w.store.ObserveCircuits(s, []incident.CircuitReading{{Upstream: u, Load: load}}, ahead)
	w.run(fullLoad, 10)
	w.wantPaged("after 15 s of a full circuit")
	w.run(fullLoad, 25)
	w.wantPaged("after 40 s", circuitPage)
}

// TestApprovalPagesWhileClockIsAhead checks that the deadline of a request is compared with the clock
// of the raft log.
func TestApprovalPagesWhileClockIsAhead(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	request := record.PendingRequest{ID: 1, Kind: record.OrderWithdrawAll, Status: record.OrderPending, By: "operator/ann", Until: w.State().At().Add(15 * time.Minute)}
	if err := w.Put(&policy.PutOrder{Order: request}); err != nil {
		t.Fatal(err)
	}
	store := incident.New(incident.Config{LogLead: func() time.Duration { return -time.Hour }})
	alerts := conditionAlerts(w.State(), store, w.State().At().Add(time.Hour))
	if !slices.ContainsFunc(alerts, func(a Alert) bool { return a.Labels["alertname"] == "TidegateApprovalAwaited" }) {
		t.Errorf("alerts = %v, want one for the approval", alerts)
	}
}
