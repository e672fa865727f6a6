package api_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/wanted"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// canaryStartRequest returns a request with a packet length condition. Such an unusual rule goes to
// a canary router first, unless atOnce is set.
func canaryStartRequest(id, target string, atOnce bool) *pb.StartRequest {
	return &pb.StartRequest{
		RequestId: id, Reason: "test", Targets: []string{target}, Match: "proto udp len 468", Action: &pb.Action{Discard: true},
		Lifetime: durationpb.New(10 * time.Minute), AtOnce: atOnce,
	}
}

// TestCanaryResultPromotesOrWithdrawsRule checks canary trials, in which one router gets an unusual
// rule first. A trial succeeds once the session has carried the rule for long enough. If the
// session resets during the trial, the mitigation is withdrawn. A start with at_once has no trial.
func TestCanaryResultPromotesOrWithdrawsRule(t *testing.T) {
	t.Parallel()
	l := newLab(t, "n1", "n2")
	l.loadSample()
	alice := pb.NewMitigationServiceClient(l.dial("n1", auth.Operator, "alice"))
	var sent atomic.Int64 // seconds since the rules were sent
	var ends atomic.Bool  // whether the session resets once the node has seen M3's rule on it
	var looks atomic.Int64
	l.nodes["n2"].ctrl.Speaker = func() wanted.Status {
		s := wanted.SessionStatus{Router: wanted.Router{Name: "edge1"}, State: wanted.SessionEstablished, Since: labStart.Add(-100 * time.Second), LastError: "it crashed"}
		if _, third := l.fake.State().Mitigation(3); third && ends.Load() && looks.Add(1) > 2 {
			s.Since = labStart
		}
		for k := range l.fake.State().Routes() {
			s.Routes = append(s.Routes, wanted.RouteStatus{Key: k, State: wanted.RouteSent, Since: labStart.Add(-time.Duration(sent.Load()) * time.Second)})
		}
		return wanted.Status{Sessions: []wanted.SessionStatus{s}}
	}
	// The function start starts a mitigation. It checks that the rule goes to both routers if
	// atOnce is set, and otherwise to edge1 first.
	start := func(id, target string, atOnce bool) {
		t.Helper()
		r, err := alice.Start(t.Context(), canaryStartRequest(id, target, atOnce))
		if err != nil {
			t.Fatal(err)
		}
		if n := len(r.GetMitigation().GetRouters()); atOnce != (n == 2) {
			t.Errorf("%s with at_once = %v: got %d routers, want 2 if and only if at_once is set", id, atOnce, n)
		}
		if text := strings.Join(r.GetMitigation().GetNotes(), " "); atOnce != strings.Contains(text, "operator/alice") || atOnce == strings.Contains(text, "first at edge1") {
			t.Errorf("%s with at_once = %v: notes = %q, want \"operator/alice\" only with at_once and \"first at edge1\" only without", id, atOnce, text)
		}
	}
	start("s1", "203.0.113.9", true)
	if n := l.fake.State().CanaryCount(); n != 0 {
		t.Errorf("after a start with at_once: got %d canaries, want 0", n)
	}
	// The session has carried the rule of M2 for longer than the 60 s that a trial lasts.
	sent.Store(61)
	start("s2", "203.0.113.10", false)
	l.waitUntil("the end of the trial", func() bool { return l.fake.State().CanaryCount() == 0 })
	if m, _ := l.fake.State().Mitigation(2); !m.Announced() {
		t.Errorf("M2 ended with note %q, want it announced", m.EndNote)
	}
	// The session resets while the rule of M3 is 1 s old.
	sent.Store(1)
	ends.Store(true)
	start("s3", "203.0.113.11", false)
	l.waitUntil("the withdrawal", func() bool { m, _ := l.fake.State().Mitigation(3); return !m.Announced() })
	if m, _ := l.fake.State().Mitigation(3); !strings.Contains(m.EndNote, "it crashed") || m.EndedBy != "member/n2" {
		t.Errorf("M3 was ended by %s with note %q, want member/n2 and \"it crashed\"", m.EndedBy, m.EndNote)
	}
}

