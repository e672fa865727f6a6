package controller

import (
	"errors"
	"testing"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// finalized returns s with its cluster level raised to policy.LevelMax.
func finalized(t testing.TB, s *policy.State) *policy.State {
	t.Helper()
	e := policy.Entry{Index: s.Index() + 1, At: s.At(), By: operator, Reason: "test"}
	s, err := s.Apply(e, decide.Decide(s, &decide.FinalizeRequest{Level: policy.LevelMax}, e).Changes)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestDeciderDoesNotRevalidateLargeApply checks that the decider neither validates nor encodes the
// documents of a large apply, because signals wait while it runs. Either task takes dozens of
// allocations per document, so the test allows at most 3.
func TestDeciderDoesNotRevalidateLargeApply(t *testing.T) {
	f := testFSM(t)
	c := &Controller{packer: f.packer, log: f.log}
	// asks returns a policy in the given mode. Changing it from ModeApprove to ModeAuto needs a
	// second person's approval.
	asks := func(m inventory.Mode) inventory.Document {
		return &inventory.Policy{Name: "asks", Priority: 9, Mode: m, Action: attack.Action{Kind: attack.Discard}}
	}
	put := func(s *policy.State, d inventory.Document) *policy.State {
		s, err := s.Apply(policy.Entry{Index: s.Index() + 1, At: s.At()}, []policy.Change{&policy.PutDocument{Document: d}})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	// There are four states: plain is empty, s has the policy, ordered also has the command loosens
	// pending as order 1, and full has the documents of the large apply.
	plain := finalized(t, policy.NewState())
	f.publish(plain)
	s := put(plain, asks(inventory.ModeApprove))
	docs := networkDocuments(largeApplyThreshold)
	apply := Command{By: operator, Reason: "test", RequestID: "a", Request: &decide.ApplyRequest{Documents: docs}}
	loosens := Command{By: operator, Reason: "test", RequestID: "l", Request: &decide.ApplyRequest{Documents: append(docs, asks(inventory.ModeAuto))}}
	deletes := Command{By: operator, Reason: "test", RequestID: "d", Request: &decide.ApplyRequest{Documents: []inventory.Document{asks(inventory.ModeAuto)}, Prune: true, AllowRemovals: 12_555}}
	approve := Command{By: "approver/bob", Reason: "test", RequestID: "b", Request: &decide.ApproveRequest{Order: 1}}
	e := loosens.entry(s.Index()+1, s.At())
	ordered, err := s.Apply(e, decide.Decide(s, loosens.Request, e).Changes)
	if err != nil {
		t.Fatal(err)
	}
	e = apply.entry(plain.Index()+1, plain.At())
	full, err := plain.Apply(e, decide.Decide(plain, apply.Request, e).Changes)
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		name string
		cmd  Command
		on   *policy.State // state against which the command is prevalidated
		now  *policy.State // state against which the command is decided
		full bool          // whether the batch already has an item
		kind record.VerdictKind
		err  error
	}{
		// The verdict Mitigated means that a request succeeded. Behind another item, a large apply
		// must wait for the next batch, so addWrite returns false.
		{"an apply", apply, plain, plain, false, record.Mitigated, nil},
		{"an apply that awaits approval", loosens, s, s, false, record.AwaitsApproval, nil},
		{"its approval", approve, ordered, ordered, false, record.Mitigated, nil},
		{"an apply behind another item", apply, plain, plain, true, 0, nil},
		{"other documents change before the apply", apply, plain, s, false, 0, errDocumentsChanged},
		{"other documents change before most are removed", deletes, full, put(full, asks(inventory.ModeObserve)), false, 0, errDocumentsChanged},
		{"other documents change before the approval", approve, ordered, put(ordered, asks(inventory.ModeObserve)), false, 0, errDocumentsChanged},
	} {
		cmd, err := c.prevalidateCommand(row.cmd, row.on)
		if err != nil {
			t.Fatal(err)
		}
		n := testing.AllocsPerRun(1, func() {
			b := newBatch(f.log, f.packer, row.now, row.now.At(), schedule.NewCache())
			if row.full {
				if err := b.addLeaderCommand(Command{By: operator, Request: &decide.LeaseRequest{}}); err != nil {
					t.Fatal(err)
				}
			}
			w := &queuedWrite{cmd: cmd}
			if done := b.addWrite(w); done == row.full || w.out.Decision.Verdict.Kind != row.kind || !errors.Is(w.err, row.err) {
				t.Errorf("%s: addWrite = %v, error %v, verdict %+v; want %v, error %v, verdict kind %v", row.name, done, w.err, w.out.Decision.Verdict, !row.full, row.err, row.kind)
			}
		})
		if n /= float64(len(docs)); n > 3 {
			t.Errorf("%s: the decider made %.1f allocations per document, want at most 3", row.name, n)
		}
	}
}

// TestConcurrentLargeAppliesBothSucceed sends two large applies at the same time, so that the
// second must be validated again after the first. Both must succeed, and a retry must return the
// stored result.
func TestConcurrentLargeAppliesBothSucceed(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		l := cl.leader()
		docs := networkDocuments(2*largeApplyThreshold + 2)[:2*largeApplyThreshold+2] // customers
		cmd := func(id policy.RequestID, docs []inventory.Document) Command {
			return Command{By: operator, Reason: "test", RequestID: id, Request: &decide.ApplyRequest{Documents: docs}}
		}
		first, second := cmd("a", docs[:largeApplyThreshold+1]), cmd("b", docs[largeApplyThreshold+1:])
		done := make(chan Outcome)
		go func() { done <- l.write(first) }()
		want := l.write(second)
		for _, out := range []Outcome{want, <-done} {
			if out.Decision.Verdict.Kind != record.Mitigated || out.Repeated {
				t.Errorf("apply: verdict = %+v, Repeated = %t; want Mitigated, not repeated", out.Decision.Verdict, out.Repeated)
			}
		}
		if again := l.write(second); !again.Repeated || again.Index != want.Index || again.Decision.Verdict != want.Decision.Verdict {
			t.Errorf("retry = %+v, want Repeated with index %d and verdict %+v", again, want.Index, want.Decision.Verdict)
		}
		// The two applies have over 2*largeApplyThreshold customers, with 2.5 links each on
		// average.
		if n := l.c.State().LinkCount(); n < 5*largeApplyThreshold {
			t.Errorf("LinkCount() = %d, want at least %d", n, 5*largeApplyThreshold)
		}
	})
}
