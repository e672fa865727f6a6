package api_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// reportUntil reports an attack on an IPv4 address repeatedly until the verdict's caution satisfies
// the given predicate. Session states are refreshed in the background, so they may be known only
// after the verdict that triggered the refresh.
func (l *lab) reportUntil(what string, fine func(caution string) bool) {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), time.Minute)
	defer cancel()
	client := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm"))
	for {
		r, err := client.Report(ctx, &pb.ReportRequest{Signals: []*pb.Signal{signal("a", 1, pb.SignalKind_SIGNAL_KIND_START)}})
		if err != nil || r.GetVerdicts()[0].GetMitigation() == "" {
			l.t.Fatalf("%s: Report() = %v, %v; want a mitigation", what, r, err)
		}
		if fine(r.GetVerdicts()[0].GetCaution()) {
			return
		}
	}
}

// TestRouterWithQuarantinedRulesIsNotARecipient checks that a router with an established session
// does not count as a recipient if all rules of the mitigation are quarantined for it.
func TestRouterWithQuarantinedRulesIsNotARecipient(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	l.nodes["n1"].ctrl.Speaker = func() wanted.Status {
		return wanted.Status{Sessions: []wanted.SessionStatus{
			{Router: wanted.Router{Name: "edge1"}, State: wanted.SessionEstablished, Families: []flowspec.Family{flowspec.IPv4}}, {Router: wanted.Router{Name: "edge2"}, State: wanted.SessionConnecting},
		}}
	}
	l.reportUntil("edge1 receives it, edge2 does not", func(text string) bool {
		return strings.Contains(text, "does not reach edge2:") && !strings.Contains(text, "edge1")
	})
	// Quarantining the rules at edge1, the only router with a session, leaves no recipient.
	var off []wanted.Withheld
	for k := range l.fake.State().Routes() {
		off = append(off, wanted.Withheld{Router: "edge1", Key: k, Why: "code 3(update message error)"})
	}
	l.nodes["n1"].quarantined.Store(&off)
	l.waitUntil("the records", func() bool { return l.fake.State().QuarantinedRuleCount() == len(off) })
	l.reportUntil("edge1 accepts no rule of it", func(text string) bool {
		return strings.Contains(text, "no router receives it") && !strings.Contains(text, "edge1")
	})
}

// TestFirstVerdictWarnsIfNoRouterReceivesRules checks that the first verdict on an attack already
// warns that no router receives the mitigation. This holds for Report and StreamSignals, and on a
// follower that has not yet applied the leader's decision.
func TestFirstVerdictWarnsIfNoRouterReceivesRules(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	for _, n := range l.nodes {
		n.ctrl.Speaker = func() wanted.Status {
			return wanted.Status{Sessions: []wanted.SessionStatus{{Router: wanted.Router{Name: "edge1"}, State: wanted.SessionConnecting}}}
		}
	}
	l.reportUntil("the leader knows of the sessions", func(text string) bool { return text != "" })
	for _, node := range []string{"n1", "n2"} {
		// Freeze the state of n2, so that it does not see the following decisions.
		l.nodes["n2"].ctrl.Applied.Store(l.fake.State())
		client := pb.NewSignalServiceClient(l.dial(node, auth.Detector, "fnm"))
		start := func(attack string) *pb.Signal {
			return signal(node+attack, 1, pb.SignalKind_SIGNAL_KIND_START)
		}
		nobodys := start("b")
		nobodys.Targets = []string{"8.8.8.8"}
		// The function check takes, for each verdict, whether it must have the caution. The signal
		// for 8.8.8.8 is refused, so its verdict has none.
		check := func(how string, verdicts []*pb.Verdict, err error, want ...bool) {
			t.Helper()
			var said []bool
			for _, v := range verdicts {
				said = append(said, strings.Contains(v.GetCaution(), "no router receives it"))
			}
			if err != nil || !slices.Equal(said, want) {
				t.Errorf("%s to %s: has the caution = %v, want %v; verdicts %v, error %v", how, node, said, want, verdicts, err)
			}
		}
		r, err := client.Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{start("a")}})
		check("a report", r.GetVerdicts(), err, true)
		stream, err := client.StreamSignals(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := stream.Send(&pb.StreamSignalsRequest{BatchId: 1, Signals: []*pb.Signal{start("c"), start("c"), nobodys}}); err != nil {
			t.Fatal(err)
		}
		streamed, err := stream.Recv()
		check("a stream", streamed.GetVerdicts(), err, true, true, false)
	}
}

// TestVerdictWarnsOnlyWhileBGPSessionIsUnusable checks that verdicts warn about a router only while
// its session is down or lacks the mitigation's address family.
func TestVerdictWarnsOnlyWhileBGPSessionIsUnusable(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	var session atomic.Pointer[wanted.SessionStatus]
	other := wanted.SessionStatus{Router: wanted.Router{Name: "edge2"}, State: wanted.SessionEstablished, Families: []flowspec.Family{flowspec.IPv4}}
	l.nodes["n1"].ctrl.Speaker = func() wanted.Status { return wanted.Status{Sessions: []wanted.SessionStatus{*session.Load(), other}} }
	for _, row := range []struct {
		name     string
		state    wanted.SessionState
		families []flowspec.Family
		says     bool
	}{
		{"down", wanted.SessionConnecting, nil, true},
		{"up", wanted.SessionEstablished, []flowspec.Family{flowspec.IPv4}, false},
		{"up for the other family", wanted.SessionEstablished, []flowspec.Family{flowspec.IPv6}, true},
	} {
		session.Store(&wanted.SessionStatus{Router: wanted.Router{Name: "edge1"}, State: row.state, Families: row.families})
		// Let the cached session states expire, and wait until the verdict has a caution if and
		// only if row.says is set.
		l.elapsedOffset.Add(int64(10 * time.Second))
		l.reportUntil(row.name, func(text string) bool { return (text != "") == row.says })
	}
}

