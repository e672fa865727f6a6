package controller

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
)

// exchangeCheckpoints gives each node the checkpoints of all others, as the API does every few
// seconds.
func (cl *cluster) exchangeCheckpoints() {
	for _, a := range cl.nodes {
		for _, b := range cl.nodes {
			if a != b && a.c != nil && b.c != nil {
				a.c.HeardCheckpoints(b.id, b.c.Checkpoints())
			}
		}
	}
}

// corruptState makes the State of n diverge by adding an attack that is not in the log.
func (n *node) corruptState() {
	n.t.Helper()
	s := n.c.State()
	bad, err := s.Apply(policy.Entry{Index: s.Index(), At: s.At()}, []policy.Change{&policy.PutAttack{Attack: record.Attack{Source: "nobody", AttackID: "x", Seq: 1}}})
	if err != nil {
		n.t.Fatal(err)
	}
	n.c.fsm.publish(bad)
}

// writeEntries commits n entries and waits until all nodes have applied them.
func (cl *cluster) writeEntries(n int) {
	for i := range n {
		cl.leader().write(adminCommand("", &decide.FreezeRequest{Duration: time.Duration(i+1) * time.Hour}))
	}
	cl.waitForSync()
	time.Sleep(time.Second)
}

// TestDivergentNodeHaltsAndWithdrawsItsRules checks that a node whose state differs from the majority's
// stops applying entries and withdraws its rules. It must stay halted after a restart, and
// Recover must refuse to run on it.
func TestDivergentNodeHaltsAndWithdrawsItsRules(t *testing.T) {
	for _, who := range []string{"a follower", "the leader"} {
		t.Run(who, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, 3, func(c *Config) { c.CheckEvery = 16 }).start()
				defer cl.stop()
				l := cl.leader()
				l.write(apply("a"))
				l.write(start("203.0.113.9/32", "b"))
				// 40 entries are enough for at least two checkpoints, one every 16 entries.
				cl.writeEntries(40)
				cl.exchangeCheckpoints()
				for _, n := range cl.nodes {
					if st := n.c.Status(); !st.Serving || st.Detail != "" || len(n.c.Checkpoints()) == 0 {
						t.Fatalf("%s before the corruption: status %+v with %d checkpoints; want Serving, no Detail and at least 1 checkpoint", n.id, st, len(n.c.Checkpoints()))
					}
				}
				bad := l
				if who == "a follower" {
					bad = cl.others(l)[0]
				}
				bad.corruptState()
				cl.writeEntries(40)
				cl.exchangeCheckpoints()
				time.Sleep(time.Second)
				st := bad.c.Status()
				if st.Serving || !strings.Contains(st.StoppedBecause, "it differs from that of ") || !errors.Is(bad.c.fsm.stopReason(), ErrDiverged) {
					t.Fatalf("%s after diverging: status = %+v, want it stopped with ErrDiverged", bad.id, st)
				}
				if set, _ := bad.speaker.get(); len(set.Routes) != 0 {
					t.Errorf("the diverged node announces %d rules, want none", len(set.Routes))
				}
				next := cl.leader(bad)
				next.write(start("203.0.113.10/32", "c"))
				for _, n := range cl.others(bad) {
					if !n.c.Status().Serving {
						t.Errorf("%s did not diverge: status = %+v, want Serving", n.id, n.c.Status())
					}
				}
				cl.kill(bad)
				cl.startNode(bad)
				time.Sleep(time.Minute)
				if st := bad.c.Status(); st.Serving || !strings.Contains(st.StoppedBecause, divergenceRemedy) {
					t.Errorf("after a restart: status = %+v, want it stopped with the advice to join again", st)
				}
				cl.kill(bad)
				if _, err := bad.offlineController().Recover("the others burnt"); !errors.Is(err, ErrDiverged) {
					t.Errorf("Recover on the diverged node = %v, want ErrDiverged", err)
				}
			})
		})
	}
}

// TestDivergenceIsFoundWithinSeconds checks that a node whose state differs stops within seconds
// under the default settings, however rarely the cluster writes.
func TestDivergenceIsFoundWithinSeconds(t *testing.T) {
	for name, writes := range map[string]bool{"an idle cluster": false, "a write each second": true} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, 3, nil).start()
				defer cl.stop()
				cl.leader().write(apply("a"))
				time.Sleep(10 * time.Second)
				bad := cl.others(cl.leader())[0]
				bad.corruptState()
				for i := range 6 {
					if writes {
						cl.leader().write(adminCommand("", &decide.FreezeRequest{Duration: time.Duration(i+1) * time.Hour}))
					}
					time.Sleep(time.Second)
					cl.exchangeCheckpoints()
				}
				for _, n := range cl.nodes {
					if st := n.c.Status(); st.Serving == (n == bad) {
						t.Errorf("%s, 6 s after %s diverged: status = %+v, want only the latter stopped", n.id, bad.id, st)
					}
				}
			})
		})
	}
}

