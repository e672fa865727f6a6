package controller

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
)

// fsm obeys the log: it decodes an entry, applies it to the State and publishes the next State. It knows no clock,
// no policy and no network. What it cannot carry out stops this node, and only this node.
type fsm struct {
	log    *slog.Logger
	packer *codec.Packer
	// applied is called for each entry that changed the State, before it is published, by raft's FSM goroutine.
	applied func(term uint64, s *policy.State)

	state   atomic.Pointer[policy.State]
	ahead   atomic.Pointer[step]
	term    atomic.Uint64 // of the last entry applied; 0 after a snapshot
	entries atomic.Uint64 // that this process carried out
	octets  atomic.Uint64 // of their decisions, before compression
	stopped chan struct{} // closed when the FSM stopped

	mu      sync.Mutex    // guards the fields below
	updated chan struct{} // closed and replaced with each new State
	reason  error         // why the FSM stopped
}

// applyResult is what raft hands back to the decider for its entry.
type applyResult struct {
	state    *policy.State // after the entry
	conflict bool          // the entry was decided on another state, and did nothing
	err      error         // the FSM is stopped
}

func newFSM(log *slog.Logger, p *codec.Packer, applied func(uint64, *policy.State)) *fsm {
	f := &fsm{log: log, packer: p, applied: applied, stopped: make(chan struct{}), updated: make(chan struct{})}
	f.state.Store(policy.NewState())
	return f
}

// Apply implements raft.FSM. It never panics.
func (f *fsm) Apply(l *raft.Log) any { return f.apply(&logEntry{Log: l}) }

func (f *fsm) apply(l *logEntry) applyResult {
	if err := f.stoppedBy(); err != nil {
		return applyResult{err: err}
	}
	s := f.state.Load()
	if policy.Index(l.Index) <= s.Index() {
		// Applied already when this process started, from its own log (see warmUp).
		return applyResult{state: s}
	}
	next, conflict, err := f.follow(s, l)
	if err != nil {
		f.halt(fmt.Errorf("cannot apply log entry %d: %w", l.Index, err))
		return applyResult{err: f.stoppedBy()}
	}
	if conflict {
		f.log.Warn("log entry has no effect: it was decided on another state", "index", l.Index, "state", s.Index())
		return applyResult{state: s, conflict: true}
	}
	f.entries.Add(1)
	f.term.Store(l.Term)
	f.applied(l.Term, next) // first, so that whoever is woken by the new State finds this known
	f.publish(next)
	return applyResult{state: next}
}

// step is what an entry makes of a State: the leader applies each item when it decides it, since the next decision needs the State, and
// since an item that cannot be applied would stop every node. Its FSM takes the result when the entry is committed.
type step struct {
	from  *policy.State
	index uint64
	data  []byte
	size  int // of the items
	next  *policy.State
}

// matches reports whether a was computed for the entry l and the preceding State s.
func (a *step) matches(s *policy.State, l *logEntry) bool {
	return a.from == s && a.index == l.Index && bytes.Equal(a.data, l.Data)
}

// follow returns the state after a committed entry, or that the entry was decided on another state than s.
func (f *fsm) follow(s *policy.State, l *logEntry) (next *policy.State, conflict bool, err error) {
	if a := f.ahead.Swap(nil); a != nil && a.matches(s, l) {
		f.octets.Add(uint64(a.size))
		return a.next, false, nil
	}
	env, err := l.decode(f.packer)
	if err != nil {
		return nil, false, err
	}
	if env.Base != s.Index() {
		return nil, true, nil
	}
	if len(env.Items) == 0 {
		return nil, false, fmt.Errorf("cannot use entry without items: %w", ErrCorrupt)
	}
	b := policy.NewBatch(s)
	for i, it := range env.Items {
		if s, err = b.Apply(entryOf(it, s, policy.Index(l.Index), env.At), it.Changes); err != nil {
			return nil, false, fmt.Errorf("item %d of %d: %w", i+1, len(env.Items), err)
		}
		f.octets.Add(uint64(len(it.Raw)))
	}
	return s, false, nil
}

