package controller

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
)

// newGrownCluster starts n1 alone, writes the base documents and the given number of mitigations,
// and then adds n2 and n3.
func newGrownCluster(t *testing.T, mitigations int) *cluster {
	t.Helper()
	cl := newCluster(t, 1, nil).start()
	n1 := cl.leader()
	n1.write(apply("a"))
	for i := range mitigations {
		n1.write(start(fmt.Sprintf("203.0.113.%d/32", 10+i), policy.RequestID(fmt.Sprint("m", i))))
	}
	for _, id := range []string{"n2", "n3"} {
		cl.startJoiningNode(id)
		n1.write(adminCommand(policy.RequestID(id), joinRequest(id)))
	}
	// The leader knows of a promotion first. If it died then, the others would still count only two
	// voters, and could not elect a leader.
	for _, n := range cl.nodes {
		cl.wait(n.id+" to know three voters", func() bool { return n.raftMembers() == "n1 n2 n3" })
	}
	cl.waitForSync()
	return cl
}

// wipe kills n, deletes its data, and waits until the other nodes have a leader.
func (cl *cluster) wipe(n *node) {
	cl.erase(n)
	cl.leader()
}

// TestWipedNodeThatFormedOwnClusterStopsServing checks that an emptied first node that has elected
// itself stops serving and withdraws its routes when its cluster calls it, and stays stopped after
// a restart.
func TestWipedNodeThatFormedOwnClusterStopsServing(t *testing.T) {
	// restartFirst is whether n1 restarts once more before the other nodes can reach it.
	for name, restartFirst := range map[string]bool{"while it runs": false, "during a restart": true} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newGrownCluster(t, 1)
				defer cl.stop()
				n1 := cl.nodes[0]
				cl.wipe(n1)
				// The configuration of n1 lists only n1, so without its data it founds a new
				// cluster.
				cl.startNode(n1)
				cl.isolate(n1)
				cl.wait("n1 to elect itself", func() bool { return n1.c.Status().Leader })
				n1.write(apply("a"))
				n1.write(start("203.0.113.99/32", "b"))
				cl.wait("n1 to announce its rule", func() bool { set, _ := n1.speaker.get(); return len(set.Routes) == 1 })
				if restartFirst {
					cl.kill(n1)
					cl.startNode(n1)
				}
				cl.reconnect(n1)
				hasStopped := func() bool {
					set, calls := n1.speaker.get()
					return strings.Contains(n1.c.Status().StoppedBecause, "second cluster") && calls > 0 && len(set.Routes) == 0
				}
				cl.wait("n1 to stop and withdraw its rule", hasStopped)
				cl.kill(n1)
				if _, err := n1.offlineController().Recover("the others are lost"); !errors.Is(err, errSecondCluster) {
					t.Errorf("Recover on the stopped node = %v, want errSecondCluster", err)
				}
				cl.startNode(n1)
				cl.isolate(n1)
				cl.wait("n1 to stop again after a restart", hasStopped)
				cl.leader(n1).write(start("203.0.113.100/32", "c"))
			})
		})
	}
}

// hasLeader reports whether any running node leads.
func (cl *cluster) hasLeader() bool {
	return slices.ContainsFunc(cl.nodes, func(n *node) bool { return n.c != nil && n.c.Status().Leader })
}

// TestClusterIsFoundedOnlyByAllListedMembers checks that a majority of the listed members waits for
// the last one, and names it.
func TestClusterIsFoundedOnlyByAllListedMembers(t *testing.T) {
	for _, size := range []int{2, 3, 5} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, size, nil)
				defer cl.stop()
				last := cl.nodes[size-1]
				for _, n := range cl.others(last) {
					cl.startNode(n)
				}
				time.Sleep(time.Minute)
				if st := cl.nodes[0].c.Status(); cl.hasLeader() || !strings.Contains(st.Waiting, last.id+" does not confirm") {
					t.Fatalf("without %s: a leader exists: %t, status = %+v; want no leader, and the missing node named", last.id, cl.hasLeader(), st)
				}
				cl.startNode(last)
				cl.leader().write(apply("a"))
				for _, n := range cl.nodes {
					cl.wait(n.id+" to vote", func() bool { return n.c.Status().Voter })
				}
			})
		})
	}
}

// TestEmptyNodesFoundNoClusterBesideAnother checks that two empty nodes found no cluster if the third
// listed node has data, waits for an existing cluster, or does not list them.
func TestEmptyNodesFoundNoClusterBesideAnother(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"it runs alone":         func(c *Config) { c.Members = c.Members[:1] },
		"it has had peers":      func(c *Config) { c.Join = true },
		"it lists another node": func(c *Config) { c.Members = []Member{c.Members[0], {ID: "n9", RaftAddress: "raft-n9"}} },
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, 3, nil)
				defer cl.stop()
				change(&cl.nodes[0].cfg)
				cl.start()
				time.Sleep(2 * time.Minute)
				for i, n := range cl.nodes {
					if st := n.c.Status(); !st.Serving || i > 0 && (!st.Joining || st.Term != 0) {
						t.Errorf("%s has status %+v, want n1 serving and the others waiting to join", n.id, st)
					}
				}
			})
		})
	}
}

