package controller

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/decide"
)

// TestNewMemberCanReuseRemovedAddress checks that a new member can join with the raft address of a
// dead member immediately after that member is removed.
func TestNewMemberCanReuseRemovedAddress(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		dead := cl.others(l)[0]
		cl.kill(dead)
		time.Sleep(2 * contactTimeout)
		l.write(adminCommand("r", &decide.RemoveRequest{Name: dead.id}))
		next := joinRequest("n4")
		next.Member.RaftAddress = "raft-" + dead.id
		l.write(adminCommand("j", next))
		if m, _ := l.c.memberAt(next.Member.RaftAddress); m.ID != dead.id {
			t.Errorf("before raft has removed the dead member: memberAt = %s, want %s", m.ID, dead.id)
		}
		// raftMembers shows n4 in parentheses, as a non-voter: no such node is running.
		left := []string{"(n4)", l.id, cl.others(l)[1].id}
		slices.Sort(left)
		cl.wait("n4 to replace "+dead.id, func() bool { return l.raftMembers() == strings.Join(left, " ") })
		if m, _ := l.c.memberAt(next.Member.RaftAddress); m.ID != "n4" {
			t.Errorf("after the replacement: memberAt = %q, want \"n4\"", m.ID)
		}
	})
}

// TestUnreachableMemberLearnsOfRemoval checks that a member that is unreachable when it is removed
// can still be dialed during the grace period, so that it learns of its removal and withdraws its
// routes.
func TestUnreachableMemberLearnsOfRemoval(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		n4 := cl.startJoiningNode("n4")
		l.write(adminCommand("j", joinRequest("n4")))
		cl.wait("n4 to become a voter", func() bool { return l.raftMembers() == "n1 n2 n3 n4" })
		l.write(start("203.0.113.9/32", "b"))
		cl.waitForSync()
		cl.isolate(n4)
		l.write(adminCommand("r", &decide.RemoveRequest{Name: "n4"}))
		time.Sleep(removalGracePeriod / 3)
		if _, known := l.c.memberAt("raft-n4"); !known {
			t.Error("memberAt does not find the removed member during the grace period, want it found")
		}
		cl.reconnect(n4)
		cl.wait("n4 to withdraw its routes", func() bool { set, _ := n4.speaker.get(); return len(set.Routes) == 0 })
	})
}
