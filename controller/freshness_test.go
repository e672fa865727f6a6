package controller

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
)

// slowLog is a log store that takes 5 ms for each write, so that catching up takes time.
type slowLog struct{ LogStore }

func (s slowLog) StoreLogs(l []*raft.Log) error {
	time.Sleep(5 * time.Millisecond) // advances the fake clock
	return s.LogStore.StoreLogs(l)
}

// TestCatchUpAdvertisesOnlyTheFinalState checks that a node that catches up after a partition never
// advertises rules that were started and withdrawn while it was away.
func TestCatchUpAdvertisesOnlyTheFinalState(t *testing.T) {
	for _, role := range []string{"follower", "leader"} {
		t.Run(role, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, 3, nil)
				for _, n := range cl.nodes {
					n.wrap = func(s LogStore) LogStore { return slowLog{s} }
				}
				defer cl.start().stop()
				away := cl.leader()
				first := away.write(apply("a")).Index
				if role == "follower" {
					away = cl.others(away)[0]
				}
				reaches := func(index record.Index) {
					cl.wait("the speaker to reach the revision", func() bool { set, _ := away.speaker.get(); return set.Revision >= uint64(index) })
				}
				reaches(first)
				cl.isolate(away)
				leader := cl.leader(away)
				for i := range 150 {
					leader.write(start(fmt.Sprintf("203.0.113.%d/32", 16+i), policy.RequestID(fmt.Sprint("s", i))))
				}
				last := leader.write(Command{By: operator, Reason: "test", RequestID: "w", Request: &decide.WithdrawAllRequest{}}).Index
				away.speaker.mu.Lock()
				away.speaker.history = new([]recordedSet)
				away.speaker.mu.Unlock()
				cl.reconnect(away)
				reaches(last)
				away.speaker.mu.Lock()
				defer away.speaker.mu.Unlock()
				for _, p := range *away.speaker.history {
					if len(p.set.Routes) > 0 {
						t.Errorf("revision %d of %d advertises %d withdrawn rules, want 0", p.set.Revision, last, len(p.set.Routes))
					}
				}
			})
		})
	}
}

// TestDelayedMessagesDoNotCountAsClusterContact checks that requests and responses that may have
// been delayed by a pause or partition do not count as current contact with the cluster.
func TestDelayedMessagesDoNotCountAsClusterContact(t *testing.T) {
	var f freshness
	voters := []record.Voter{{Name: "n1", Leads: true}, {Name: "n2"}, {Name: "n3"}}
	// The two rounds are far more than maxSilence apart, so each begins after a silence.
	for _, now := range []wanted.Instant{10 * maxSilence, 20 * maxSilence} {
		// As a follower, the node trusts the leader only after requestsUntilFresh requests with a
		// commit index (7 here). Heartbeats do not count.
		for i := range requestsUntilFresh + 1 {
			if _, fresh := f.leaderCommit(now); fresh != (i == requestsUntilFresh) {
				t.Errorf("%d requests after a silence: fresh = %t, want %t", i, fresh, i == requestsUntilFresh)
			}
			f.recordRequest(commitPoint{term: 1, at: now}) // a heartbeat
			f.recordRequest(commitPoint{1, 7, now})
		}
		// As the leader, it counts an acknowledgement only if the request was sent recently.
		if f.recordAck("n2", now-2*maxSilence); f.hasQuorum(voters, now) {
			t.Errorf("at %v: hasQuorum after an acknowledgement of an old request = true, want false", now)
		}
		if f.recordAck("n2", now); !f.hasQuorum(voters, now) {
			t.Errorf("at %v: hasQuorum with a current acknowledgement from 2 of 3 voters = false, want true", now)
		}
	}
}
