package controller

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
)

const (
	// freshAfter is how many AppendEntries requests must follow a silence before their commit index is trusted. The first ones may have waited
	// out a partition or a pause, one on each pooled connection and one on a new one.
	freshAfter = pooledConnections + 2
	// maxSilence is the longest gap between two requests that does not break contact. An idle leader sends one every 20 ms.
	maxSilence = wanted.Instant(time.Second)
	// maxLag is for how long a State counts as current after a newer commit. Without it a busy follower would never advertise.
	maxLag = wanted.Instant(250 * time.Millisecond)
)

// commitPoint is a leader's commit index, and when it was known.
type commitPoint struct {
	term, index uint64
	at          wanted.Instant
}

// freshness knows whether this node is in contact with the cluster, and so whether its commit index is the cluster's. The zero value has no
// contact.
type freshness struct {
	mu      sync.Mutex                       // guards what follows
	heard   commitPoint                      // from the leader
	streak  int                              // requests since the last silence
	acked   map[raft.ServerID]wanted.Instant // when the last request was sent that each follower accepted
	earlier commitPoint                      // at most maxLag old
}

// received notes an AppendEntries request. Heartbeats carry no commit index.
func (f *freshness) received(p commitPoint) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p.index == 0 || p.term < f.heard.term {
		return
	}
	if p.at-f.heard.at > maxSilence {
		f.streak = 0
	}
	p.index = max(p.index, f.heard.index)
	f.heard, f.streak = p, min(f.streak+1, freshAfter)
}

// accepted notes that a follower accepted a request that was sent at that instant. The answer may have waited out a pause.
func (f *freshness) accepted(id raft.ServerID, sent wanted.Instant) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.acked == nil {
		f.acked = make(map[raft.ServerID]wanted.Instant)
	}
	f.acked[id] = max(f.acked[id], sent)
}

// leaderCommit returns what the leader has committed, if this follower is in contact with it.
func (f *freshness) leaderCommit(now wanted.Instant) (p commitPoint, fresh bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.heard, f.streak == freshAfter && now-f.heard.at <= maxSilence
}

// hasQuorum reports whether this leader is in contact with a majority of the voters.
func (f *freshness) hasQuorum(voters []policy.Voter, now wanted.Instant) bool {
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

// lagging returns a commit point that is at most maxLag older than p.
func (f *freshness) lagging(p commitPoint) commitPoint {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p.at-f.earlier.at > maxLag || p.term != f.earlier.term {
		f.earlier = p
	}
	return f.earlier
}

// Current reports whether the State of that index is the cluster's newest, or was within maxLag. It is false while this node is cut off or
// catches up: such a State may have rules that the cluster has withdrawn since.
func (c *Controller) Current(index uint64) bool {
	r := c.running.Load()
	if r == nil {
		return false
	}
	voters := c.voters()
	now := c.deps.Elapsed()
	f := &r.transport.fresh
	p, fresh := f.leaderCommit(now)
	switch {
	case r.raft.State() == raft.Leader:
		p, fresh = commitPoint{r.raft.CurrentTerm(), r.raft.CommitIndex(), now}, f.hasQuorum(voters, now)
	case len(voters) == 1 && voters[0].Leads || c.removal() != "": // no other node decides for it
		return index >= uint64(c.State().Index())
	}
	if term := c.fsm.term.Load(); !fresh || term != 0 && term < p.term { // a new leader knows the commit index once it has committed an entry
		return false
	}
	for i := f.lagging(p).index; i > index; i-- { // raft's own entries do not change the State
		var l raft.Log
		if i > r.raft.CommitIndex() || c.stores.Log.GetLog(i, &l) != nil || l.Type == raft.LogCommand {
			return false
		}
	}
	return true
}
