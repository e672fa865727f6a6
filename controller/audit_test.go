package controller

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
)

// TestAuditIsTheSameOnEveryNode checks that all nodes have the same valid audit chain, including a
// node that restarted after the leader took a snapshot. Each write must have exactly one record.
func TestAuditIsTheSameOnEveryNode(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, func(c *Config) { c.SnapshotEvery = 16 }).start()
		defer cl.stop()
		l := cl.leader()
		first, begun := l.c.State().AuditHead()
		if !begun {
			l.write(apply("a"))
			first, begun = l.c.State().AuditHead()
		}
		if !begun || first == nil {
			t.Fatal("a new cluster has no audit chain, want one from the start")
		}
		l.write(apply("b"))
		away := cl.others(l)[0]
		cl.kill(away)
		for i := range 200 {
			l.write(start("203.0.113."+itoa(i+10)+"/32", policy.RequestID("r"+itoa(i))))
			time.Sleep(time.Second)
		}
		r := cl.leader().c.runtime.Load().raft
		if err := r.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		cl.startNode(away)
		cl.waitForSync()
		want, _ := cl.leader().c.State().AuditHead()
		for _, n := range cl.nodes {
			s := n.c.State()
			got, _ := s.AuditHead()
			if got == nil || got.Hash != want.Hash || got.Seq != want.Seq {
				t.Fatalf("%s: audit head = %+v, want %+v", n.id, got, want)
			}
			var prev *policy.AuditRecord
			byRequest := map[policy.RequestID]int{}
			for r := range s.AuditFrom(0) {
				if !r.Follows(prev) || r.Hash != r.Sum() {
					t.Fatalf("%s: audit record %+v has a wrong hash or does not follow %+v", n.id, r, prev)
				}
				prev = r
				byRequest[r.RequestID]++
			}
			for i := range 200 {
				if n := byRequest[policy.RequestID("r"+itoa(i))]; n != 1 {
					t.Errorf("write r%d has %d audit records, want 1", i, n)
				}
			}
		}
	})
}

// TestFinalizeStartsAuditChainOnOldLog checks that a log from before the audit feature has no audit
// chain, and that finalizing the cluster starts one.
func TestFinalizeStartsAuditChainOnOldLog(t *testing.T) {
	f := testFSM(t)
	x := &fixture{t: t, f: f}
	x.add(&policy.PutLease{})
	if _, begun := f.state.Load().AuditHead(); begun {
		t.Fatal("the log has an audit chain before it is finalized, want none")
	}
	x.decide(&decide.FinalizeRequest{Level: policy.LevelMin})
	x.add(&policy.PutLease{})
	head, _ := f.state.Load().AuditHead()
	// Record 1 is the finalization, and record 2 is the entry after it.
	if head == nil || head.Seq != 2 || head.By != operator {
		t.Errorf("audit head = %+v, want Seq 2 by %s", head, operator)
	}
}
