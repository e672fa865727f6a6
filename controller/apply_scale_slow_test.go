//go:build slow

package controller

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// TestLargeApplyReplicatesUnderManyMitigations applies the documents of 20,000 customers while
// 20,000 mitigations are active, and checks that a follower reaches the leader's state. It logs how
// long signals and routers would wait, but does not check these times because they depend on the
// machine.
func TestLargeApplyReplicatesUnderManyMitigations(t *testing.T) {
	f := manyMitigations(t, 20_000)
	s := f.state.Load()
	c := &Controller{packer: f.packer, log: f.log}
	began := time.Now()
	cmd, err := c.prevalidateCommand(Command{By: operator, Reason: "test", RequestID: "r", Request: &decide.ApplyRequest{Documents: networkDocuments(20_000)}}, s)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("validated outside the decider in %s", time.Since(began))
	// Advance the state after the validation, as a concurrent lease entry would.
	if s, err = s.Apply(policy.Entry{Index: s.Index() + 1, At: s.At(), By: operator}, []policy.Change{&policy.PutLease{}}); err != nil {
		t.Fatal(err)
	}
	began = time.Now()
	b := newBatch(f.log, f.packer, s, s.At(), schedule.NewCache())
	w := &queuedWrite{cmd: cmd, done: make(chan struct{})}
	if !b.addWrite(w) || w.out.Decision.Verdict.Kind != record.Mitigated {
		t.Fatalf("apply: verdict = %+v, want it added to the batch as Mitigated", w.out.Decision.Verdict)
	}
	t.Logf("decided in %s: %d octets, %d before compression", time.Since(began), len(b.data), b.size)
	follower := newFSM(f.log, f.packer, func(uint64, *policy.State) {})
	follower.state.Store(s)
	began = time.Now()
	if r, _ := follower.Apply(&raft.Log{Index: uint64(s.Index()) + 1, Data: b.data}).(applyResult); r.err != nil || r.conflict {
		t.Fatalf("follower Apply = %+v, want no error and no conflict", r)
	}
	t.Logf("applied by a follower in %s", time.Since(began))
	if follower.state.Load().Digest() != b.state.Digest() {
		t.Error("the follower's state digest differs from the leader's, want them equal")
	}
	if now := follower.state.Load(); now.LinkCount() != 50_000 || now.ActiveCount() != 20_000 {
		t.Errorf("got %d links and %d active mitigations, want 50000 and 20000", now.LinkCount(), now.ActiveCount())
	}
}
