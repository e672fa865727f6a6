package controller

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// requestsUntilFresh is the number of AppendEntries requests that must arrive after a silence
	// before their commit index is trusted. The first ones may have been delayed by a partition or
	// a pause: one on each pooled connection, and one on a new connection.
	requestsUntilFresh = pooledConnections + 2
	// maxSilence is the longest gap between two requests that does not break contact. An idle
	// leader sends one every 20 ms.
	maxSilence = wanted.Instant(time.Second)
	// maxLag is how long a State still counts as current after a newer commit. Without this
	// tolerance, a follower in a busy cluster would always be behind and would never announce
	// routes.
	maxLag = wanted.Instant(250 * time.Millisecond)
)

// commitPoint is a leader's term and commit index, with the time at which this node learned them.
type commitPoint struct {
	term, index uint64
	at          wanted.Instant
}

// freshness tracks whether this node is in contact with the cluster, and thus whether its commit
// index is up to date. The zero value describes a node without contact.
type freshness struct {
	mu         sync.Mutex  // guards the fields below
	fromLeader commitPoint // latest commit received from the leader
	streak     int         // requests since the last silence
	// acked holds, for each follower, the send time of the last request that it accepted.
	acked   map[raft.ServerID]wanted.Instant
	earlier commitPoint // last result of minCommitToCountAsCurrent
}

// recordRequest records the commit index of a received AppendEntries request. It ignores
// heartbeats, which carry no commit index, and requests from older terms.
func (f *freshness) recordRequest(p commitPoint) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p.index == 0 || p.term < f.fromLeader.term {
		return
	}
	if p.at-f.fromLeader.at > maxSilence {
		f.streak = 0
	}
	p.index = max(p.index, f.fromLeader.index)
	f.fromLeader, f.streak = p, min(f.streak+1, requestsUntilFresh)
}

// recordAck records that a follower accepted a request that was sent at the given instant. The send
// time is used, rather than the time of the response, because a paused process may see the response
// much later.
func (f *freshness) recordAck(id raft.ServerID, sent wanted.Instant) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.acked == nil {
		f.acked = make(map[raft.ServerID]wanted.Instant)
	}
	f.acked[id] = max(f.acked[id], sent)
}

// leaderCommit returns the leader's latest known commit point, and whether this follower's contact
// with the leader is good enough to trust it.
func (f *freshness) leaderCommit(now wanted.Instant) (p commitPoint, fresh bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.fromLeader, f.streak == requestsUntilFresh && now-f.fromLeader.at <= maxSilence
}

// hasQuorum reports whether this leader is in contact with a majority of the voters.
func (f *freshness) hasQuorum(voters []record.Voter, now wanted.Instant) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	count := 0
	for _, v := range voters {
		if at, ok := f.acked[raft.ServerID(v.Name)]; v.Leads || ok && now-at <= maxSilence {
			count++
		}
	}
	return count > len(voters)/2
}

// minCommitToCountAsCurrent returns the commit point that a State must have reached to count as current. That is
// p or an earlier point of the same term, learned at most maxLag before p.
func (f *freshness) minCommitToCountAsCurrent(p commitPoint) commitPoint {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p.at-f.earlier.at > maxLag || p.term != f.earlier.term {
		f.earlier = p
	}
	return f.earlier
}

// Current reports whether the State with the given index is the cluster's newest, or was so within
// maxLag. It returns false while this node is partitioned or catching up, because its State may
// then contain rules that the cluster has since withdrawn.
func (c *Controller) Current(index uint64) bool {
	r := c.runtime.Load()
	if r == nil || c.admission.pending.Load() {
		return false
	}
	voters := c.voters()
	now := c.deps.Elapsed()
	f := &r.transport.fresh
	p, fresh := f.leaderCommit(now)
	switch {
	case r.raft.State() == raft.Leader:
		p, fresh = commitPoint{r.raft.CurrentTerm(), r.raft.CommitIndex(), now}, f.hasQuorum(voters, now)
	case len(voters) == 1 && voters[0].Leads || c.removalMessage() != "":
		// This node is the only voter or has been removed, so no other node can have a newer State
		// for it.
		return index >= uint64(c.State().Index())
	}
	if term := c.fsm.term.Load(); !fresh || term != 0 && term < p.term {
		// A new leader knows the commit index only after it has committed an entry.
		return false
	}
	for i := f.minCommitToCountAsCurrent(p).index; i > index; i-- {
		// The State is still current if the newer entries are all raft's own, which do not change
		// it.
		var l raft.Log
		if i > r.raft.CommitIndex() || c.stores.Log.GetLog(i, &l) != nil || l.Type == raft.LogCommand {
			return false
		}
	}
	return true
}
