package controller

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
)

// erase kills n and deletes its data.
func (cl *cluster) erase(n *node) {
	cl.kill(n)
	n.store, n.snaps = newMemoryStore(), raft.NewInmemSnapshotStore()
}

// isAdmitted reports whether n runs, and counts for votes and commits.
func (n *node) isAdmitted() bool {
	return n.c != nil && n.c.runtime.Load() != nil && !n.c.admission.pending.Load()
}

// newClusterWithStaleNode returns a cluster whose leader and one follower have committed the given
// number of mitigations. The other follower has missed them, and is stopped.
func newClusterWithStaleNode(t *testing.T, mitigations int) (cl *cluster, leader, follower, stale *node) {
	cl = newCluster(t, 3, nil).start()
	leader = cl.leader()
	leader.write(apply("a"))
	cl.waitForSync()
	follower, stale = cl.others(leader)[0], cl.others(leader)[1]
	cl.wait("three voters", func() bool { return follower.isAdmitted() && stale.isAdmitted() })
	cl.kill(stale)
	for i := range mitigations {
		leader.write(start(fmt.Sprintf("203.0.113.%d/32", 10+i), ""))
	}
	cl.waitForSync()
	return cl, leader, follower, stale
}

// waitForRules waits until every node announces the given number of rules.
func (cl *cluster) waitForRules(rules int) {
	cl.t.Helper()
	for _, n := range cl.nodes {
		cl.wait(fmt.Sprintf("%s to announce %d rules", n.id, rules), func() bool {
			set, _ := n.speaker.get()
			return len(set.Routes) == rules && n.isAdmitted()
		})
	}
}

// TestEmptiedNodeElectsNoStaleLeader checks that a node without data does not vote for a node that
// has missed writes, and is readmitted by itself once the third node is back.
func TestEmptiedNodeElectsNoStaleLeader(t *testing.T) {
	for name, join := range map[string]bool{"with its first config file": false, "waiting to join": true} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl, leader, emptied, stale := newClusterWithStaleNode(t, 5)
				defer cl.stop()
				cl.kill(leader)
				cl.erase(emptied)
				emptied.cfg.Join = join
				cl.startNode(emptied)
				cl.startNode(stale)
				time.Sleep(time.Minute)
				if cl.hasLeader() {
					t.Fatal("the stale and the emptied node have a leader, want none")
				}
				cl.startNode(leader)
				began := time.Now()
				cl.waitForRules(5)
				if took := time.Since(began); took > 10*time.Second {
					t.Errorf("the readmission took %s, want at most 10s", took)
				}
				cl.kill(cl.leader())
				cl.leader().write(start("203.0.113.100/32", ""))
			})
		})
	}
}

// TestEmptiedNodeCountsForNoCommit checks that a leader neither commits nor stays in office with
// only an emptied follower.
func TestEmptiedNodeCountsForNoCommit(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl, leader, emptied, stale := newClusterWithStaleNode(t, 1)
		defer cl.stop()
		cl.erase(emptied)
		cl.startNode(emptied)
		time.Sleep(500 * time.Millisecond) // The leader is still in office, and has sent its log.
		if _, err := leader.c.Write(t.Context(), start("203.0.113.100/32", "b")); !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("Write() = %v, want ErrOutcomeUnknown", err)
		}
		time.Sleep(time.Minute)
		if st := emptied.c.Status(); cl.hasLeader() || st.Voter || st.AppliedIndex == 0 || !strings.Contains(st.Waiting, "majority") {
			t.Errorf("a leader exists: %t, status = %+v; want no leader, and a node that has copied the log and waits", cl.hasLeader(), st)
		}
		cl.startNode(stale)
		cl.waitForRules(2)
	})
}

// TestNodeThatCrashedWhileCopyingStillDoesNotVote checks that a part of the log and a restart do not
// end the wait for the admission.
func TestNodeThatCrashedWhileCopyingStillDoesNotVote(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl, leader, emptied, stale := newClusterWithStaleNode(t, 2*firstBatchEnd)
		defer cl.stop()
		var limited atomic.Bool
		limited.Store(true)
		cl.erase(emptied)
		emptied.wrap = func(s LogStore) LogStore { return limitedLog{s, &limited} }
		cl.startNode(emptied)
		cl.wait("a part of the log", func() bool { return emptied.c.State().ActiveCount() > 0 })
		cl.kill(leader)
		cl.kill(emptied)
		limited.Store(false)
		cl.startNode(emptied)
		cl.startNode(stale)
		time.Sleep(time.Minute)
		if cl.hasLeader() {
			t.Fatal("two nodes that lack committed entries have a leader, want none")
		}
		cl.startNode(leader)
		cl.waitForRules(2 * firstBatchEnd)
	})
}

// TestEmptiedNodeIsReadmittedFromSnapshotUnderLoad checks the readmission if the log is compacted,
// and the leader writes all the time.
func TestEmptiedNodeIsReadmittedFromSnapshotUnderLoad(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, func(c *Config) { c.SnapshotEvery, c.TrailingSize = 8, 1 }).start()
		defer cl.stop()
		leader := cl.leader()
		leader.write(apply("a"))
		cl.writeEntries(20)
		cl.wait("a compacted log", func() bool { first, _ := leader.store.FirstIndex(); return first != 1 })
		emptied := cl.others(leader)[0]
		cl.erase(emptied)
		cl.startNode(emptied)
		i := 0
		cl.wait("the readmission", func() bool {
			i++
			leader.report(signal("d", fmt.Sprint(i), 1, fmt.Sprintf("2001:db8::%x/128", i)))
			return emptied.isAdmitted()
		})
		cl.waitForSync()
	})
}

