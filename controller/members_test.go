package controller

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

const admin record.Principal = "admin/root"

// startJoiningNode starts a new node that waits to be added to the cluster.
func (cl *cluster) startJoiningNode(id string) *node {
	self := Member{ID: id, RaftAddress: "raft-" + id, APIAddress: "api-" + id}
	n := &node{
		t: cl.t, id: id, store: newMemoryStore(), snaps: raft.NewInmemSnapshotStore(),
		cfg: Config{Cluster: "test", NodeID: id, Members: []Member{self}, Join: true},
	}
	cl.nodes = append(cl.nodes, n)
	cl.startNode(n)
	return n
}

func adminCommand(id policy.RequestID, r decide.Request) Command {
	return Command{By: admin, Reason: "test", RequestID: id, Request: r}
}

func joinRequest(id string) *decide.JoinRequest {
	return &decide.JoinRequest{Member: record.Member{Name: id, RaftAddress: "raft-" + id, APIAddress: "api-" + id}}
}

// raftMembers returns the sorted members of n's raft configuration, with non-voters in parentheses.
// It returns "" while n is starting.
func (n *node) raftMembers() string {
	running := n.c.runtime.Load()
	if running == nil {
		return ""
	}
	var out []string
	for _, s := range running.raft.GetConfiguration().Configuration().Servers {
		name := string(s.ID)
		if s.Suffrage != raft.Voter {
			name = "(" + name + ")"
		}
		out = append(out, name)
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

// TestNewMemberAnnouncesThenBecomesVoter checks that a new member receives the state and announces
// it immediately, and becomes a voter after it has kept up for promotionDelay.
func TestNewMemberAnnouncesThenBecomesVoter(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		l.write(start("203.0.113.9/32", "b"))
		n4 := cl.startJoiningNode("n4")
		time.Sleep(time.Minute)
		if st := n4.c.Status(); !st.Joining || st.Voter || st.CaughtUp || n4.c.State().Index() != 0 {
			t.Fatalf("before joining: status = %+v, want Joining, not Voter, not CaughtUp and an empty state", st)
		}
		began := time.Now()
		l.write(adminCommand("j", joinRequest("n4")))
		cl.wait("n4 to announce the rule", func() bool { set, _ := n4.speaker.get(); return len(set.Routes) == 1 })
		if got := l.raftMembers(); got != "(n4) n1 n2 n3" {
			t.Errorf("right after joining: raft members = %q, want \"(n4) n1 n2 n3\"", got)
		}
		cl.wait("n4 to become a voter", func() bool { return n4.c.Status().Voter })
		if took := time.Since(began); took < promotionDelay || took > 2*promotionDelay {
			t.Errorf("n4 became a voter after %s, want %s to %s", took, promotionDelay, 2*promotionDelay)
		}
		for _, n := range cl.nodes {
			cl.wait(n.id+" to know four voters", func() bool { return n.raftMembers() == "n1 n2 n3 n4" && len(n.c.Members()) == 4 })
		}
		if m, _, known := n4.c.Leader(); !known || m.APIAddress != "api-"+l.id {
			t.Errorf("n4: Leader() = %+v, want a known leader with the API address api-%s", m, l.id)
		}
		head, _ := l.c.State().AuditHead()
		joined := slices.Collect(l.c.State().AuditFrom(0))
		if !slices.ContainsFunc(joined, func(r *policy.AuditRecord) bool { return r.By == admin && slices.Contains(r.Objects, "Member/n4") }) {
			t.Errorf("audit records up to %d have no record of admin/root adding Member/n4, want one", head.Seq)
		}
		// The vote of n4 counts toward the quorum. After a restart n4 is still a member, although
		// its configuration lists only itself.
		cl.kill(cl.others(l)[0])
		l.write(start("203.0.113.10/32", "c"))
		cl.kill(n4)
		cl.startNode(n4)
		cl.waitForSync()
		cl.wait("n4 to announce both rules after its restart", func() bool { set, _ := n4.speaker.get(); return len(set.Routes) == 2 })
	})
}

// TestSingleNodeCanChangeItsAddress checks that the only node of a cluster adopts new addresses
// from its configuration, so that a second node can join it. In the case without a write, the node
// restarts without knowing that its last entries are committed.
func TestSingleNodeCanChangeItsAddress(t *testing.T) {
	for _, writes := range []bool{true, false} {
		t.Run(fmt.Sprintf("writes %v", writes), func(t *testing.T) { faketime.Test(t, func(t *testing.T) { testSingleNodeAddressChange(t, writes) }) })
	}
}