// limitedLog is a LogStore that refuses entries above an index while limited is true.
type limitedLog struct {
	LogStore
	limited *atomic.Bool
}

// firstBatchEnd is the last index that raft's first request to an empty follower carries.
const firstBatchEnd = 64

func (l limitedLog) StoreLogs(entries []*raft.Log) error {
	if l.limited.Load() && entries[len(entries)-1].Index > firstBatchEnd {
		return errors.New("the test refuses this entry")
	}
	return l.LogStore.StoreLogs(entries)
}

// TestWipedNodeDoesNotElectItselfWithPartialLog checks that an emptied first node does not elect
// itself if it loses the leader after it has copied only the entries from the time when it was
// alone.
func TestWipedNodeDoesNotElectItselfWithPartialLog(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		// With this many mitigations, the entries that add n2 and n3 lie beyond firstBatchEnd,
		// where limitedLog cuts the log off.
		cl := newGrownCluster(t, firstBatchEnd)
		defer cl.stop()
		n1 := cl.nodes[0]
		cl.wipe(n1)
		var limited atomic.Bool
		limited.Store(true)
		n1.cfg.Join = true
		n1.wrap = func(s LogStore) LogStore { return limitedLog{s, &limited} }
		cl.startNode(n1)
		cl.wait("n1 to copy the oldest entries", func() bool { return n1.raftMembers() == "n1" && n1.c.State().MemberCount() == 1 })
		if leader := cl.leader(); !n1.c.Hears(leader.id) {
			t.Errorf("Hears(%s) = false for the leader that sends the log, want true", leader.id)
		}
		cl.isolate(n1)
		for _, when := range []string{"after it lost the leader", "after a restart"} {
			time.Sleep(10 * time.Second)
			if state := n1.c.runtime.Load().raft.State(); state == raft.Leader {
				t.Fatalf("%s, n1 is the leader of its own cluster, want it to wait", when)
			}
			cl.kill(n1)
			cl.startNode(n1)
			cl.isolate(n1)
		}
		limited.Store(false)
		cl.reconnect(n1)
		cl.wait("n1 to announce all rules", func() bool { set, _ := n1.speaker.get(); return len(set.Routes) == firstBatchEnd })
	})
}

// TestStatusShowsJoinCommandAfterRaftAddressChange checks that a node whose configured raft address
// differs from the stored one reports that address and the command that stores it, until the
// cluster has stored it.
func TestStatusShowsJoinCommandAfterRaftAddressChange(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newGrownCluster(t, 0)
		defer cl.stop()
		n3 := cl.nodes[2]
		cl.kill(n3)
		n3.cfg.Members = []Member{{ID: "n3", RaftAddress: "raft-new", APIAddress: "api-new"}}
		cl.startNode(n3)
		cl.wait("n3 to name the join command", func() bool { return strings.Contains(n3.c.Status().Detail, "cluster join n3 api-new") })
		request := joinRequest("n3")
		request.Member.RaftAddress = n3.c.Status().RaftAddress
		leader := cl.leader()
		leader.trans.Connect("raft-new", n3.trans)
		leader.trans.Disconnect("raft-n3")
		leader.write(adminCommand("renumber", request))
		cl.wait("n3 to receive the log at its new address", func() bool { return n3.c.Status().Detail == "" })
	})
}

// TestMemberMismatchEndsAfterAddressChange checks that a node whose config file has the new raft
// address of another member stops reporting the difference once the cluster has stored it.
func TestMemberMismatchEndsAfterAddressChange(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		cl.leader().write(apply("a"))
		n1, n3 := cl.nodes[0], cl.nodes[2]
		cl.kill(n1)
		n1.cfg.Members = slices.Clone(n1.cfg.Members)
		n1.cfg.Members[2].RaftAddress = "raft-new"
		cl.startNode(n1)
		cl.waitForSync()
		cl.wait("n1 to report the difference", func() bool { return strings.Contains(n1.c.Status().Detail, "raft-new") })
		request := joinRequest("n3")
		request.Member.RaftAddress = "raft-new"
		for _, n := range cl.nodes {
			n.trans.Connect("raft-new", n3.trans)
		}
		cl.leader().write(adminCommand("renumber", request))
		cl.wait("n1 to stop reporting the difference", func() bool { return n1.c.Status().Detail == "" })
	})
}