// TestLastNodeWithDataMustBeRecovered checks that nodes without data never make up a majority, and
// that recovering the remaining node lets them join again.
func TestLastNodeWithDataMustBeRecovered(t *testing.T) {
	for _, size := range []int{2, 3} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, size, nil).start()
				defer cl.stop()
				last := cl.leader()
				last.write(apply("a"))
				last.write(start("203.0.113.9/32", "b"))
				for _, n := range cl.others(last) {
					cl.erase(n)
				}
				time.Sleep(5 * time.Second)
				for _, n := range cl.others(last) {
					cl.startNode(n)
				}
				time.Sleep(time.Minute)
				if cl.hasLeader() {
					t.Fatal("the cluster has a leader, want none")
				}
				cl.kill(last)
				if _, err := last.offlineController().Recover("the others lost their data"); err != nil {
					t.Fatal(err)
				}
				cl.startNode(last)
				time.Sleep(20 * time.Second) // The names of removed members are blocked for a while.
				for _, n := range cl.others(last) {
					cl.leader().write(adminCommand("", joinRequest(n.id)))
				}
				cl.waitForRules(1)
			})
		})
	}
}

// TestNodeStopsIfLeaderLacksAppliedEntry checks that a node stops and withdraws its rules if the
// others have lost an entry that it has applied, as after a disk was rolled back. Its log must stay
// intact.
func TestNodeStopsIfLeaderLacksAppliedEntry(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl, witness, rolledBack, stale := newClusterWithStaleNode(t, 5)
		defer cl.stop()
		cl.isolate(witness)
		cl.kill(rolledBack)
		from, _ := stale.store.LastIndex()
		to, _ := rolledBack.store.LastIndex()
		if err := rolledBack.store.DeleteRange(from+1, to); err != nil {
			t.Fatal(err)
		}
		cl.startNode(rolledBack)
		cl.startNode(stale)
		cl.isolate(witness)
		cl.leader(witness)
		cl.reconnect(witness)
		time.Sleep(5 * time.Second)
		set, _ := witness.speaker.get()
		if err := witness.c.fsm.stopReason(); !errors.Is(err, ErrDiverged) || len(set.Routes) != 0 {
			t.Errorf("the node stopped with %v and announces %d rules, want ErrDiverged and none", err, len(set.Routes))
		}
		cl.kill(witness)
		if out, err := witness.offlineController().Recover("it has all writes"); err != nil || out.State.ActiveCount() != 5 {
			t.Errorf("Recover() = %+v, %v; want a state with 5 mitigations", out, err)
		}
	})
}

// TestNoAcknowledgedWriteIsLostWhenNodesAreEmptied kills, isolates and empties nodes at random. It
// empties a node only while the remaining ones that have data are a majority.
func TestNoAcknowledgedWriteIsLostWhenNodesAreEmptied(t *testing.T) {
	seeds := uint64(20)
	if testing.Short() {
		seeds = 2
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				rnd := rand.New(rand.NewPCG(seed, 0))
				cl := newCluster(t, 3+2*int(seed%2), withLAN).start()
				defer cl.stop()
				cl.leader().write(apply("a"))
				time.Sleep(5 * time.Second)
				var acknowledged []policy.RequestID
				for step := range 40 {
					cl.disturb(cl.nodes[rnd.IntN(len(cl.nodes))], rnd.IntN(6))
					time.Sleep(time.Duration(rnd.IntN(2000)) * time.Millisecond)
					acknowledged = append(acknowledged, cl.tryWrites(step)...)
				}
				for _, n := range cl.nodes {
					cl.disturb(n, -1)
				}
				cl.leader().write(start("203.0.113.200/32", ""))
				cl.waitForSync()
				for _, n := range cl.nodes {
					isLost := func(id policy.RequestID) bool { _, ok := n.c.State().Result(id); return !ok }
					if len(acknowledged) == 0 || slices.ContainsFunc(acknowledged, isLost) || !n.c.Status().Serving {
						t.Errorf("%s has status %+v, want it serving with all of the writes %v", n.id, n.c.Status(), acknowledged)
					}
				}
			})
		})
	}
}

// disturb kills, isolates or empties n if action is 0, 1 or 2. Otherwise it repairs n.
func (cl *cluster) disturb(n *node, action int) {
	withData := 0
	for _, o := range cl.others(n) {
		awaits, _ := storedNumber(o.store, awaitsAdmissionKey)
		if last, _ := o.store.LastIndex(); last > 0 && awaits == 0 {
			withData++
		}
	}
	switch {
	case n.c == nil:
		cl.startNode(n)
	case action == 0:
		cl.kill(n)
	case action == 1:
		cl.isolate(n)
	case action == 2 && withData > len(cl.nodes)/2:
		cl.erase(n)
		cl.startNode(n)
	default:
		cl.reconnect(n)
	}
}

// tryWrites sends a write to each running node, and returns the IDs of those that succeed.
func (cl *cluster) tryWrites(step int) (acknowledged []policy.RequestID) {
	for _, n := range cl.nodes {
		if n.c == nil {
			continue
		}
		id := policy.RequestID(fmt.Sprint(n.id, "-", step))
		out, err := n.c.Write(context.Background(), start(fmt.Sprintf("203.0.113.%d/32", 10+step), id))
		if err == nil && len(out.Decision.Changes) > 0 {
			acknowledged = append(acknowledged, id)
		}
	}
	return acknowledged
}