// TestDivergenceWithoutMajorityIsOnlyReported checks that if the two nodes of a cluster diverge,
// both keep serving and report the divergence in their status, because no majority shows which
// state is correct.
func TestDivergenceWithoutMajorityIsOnlyReported(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 2, func(c *Config) { c.CheckEvery = 16 }).start()
		defer cl.stop()
		cl.leader().write(apply("a"))
		cl.waitForSync() // a follower needs a State before it can be corrupted
		cl.nodes[0].corruptState()
		cl.writeEntries(40)
		cl.exchangeCheckpoints()
		for _, n := range cl.nodes {
			if st := n.c.Status(); !st.Serving || !strings.Contains(st.Detail, "no majority to decide which is correct") {
				t.Errorf("%s: status = %+v, want Serving with a Detail about the missing majority", n.id, st)
			}
		}
	})
}

// TestDigestPausesUnlessCheckpointIsWaiting checks that computing the digest of a large State
// pauses to leave CPU time for decisions, unless a mandatory checkpoint is waiting. The digest is
// the same in both cases.
func TestDigestPausesUnlessCheckpointIsWaiting(t *testing.T) {
	s := manyMitigations(t, 2*pacedRecords).state.Load()
	faketime.Test(t, func(t *testing.T) {
		for _, waits := range []bool{false, true} {
			c := &divergenceChecker{wake: make(chan struct{}, 1), mandatoryPending: waits}
			c.wake <- struct{}{}
			began := time.Now()
			if c.digest(t.Context(), s) != s.Digest() {
				t.Errorf("mandatoryPending = %t: the paced digest differs from State.Digest(), want them equal", waits)
			}
			if rested := time.Since(began); waits != (rested == 0) {
				t.Errorf("mandatoryPending = %t: digest paused for %s, want a pause only if it is false", waits, rested)
			}
		}
	})
}

// TestOptionalCheckpointSkippedAfterSlowDigest checks that shortly after a slow digest a node
// computes only the mandatory checkpoints, and that it computes all of them again later.
func TestOptionalCheckpointSkippedAfterSlowDigest(t *testing.T) {
	s := manyMitigations(t, pacedRecords).state.Load()
	faketime.Test(t, func(t *testing.T) {
		c := &divergenceChecker{every: 16, wake: make(chan struct{}, 1), members: func() []Member { return nil }, interval: time.Hour, state: policy.NewState}
		go c.run(t.Context())
		// pass applies an entry with the given index and then waits.
		pass := func(index record.Index, then time.Duration) {
			next, err := s.Apply(policy.Entry{Index: index, At: s.At()}, nil)
			if err != nil {
				t.Fatal(err)
			}
			c.onApplied(s, next)
			s = next
			time.Sleep(then) // advances the fake clock
		}
		const soon = 5 * minPacedRest
		// The checkpoint at 112 is optional and falls into the pause after the digest at 96, so it
		// is skipped. The one at 128 is mandatory.
		pass(96, soon)
		pass(112, soon)
		pass(16*mandatoryCheckpointEvery, time.Minute)
		pass(144, soon)
		c.mu.Lock()
		defer c.mu.Unlock()
		if got := mapSlice(c.own, func(p Checkpoint) record.Index { return p.Index }); !slices.Equal(got, []record.Index{96, 128, 144}) {
			t.Errorf("checkpoint indexes = %v, want [96 128 144]", got)
		}
	})
}

// TestDivergenceDetectedAtOlderCheckpoint checks that a node detects that it diverged from the
// majority at an older checkpoint, even if only one other node has its newest checkpoint.
func TestDivergenceDetectedAtOlderCheckpoint(t *testing.T) {
	t.Parallel()
	wrong, right := [32]byte{1}, [32]byte{2}
	// This node is a. Both b and c contradict it at index 8192, but only b has index 10240.
	c := &divergenceChecker{
		self: "a", own: []Checkpoint{{8192, wrong}, {10240, wrong}}, members: func() []Member { return []Member{{ID: "a"}, {ID: "b"}, {ID: "c"}} },
		others: map[string][]Checkpoint{"b": {{8192, right}, {10240, right}}, "c": {{8192, right}, {11264, right}}},
	}
	if err := c.compareCheckpoints(); !errors.Is(err, ErrDiverged) {
		t.Errorf("compareCheckpoints() = %v, want %v", err, ErrDiverged)
	}
}
