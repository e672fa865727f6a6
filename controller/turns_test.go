package controller

import (
	"context"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/integration/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
)

// slowDisk takes a while for each write.
type slowDisk struct{ LogStore }

func (d slowDisk) StoreLogs(logs []*raft.Log) error {
	time.Sleep(10 * time.Millisecond)
	return d.LogStore.StoreLogs(logs)
}

// onSlowDisk runs f with a single node that leads.
func onSlowDisk(t *testing.T, f func(l *node)) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil)
		cl.nodes[0].wrap = func(s LogStore) LogStore { return slowDisk{s} }
		cl.start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		f(l)
	})
}

// TestLargeApplyHasItsTurn: an apply that fills an entry is done although mitigations end all the time, and signals do not wait for it.
func TestLargeApplyHasItsTurn(t *testing.T) {
	onSlowDisk(t, func(l *node) {
		ends := time.Now().Add(time.Minute)
		for i := range 200 { // one in each round
			cmd := start(netip.AddrFrom4([4]byte{203, 0, 113, byte(8 + i)}).String()+"/32", "")
			cmd.Request.(*policy.StartRequest).Lifetime = time.Until(ends.Add(time.Duration(i) * 10 * time.Millisecond))
			l.write(cmd)
		}
		time.Sleep(time.Until(ends))
		applied := make(chan time.Duration)
		go func() {
			l.write(Command{By: operator, Reason: "test", Request: &policy.ApplyRequest{Documents: network(2000)}})
			applied <- time.Since(ends)
		}()
		for i := range 10 {
			at := time.Now()
			l.report(signal("fnm", itoa(i), 1, "203.0.113.250/32"))
			if d := time.Since(at); d > 100*time.Millisecond {
				t.Errorf("signal %d waited for %s", i, d)
			}
		}
		if d := <-applied; d > 100*time.Millisecond {
			t.Errorf("the apply waited for %s", d)
		}
		if l.c.State().ActiveCount() < 100 {
			t.Error("the mitigations had ended before")
		}
	})
}

// TestFloodOfNewsDelaysNobody: a detector whose signals all change something fills one batch after the other, and another one has its turn.
func TestFloodOfNewsDelaysNobody(t *testing.T) {
	onSlowDisk(t, func(l *node) {
		l.report(signal("flood", "x", 1, "203.0.113.9/32"))
		const calls = 8
		var answered atomic.Int32
		for call := range calls {
			var sigs []attack.Signal
			for i := range 1000 { // each joins the mitigation, and leaves it
				begin := signal("flood", itoa(call)+"-"+itoa(i), 1, "203.0.113.9/32")
				end := begin
				end.Kind, end.Seq = attack.SignalEnd, 2
				sigs = append(sigs, begin, end)
			}
			go func() {
				_, _ = l.c.Report(context.Background(), "detector/flood", sigs) // fails when the node ends
				answered.Add(1)
			}()
			time.Sleep(15 * time.Millisecond)
		}
		at := time.Now()
		l.report(signal("quiet", "x", 1, "203.0.113.10/32"))
		if d := time.Since(at); d > 100*time.Millisecond {
			t.Errorf("the other detector waited for %s", d)
		}
		if answered.Load() == calls {
			t.Error("the flood was over")
		}
	})
}

// TestNewClusterKnowsItsLevel: the first thing that a new cluster answers is not judged by an old level.
func TestNewClusterKnowsItsLevel(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil)
		cl.nodes[0].wrap = func(s LogStore) LogStore { return slowDisk{s} }
		cl.start()
		defer cl.stop()
		for cl.nodes[0].c.Barrier(t.Context()) != nil {
			time.Sleep(time.Millisecond)
		}
		if got := cl.nodes[0].c.State().Level(); got != policy.LevelMax {
			t.Errorf("level %d, want %d", got, policy.LevelMax)
		}
	})
}