// TestSessionResetBeforeFirstPollFailsCanaryTrial checks that a session reset fails a rule's canary
// trial even if it happens before the node first polls the trial, and even if the session is up
// again by then. A session that was already down, or that ended with a Cease notification, does not
// fail the trial.
func TestSessionResetBeforeFirstPollFailsCanaryTrial(t *testing.T) {
	t.Parallel()
	// Each row describes the session once M2 exists. The field inOrder means that the session ended
	// with a Cease, and ends states whether M2 must be withdrawn.
	for _, row := range []struct {
		name    string
		state   wanted.SessionState
		since   time.Duration // age of the session state
		inOrder bool
		ends    bool
	}{
		{"went down after the start", wanted.SessionConnecting, 0, false, true},
		{"it is up again", wanted.SessionEstablished, 0, false, true},
		{"it was down before", wanted.SessionConnecting, time.Minute, false, false},
		{"the router ended it with a Cease", wanted.SessionConnecting, 0, true, false},
		{"it is up again after a Cease", wanted.SessionEstablished, 0, true, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			l := newLab(t, "n1", "n2")
			l.loadSample()
			looks := make(chan struct{}, 1)
			l.nodes["n2"].ctrl.Speaker = func() wanted.Status {
				select {
				case looks <- struct{}{}:
				default:
				}
				s := wanted.SessionStatus{Router: wanted.Router{Name: "edge1"}, State: wanted.SessionEstablished, Since: labStart.Add(-time.Hour)}
				if _, second := l.fake.State().Mitigation(2); second {
					s.State, s.Since, s.LastError, s.LastErrorAt, s.EndedInOrder = row.state, labStart.Add(-row.since), "it crashed", labStart, row.inOrder
				}
				return wanted.Status{Sessions: []wanted.SessionStatus{s}}
			}
			alice := pb.NewMitigationServiceClient(l.dial("n1", auth.Operator, "alice"))
			for id, target := range map[string]string{"s1": "203.0.113.9", "s2": "203.0.113.10"} {
				if _, err := alice.Start(t.Context(), canaryStartRequest(id, target, false)); err != nil {
					t.Fatal(err)
				}
				<-looks // As in production, the node has polled at least once before M2 starts.
			}
			if row.ends {
				l.waitUntil("the end", func() bool { m, _ := l.fake.State().Mitigation(2); return !m.Announced() })
				return
			}
			for range 3 {
				// The first poll may predate M2, and the third shows that the second is complete.
				<-looks
			}
			if m, _ := l.fake.State().Mitigation(2); !m.Announced() {
				t.Errorf("M2 ended with note %q, want it announced", m.EndNote)
			}
		})
	}
}

// TestCanaryTrialIncludesBGPHoldTime checks that a canary trial lasts for the configured canary
// time plus the BGP hold time, 60 s in total. If the rule crashes a router silently, its session
// stays up until the hold timer expires.
func TestCanaryTrialIncludesBGPHoldTime(t *testing.T) {
	t.Parallel()
	l := newLab(t, "n1", "n2")
	l.loadSample()
	var sent atomic.Int64 // seconds since the rule was sent
	sent.Store(59)
	// Each poll of the speaker blocks until the test receives from looks.
	looks := make(chan struct{})
	l.nodes["n2"].ctrl.Speaker = func() wanted.Status {
		select {
		case looks <- struct{}{}:
		case <-t.Context().Done():
		}
		s := wanted.SessionStatus{Router: wanted.Router{Name: "edge1"}, State: wanted.SessionEstablished, Since: labStart.Add(-time.Hour)}
		for k := range l.fake.State().Routes() {
			s.Routes = append(s.Routes, wanted.RouteStatus{Key: k, State: wanted.RouteSent, Since: labStart.Add(-time.Duration(sent.Load()) * time.Second)})
		}
		return wanted.Status{Sessions: []wanted.SessionStatus{s}}
	}
	if _, err := pb.NewMitigationServiceClient(l.dial("n1", auth.Operator, "alice")).Start(t.Context(), canaryStartRequest("s1", "203.0.113.9", false)); err != nil {
		t.Fatal(err)
	}
	for range 2 { // The second poll shows that the first is complete.
		<-looks
	}
	if l.fake.State().CanaryCount() != 1 {
		t.Fatal("59 s after the rule was sent: CanaryCount() != 1, want the trial to be still running")
	}
	sent.Store(60)
	go func() {
		for {
			select {
			case <-looks:
			case <-t.Context().Done():
				return
			}
		}
	}()
	l.waitUntil("the end of the trial", func() bool { return l.fake.State().CanaryCount() == 0 })
}