func testSingleNodeAddressChange(t *testing.T, writes bool) {
	cl := newCluster(t, 1, func(c *Config) { c.Members = []Member{{ID: "n1", RaftAddress: "n1", APIAddress: "127.0.0.1:7400"}} })
	defer cl.stop()
	n1 := cl.nodes[0]
	cl.start().leader()
	cl.wait("n1 to be recorded as a member", func() bool { _, ok := n1.c.State().Member("n1"); return ok })
	if writes {
		n1.write(apply("a"))
	}
	cl.kill(n1)
	n1.cfg.Members = []Member{{ID: "n1", RaftAddress: "raft-n1", APIAddress: "api-n1"}}
	cl.startNode(n1)
	cl.leader()
	cl.wait("n1 to adopt its new addresses", func() bool {
		m, _ := n1.c.State().Member("n1")
		servers := n1.c.runtime.Load().raft.GetConfiguration().Configuration().Servers
		return m.RaftAddress == "raft-n1" && m.APIAddress == "api-n1" && servers[0].Address == "raft-n1"
	})
	if d := n1.c.Status().Detail; d != "" {
		t.Errorf("Status().Detail = %q, want \"\"", d)
	}
	n2 := cl.startJoiningNode("n2")
	n1.write(adminCommand("join", joinRequest("n2")))
	cl.wait("n2 to become a voter", func() bool { return n2.raftMembers() == "n1 n2" })
}

// TestRetriedJoinReturnsStoredResult checks that a retried join returns the stored result even if
// it lacks the raft address, which is not looked up again for an existing member. A join of another
// node with the same request ID is refused.
func TestRetriedJoinReturnsStoredResult(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(adminCommand("j", joinRequest("n2")))
		again, other := joinRequest("n2"), joinRequest("n3")
		again.Member.RaftAddress = ""
		for _, row := range []struct {
			req  *decide.JoinRequest
			want reason.Code
		}{{again, reason.MemberJoins}, {other, reason.RequestIDReused}} {
			out, err := l.c.Write(t.Context(), adminCommand("j", row.req))
			if err != nil || out.Decision.Verdict.Reason.Code != row.want || out.Repeated != (row.want == reason.MemberJoins) {
				t.Errorf("join of %s with the used request ID = %+v, %v; want reason %s, Repeated only for the same member", row.req.Member.Name, out, err, row.want)
			}
		}
	})
}

// TestFlappingMemberIsNotPromoted checks that a new member does not become a voter while it keeps
// losing contact.
func TestFlappingMemberIsNotPromoted(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		n4 := cl.startJoiningNode("n4")
		l.write(adminCommand("j", joinRequest("n4")))
		for range 10 { // disconnect n4 each time before promotionDelay has passed
			time.Sleep(promotionDelay / 2)
			cl.isolate(n4)
			time.Sleep(2 * contactTimeout)
			cl.reconnect(n4)
		}
		if got := cl.leader().raftMembers(); got != "(n4) n1 n2 n3" {
			t.Errorf("raft members = %q, want \"(n4) n1 n2 n3\"", got)
		}
		cl.wait("n4 to become a voter", func() bool { return n4.c.Status().Voter })
	})
}