// TestListPeersClearsOutdatedSessionWarning checks that ListPeers refreshes the cached session
// states, so that the next verdict does not contradict the sessions that an operator has just seen.
func TestListPeersClearsOutdatedSessionWarning(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	var state atomic.Value
	state.Store(wanted.SessionConnecting)
	l.nodes["n1"].ctrl.Speaker = func() wanted.Status {
		up := wanted.SessionStatus{State: state.Load().(wanted.SessionState), Families: []flowspec.Family{flowspec.IPv4}}
		edge1, edge2 := up, up
		edge1.Router.Name, edge2.Router.Name = "edge1", "edge2"
		return wanted.Status{Sessions: []wanted.SessionStatus{edge1, edge2}}
	}
	l.reportUntil("no session is up", func(text string) bool { return text != "" })
	state.Store(wanted.SessionEstablished)
	l.elapsedOffset.Add(1) // too short for the cache to expire
	if _, err := pb.NewRuleServiceClient(l.dial("n1", auth.Viewer, "v")).ListPeers(t.Context(), &pb.ListPeersRequest{}); err != nil {
		t.Fatal(err)
	}
	r, err := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm")).Report(t.Context(),
		&pb.ReportRequest{Signals: []*pb.Signal{signal("seen", 1, pb.SignalKind_SIGNAL_KIND_START)}})
	if err != nil || r.GetVerdicts()[0].GetCaution() != "" {
		t.Errorf("Report() = %v, %v; want no caution", r, err)
	}
}

// TestFirstVerdictWarnsIfListPeersFoundNoSession checks that on a single node, the very first
// verdict has a caution if an earlier ListPeers found no established session.
func TestFirstVerdictWarnsIfListPeersFoundNoSession(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	l.nodes["n1"].ctrl.Speaker = func() wanted.Status {
		return wanted.Status{Sessions: []wanted.SessionStatus{{Router: wanted.Router{Name: "edge1"}, State: wanted.SessionConnecting}}}
	}
	if _, err := pb.NewRuleServiceClient(l.dial("n1", auth.Viewer, "v")).ListPeers(t.Context(), &pb.ListPeersRequest{}); err != nil {
		t.Fatal(err)
	}
	r, err := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm")).Report(t.Context(),
		&pb.ReportRequest{Signals: []*pb.Signal{signal("a", 1, pb.SignalKind_SIGNAL_KIND_START)}})
	if err != nil || !strings.Contains(r.GetVerdicts()[0].GetCaution(), "no router receives it") {
		t.Errorf("Report() = %v, %v; want the caution \"no router receives it\"", r, err)
	}
}

// TestHungSpeakerDoesNotBlockVerdicts checks that verdicts are returned promptly, without a
// caution, while the speaker does not respond.
func TestHungSpeakerDoesNotBlockVerdicts(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	hangs := make(chan struct{})
	t.Cleanup(func() { close(hangs) }) // before the server ends
	l.nodes["n1"].ctrl.Speaker = func() wanted.Status {
		<-hangs
		return wanted.Status{}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	client := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm"))
	for i := range 50 {
		sig := signal(fmt.Sprint(i), 1, pb.SignalKind_SIGNAL_KIND_START)
		sig.Targets = []string{fmt.Sprintf("203.0.113.%d", 100+i)}
		r, err := client.Report(ctx, &pb.ReportRequest{Signals: []*pb.Signal{sig}})
		if err != nil || r.GetVerdicts()[0].GetMitigation() == "" || r.GetVerdicts()[0].GetCaution() != "" {
			t.Fatalf("Report() number %d = %v, %v; want a mitigation and no caution", i, r, err)
		}
	}
}

// TestWarningFromOutdatedSpeakerStatusStatesItsAge checks that while the speaker does not respond,
// a verdict's caution is based on the speaker's last status and states its age.
func TestWarningFromOutdatedSpeakerStatusStatesItsAge(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	var silent atomic.Bool
	hangs := make(chan struct{})
	t.Cleanup(func() { close(hangs) }) // before the server ends
	l.nodes["n1"].ctrl.Speaker = func() wanted.Status {
		if silent.Load() {
			<-hangs
		}
		return wanted.Status{Sessions: []wanted.SessionStatus{{Router: wanted.Router{Name: "edge1"}, State: wanted.SessionConnecting}}}
	}
	l.reportUntil("the sessions are known", func(text string) bool { return text != "" })
	silent.Store(true)
	l.elapsedOffset.Add(int64(10 * time.Second))
	l.reportUntil("they were known 10 s ago", func(text string) bool {
		_, since, _ := strings.Cut(text, "no node announces IPv4 rules to edge1, edge2 (as of ")
		if age, err := time.ParseDuration(strings.TrimSuffix(since, " ago)")); err != nil || age < 10*time.Second {
			t.Errorf("caution = %q, want \"no node announces IPv4 rules to edge1, edge2\" with an age of at least 10s", text)
		}
		return true
	})
}