// entryOf describes an item of a log entry that follows s.
func entryOf(it codec.Item, s *policy.State, index policy.Index, at time.Time) policy.Entry {
	return policy.Entry{
		Index: index, At: maxTime(at, s.At()), By: it.By, Reason: it.Reason, RequestID: it.RequestID, Digest: sha256.Sum256(it.Raw), Precomputed: it.Precomputed,
	}
}

func (f *fsm) publish(s *policy.State) {
	f.packer.SetLevel(s.Level())
	f.state.Store(s)
	f.mu.Lock()
	defer f.mu.Unlock()
	close(f.updated)
	f.updated = make(chan struct{})
}

func (f *fsm) watch() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.updated
}

// halt keeps the State as it is for good. Whoever owns raft waits for stopped and shuts it down.
func (f *fsm) halt(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.reason != nil {
		return
	}
	f.reason = err
	f.log.Error("this node stops deciding: it cannot follow the log; its routes stay announced until they expire", "error", err)
	close(f.stopped)
}

func (f *fsm) stoppedBy() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reason
}

// Snapshot implements raft.FSM. It fails on a stopped FSM: a snapshot there would hide the entry that stopped it.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if err := f.stoppedBy(); err != nil {
		return nil, fmt.Errorf("cannot make snapshot: %w: %w", ErrStopped, err)
	}
	return &snapshot{state: f.state.Load(), pause: yieldTo(f.octets.Load)}, nil
}

// Restore implements raft.FSM: it replaces the State by that of a snapshot.
func (f *fsm) Restore(r io.ReadCloser) error {
	s, err := codec.ReadSnapshot(r)
	if err = errors.Join(err, r.Close()); err != nil {
		err = fmt.Errorf("cannot restore snapshot: %w", err)
		f.halt(err)
		return err
	}
	f.term.Store(0)
	f.publish(s)
	return nil
}

// warmUp brings the FSM to what this node's own disk knows to be committed, before raft starts, so that a node that
// comes up without a quorum knows its state. raft 1.8.0 can do this itself (RestoreCommittedLogs), but it then fills a
// queue that nobody empties yet, and hangs above some 8,000 entries, and it skips the membership that stands in the
// entries it restores. So raft is told that nothing is committed, and Apply skips what it hands over again.
func (f *fsm) warmUp(logs LogStore, snaps raft.SnapshotStore) error {
	metas, err := snaps.List()
	if err != nil {
		return fmt.Errorf("cannot list snapshots: %w", err)
	}
	from := uint64(1)
	if len(metas) > 0 {
		if err := f.restoreNewest(snaps, metas); err != nil {
			return err
		}
		from = metas[0].Index + 1
	}
	commit, err := logs.GetCommitIndex()
	if err != nil {
		return fmt.Errorf("cannot read commit index: %w", err)
	}
	last, err := logs.LastIndex()
	if err != nil {
		return fmt.Errorf("cannot read last index: %w", err)
	}
	return f.replay(logs, from, min(commit, last))
}

// restoreNewest restores the newest snapshot. An older one would do, if its log entries were still there, but raft
// takes the newest to be the one in the FSM.
func (f *fsm) restoreNewest(snaps raft.SnapshotStore, metas []*raft.SnapshotMeta) error {
	_, r, err := snaps.Open(metas[0].ID)
	if err != nil {
		return fmt.Errorf("cannot open snapshot %q: %w", metas[0].ID, err)
	}
	return f.Restore(r)
}

// raftStore is the log as raft sees it: see warmUp.
type raftStore struct{ LogStore }

// GetCommitIndex implements raft.CommitTrackingLogStore.
func (raftStore) GetCommitIndex() (uint64, error) { return 0, nil }

// snapshot is a State that is being written to disk. A State never changes, so it needs no copy.
type snapshot struct {
	state *policy.State
	pause func() // called after each record, unless it is nil
}

// Persist implements raft.FSMSnapshot.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	if err := codec.WriteSnapshot(sink, s.state, s.pause); err != nil {
		return errors.Join(fmt.Errorf("cannot write snapshot: %w", err), sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return fmt.Errorf("cannot write snapshot: %w", err)
	}
	return nil
}

// Release implements raft.FSMSnapshot.
func (s *snapshot) Release() {}
