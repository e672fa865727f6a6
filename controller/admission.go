package controller

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Raft assumes that a voter remembers its votes and the entries that it has acknowledged. A node
// that starts without data may have forgotten both, and cannot know whether it has. Until it is
// admitted, it therefore grants no vote, starts no election, and acknowledges only entries that are
// already committed.
//
// It is admitted once it has stored an entry that the leader appended after the two first had
// contact. A majority without this node has committed that entry, so the leader is current, and
// the log up to the entry includes all that this node has ever helped to commit.

// These are keys in raft's stable store.
const (
	// awaitsAdmissionKey is 1 from a start without data until the admission.
	awaitsAdmissionKey = "AwaitsAdmission"
	// copyTargetKey is written only by earlier versions. It holds the index up to which a node that
	// started without data must copy the log.
	copyTargetKey = "CopyTarget"
)

// noElectionTimeout replaces raft's timeouts until the admission. Raft has no other way to keep a
// node from campaigning, and the oldest entries may name this node as the only voter.
const noElectionTimeout = 100 * 365 * 24 * time.Hour

// errNotAdmitted is the response to the RPCs that a node refuses until it is admitted. A negative
// response would not do, because raft counts it as contact or as a sign of a newer leader.
var errNotAdmitted = errors.New("the node started without data, and counts only once a majority of the other nodes has admitted it")

// admission decides when a node that started without data may count for votes and commits.
type admission struct {
	log    *slog.Logger
	stable raft.StableStore
	timing Timing

	pending atomic.Bool

	mu   sync.Mutex // guards the fields below, and changes of pending
	term uint64     // term of the newest leader that has sent its log
	// horizon is the highest index that this node can have acknowledged to that leader before.
	horizon    uint64
	heartbeats int // received since horizon was set
}

// load determines whether the node awaits its admission. The argument empty is true if it has no
// raft state.
func (a *admission) load(empty bool, logs raft.LogStore) error {
	if empty {
		a.pending.Store(true)
		return a.stable.SetUint64([]byte(awaitsAdmissionKey), 1)
	}
	awaits, errAwaits := storedNumber(a.stable, awaitsAdmissionKey)
	target, errTarget := storedNumber(a.stable, copyTargetKey)
	last, errLast := logs.LastIndex()
	// A log without entries follows a snapshot.
	a.pending.Store(awaits != 0 || last != 0 && last < target)
	return errors.Join(errAwaits, errTarget, errLast)
}

// storedNumber returns the number that is stored under key, or 0 if there is none.
func storedNumber(s raft.StableStore, key string) (uint64, error) {
	n, err := s.GetUint64([]byte(key))
	if err != nil && err.Error() != "not found" { // Raft defines this text for all stores.
		return 0, fmt.Errorf("cannot read %q: %w", key, err)
	}
	return n, nil
}

// storeAdmitted records that the node counts from its next start on.
func storeAdmitted(s raft.StableStore) error {
	if err := errors.Join(s.SetUint64([]byte(copyTargetKey), 0), s.SetUint64([]byte(awaitsAdmissionKey), 0)); err != nil {
		return fmt.Errorf("cannot record the admission to the cluster: %w", err)
	}
	return nil
}

// admit lets the node count for votes and commits. The caller must hold a.mu.
func (a *admission) admit() error {
	err := storeAdmitted(a.stable)
	a.pending.Store(err != nil)
	return err
}

// allowElections gives raft its configured timeouts.
func (a *admission) allowElections(r *raftRuntime) error {
	return r.reloadConfig(func(c *raft.ReloadableConfig) {
		c.HeartbeatTimeout, c.ElectionTimeout = a.timing.Heartbeat, a.timing.Election
	})
}

// screen returns an error if raft must not see the command because the node is not admitted. It
// admits the node as soon as it may.
func (a *admission) screen(r *raftRuntime, command any) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.pending.Load() {
		return nil
	}
	if a.term != 0 && r.raft.LastIndex() > a.horizon {
		a.log.Info("a majority of the other nodes has admitted this node", "index", r.raft.LastIndex())
		if err := a.admit(); err != nil {
			return err
		}
		return a.allowElections(r)
	}
	switch req := command.(type) {
	case *raft.InstallSnapshotRequest:
		return nil // A snapshot holds only committed entries.
	case *raft.AppendEntriesRequest:
		if a.acceptsAppend(req, r.raft.CurrentTerm(), r.raft.LastIndex()) {
			return nil
		}
	}
	return errNotAdmitted
}

// acceptsAppend reports whether a node that is not admitted may respond to req, given the node's
// term and last index. The caller must hold a.mu.
func (a *admission) acceptsAppend(req *raft.AppendEntriesRequest, term, last uint64) bool {
	end := req.PrevLogEntry + uint64(len(req.Entries))
	switch {
	case req.Term < max(term, a.term):
		return false
	case end == 0:
		// Responses to heartbeats would keep a leader without a majority in office. A single one
		// after a failure, however, makes the leader commit a lease entry, which admits this node
		// without waiting for the next write.
		a.heartbeats++
		return req.Term == a.term && a.heartbeats == 2
	case req.Term > a.term:
		a.term = req.Term
		a.horizon = max(end, req.LeaderCommitIndex, last)
		a.heartbeats = 0
	}
	// Raft rejects a request that leaves a gap, and thereby tells the leader where to continue.
	leavesGap := req.PrevLogEntry > last
	return leavesGap || len(req.Entries) > 0 && end <= req.LeaderCommitIndex
}