// TestRemovedMemberWithdrawsItsRoutes checks that a removed node learns of its removal, withdraws
// its routes and causes no elections, also after a restart.
func TestRemovedMemberWithdrawsItsRoutes(t *testing.T) {
	for _, who := range []string{"a follower", "the leader"} {
		t.Run(who, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, 3, nil).start()
				defer cl.stop()
				l := cl.leader()
				l.write(apply("a"))
				l.write(start("203.0.113.9/32", "b"))
				cl.waitForSync()
				gone := l
				if who == "a follower" {
					gone = cl.others(l)[0]
				}
				out := l.write(adminCommand("r", &decide.RemoveRequest{Name: gone.id}))
				if out.Decision.Verdict.Reason.Code != reason.MemberRemoved {
					t.Fatalf("remove: verdict = %+v, want reason MemberRemoved", out.Decision.Verdict)
				}
				cl.wait("the removed node to withdraw its routes", func() bool { set, _ := gone.speaker.get(); return len(set.Routes) == 0 })
				left := cl.others(gone)
				next := cl.leader(gone)
				cl.wait("raft to drop the removed node", func() bool { return next.raftMembers() == left[0].id+" "+left[1].id })
				time.Sleep(10 * time.Minute)
				if st := gone.c.Status(); !strings.Contains(st.Removed, "by admin/root at ") || st.Leader {
					t.Errorf("removed node: status = %+v, want Removed to name admin/root and Leader false", st)
				}
				term := next.c.Status().Term
				next.write(start("203.0.113.10/32", "c"))
				// The first mitigation expired during the sleep, so only the new one is announced.
				for _, n := range left {
					cl.wait("the remaining nodes to announce one rule", func() bool { set, _ := n.speaker.get(); return len(set.Routes) == 1 })
					if n.c.Belongs(gone.id) || len(n.c.Members()) != 2 {
						t.Errorf("%s: Members() = %v, want 2 members without %s", n.id, n.c.Members(), gone.id)
					}
				}
				// After a restart, the node is still removed and announces nothing.
				cl.kill(gone)
				cl.startNode(gone)
				time.Sleep(10 * time.Minute)
				if set, _ := gone.speaker.get(); len(set.Routes) != 0 || gone.c.Status().Removed == "" {
					t.Errorf("removed node after a restart: %d rules, status %+v; want 0 rules and Removed set", len(set.Routes), gone.c.Status())
				}
				if now := cl.leader(gone).c.Status().Term; now != term {
					t.Errorf("term = %d, want %d: the removed node caused an election", now, term)
				}
			})
		})
	}
}

// TestRemovalKeepsTheQuorum checks that with one of three nodes down, only the dead node can be
// removed, because removing a live one would lose the quorum.
func TestRemovalKeepsTheQuorum(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		dead, alive := cl.others(l)[0], cl.others(l)[1]
		cl.kill(dead)
		time.Sleep(2 * contactTimeout)
		for _, n := range []*node{l, alive} {
			out, err := l.c.Write(t.Context(), adminCommand("", &decide.RemoveRequest{Name: n.id}))
			if err != nil || out.Decision.Verdict.Reason.Code != reason.QuorumLost {
				t.Fatalf("remove %s = %+v, %v; want reason QuorumLost", n.id, out.Decision.Verdict, err)
			}
		}
		l.write(adminCommand("r", &decide.RemoveRequest{Name: dead.id}))
		cl.wait("raft to drop the dead node", func() bool { return !strings.Contains(l.raftMembers(), dead.id) })
		l.write(apply("a"))
	})
}

// TestConsecutiveRemovalsKeepQuorum checks that removing members as fast as possible leaves a
// cluster that accepts writes, even if the removed nodes are switched off immediately.
func TestConsecutiveRemovalsKeepQuorum(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		others := cl.others(l)
		remove := func(n *node) reason.Code {
			out, err := l.c.Write(t.Context(), adminCommand("", &decide.RemoveRequest{Name: n.id}))
			if err != nil {
				t.Fatal(err)
			}
			return out.Decision.Verdict.Reason.Code
		}
		cl.kill(others[0])
		time.Sleep(2 * contactTimeout)
		if got := remove(others[0]); got != reason.MemberRemoved {
			t.Fatalf("removing the dead node: reason = %s, want MemberRemoved", got)
		}
		if got := remove(others[1]); got != reason.QuorumLost {
			t.Fatalf("removing a live node while the dead one is still a voter: reason = %s, want QuorumLost", got)
		}
		cl.wait("the second removal to be accepted", func() bool { return remove(others[1]) == reason.MemberRemoved })
		if got := remove(l); got != reason.QuorumLost {
			t.Errorf("removing the last node: reason = %s, want QuorumLost", got)
		}
		cl.wait("only one raft member to remain", func() bool { return l.raftMembers() == l.id })
		cl.kill(others[1])
		l.write(apply("a"))
	})
}

// TestTransferMovesLeadership checks that Transfer moves the leadership to the named member, or to
// any other member if none is named, and that it fails on a follower.
func TestTransferMovesLeadership(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		for _, to := range []string{cl.others(l)[1].id, ""} {
			was := cl.leader()
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			if err := was.c.Transfer(ctx, to); err != nil {
				t.Fatal(err)
			}
			cancel()
			if now := cl.leader(was); to != "" && now.id != to {
				t.Errorf("leader after Transfer = %s, want %s", now.id, to)
			}
			if err := was.c.Transfer(t.Context(), ""); err == nil {
				t.Errorf("Transfer on the follower %s succeeded, want an error", was.id)
			}
		}
	})
}
