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
	"github.com/tidegate/tidegate/policy/record"
)

// fsm is the raft state machine. It decodes each entry, applies it to the State and publishes the
// result, without using a clock, evaluating policies or accessing the network. An entry that it
// cannot apply halts this node only.
type fsm struct {
	log    *slog.Logger
	packer *codec.Packer
	// onApplied is called by raft's FSM goroutine for each entry that changed the State, before the
	// new State is published.
	onApplied func(term uint64, s *policy.State)

	state       atomic.Pointer[policy.State]
	precomputed atomic.Pointer[precomputedEntry]
	// term is the term of the last applied entry. It is 0 after a snapshot was restored.
	term           atomic.Uint64
	appliedEntries atomic.Uint64 // entries applied by this process
	appliedBytes   atomic.Uint64 // uncompressed size of applied entries
	stopped        chan struct{} // closed when the FSM stopped

	mu      sync.Mutex    // guards the fields below
	updated chan struct{} // closed and replaced for each new State
	reason  error         // why the FSM stopped
}

// applyResult is the FSM's result for an entry, which raft returns to the decider.
type applyResult struct {
	state *policy.State // the State after the entry
	// conflict is true if the entry had no effect because it was decided on a different State.
	conflict bool
	err      error // non-nil if the FSM has halted
}

func newFSM(log *slog.Logger, p *codec.Packer, applied func(uint64, *policy.State)) *fsm {
	f := &fsm{log: log, packer: p, onApplied: applied, stopped: make(chan struct{}), updated: make(chan struct{})}
	f.state.Store(policy.NewState())
	return f
}

// Apply implements raft.FSM. It never panics.
func (f *fsm) Apply(l *raft.Log) any { return f.apply(&logEntry{Log: l}) }

func (f *fsm) apply(l *logEntry) applyResult {
	if err := f.stopReason(); err != nil {
		return applyResult{err: err}
	}
	s := f.state.Load()
	if record.Index(l.Index) <= s.Index() {
		// The entry was already applied from the local log at startup (see restoreFromDisk).
		return applyResult{state: s}
	}
	next, conflict, err := f.nextState(s, l)
	if err != nil {
		f.halt(fmt.Errorf("cannot apply log entry %d: %w", l.Index, err))
		return applyResult{err: f.stopReason()}
	}
	if conflict {
		f.log.Warn("log entry ignored: it was based on an outdated state", "index", l.Index, "state", s.Index())
		return applyResult{state: s, conflict: true}
	}
	f.appliedEntries.Add(1)
	f.term.Store(l.Term)
	// Call onApplied before publishing, so that goroutines woken by the new State see its effects.
	f.onApplied(l.Term, next)
	f.publish(next)
	return applyResult{state: next}
}

// precomputedEntry holds the State that will result from an entry that is not committed yet. The
// leader has this State because it applies each item as it decides it: the next decision needs the
// result, and an item that cannot be applied must be caught before it halts every node. The
// leader's FSM reuses the State when the entry is committed.
type precomputedEntry struct {
	from  *policy.State
	index uint64
	data  []byte
	size  int // total size of the items in bytes
	next  *policy.State
}

// matches reports whether the precomputed result is that of applying the entry l to the State s.
func (a *precomputedEntry) matches(s *policy.State, l *logEntry) bool {
	return a.from == s && a.index == l.Index && bytes.Equal(a.data, l.Data)
}

// nextState returns the State that results from applying the committed entry l to s. It reports a
// conflict if the entry was decided on a different State.
func (f *fsm) nextState(s *policy.State, l *logEntry) (next *policy.State, conflict bool, err error) {
	if a := f.precomputed.Swap(nil); a != nil && a.matches(s, l) {
		f.appliedBytes.Add(uint64(a.size))
		return a.next, false, nil
	}
	env, err := l.decode(f.packer)
	if err != nil {
		return nil, false, err
	}
	if env.Base > s.Index() {
		return nil, false, fmt.Errorf("%w: the leader has applied entry %d, which had no effect here; %s", ErrDiverged, env.Base, divergenceRemedy)
	}
	if env.Base < s.Index() {
		return nil, true, nil
	}
	if len(env.Items) == 0 {
		return nil, false, fmt.Errorf("cannot use entry without items: %w", ErrCorrupt)
	}
	b := policy.NewBatch(s)
	for i, it := range env.Items {
		if s, err = b.Apply(policyEntryForItem(it, s, record.Index(l.Index), env.At), it.Changes); err != nil {
			return nil, false, fmt.Errorf("item %d of %d: %w", i+1, len(env.Items), err)
		}
		f.appliedBytes.Add(uint64(len(it.Raw)))
	}
	return s, false, nil
}

// policyEntryForItem returns the policy.Entry for a log item that is applied to s.
func policyEntryForItem(it codec.Item, s *policy.State, index record.Index, at time.Time) policy.Entry {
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

func (f *fsm) updateChannel() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.updated
}

// halt permanently stops the FSM from applying entries, and records the first cause. The owner of
// raft waits for f.stopped and then shuts raft down.
func (f *fsm) halt(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.reason != nil {
		return
	}
	f.reason = err
	if isForeignState(err) {
		f.log.Error("this node has stopped serving, and withdraws its routes", "error", err)
	} else {
		f.log.Error("this node has stopped applying the raft log; its routes stay announced until they expire", "error", err)
	}
	close(f.stopped)
}

// isForeignState reports whether the FSM halted because its State is not the cluster's. The
// cluster could not withdraw the rules of such a State, so the node must.
func isForeignState(reason error) bool {
	return errors.Is(reason, errSecondCluster) || errors.Is(reason, ErrDiverged)
}

func (f *fsm) stopReason() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reason
}

// Snapshot implements raft.FSM. It fails if the FSM has halted, because the snapshot would hide the
// entry that could not be applied.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if err := f.stopReason(); err != nil {
		return nil, fmt.Errorf("cannot create snapshot: %w: %w", ErrStopped, err)
	}
	return &snapshot{state: f.state.Load(), pause: newSnapshotPause(f.appliedBytes.Load)}, nil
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

// restoreFromDisk restores the newest snapshot and applies the locally known committed entries
// before raft starts, so that a node without a quorum still has its State.
//
// Raft 1.8.0 can do this itself (RestoreCommittedLogs), but it fills a queue that has no consumer
// yet and hangs above about 8,000 entries. It also skips the membership changes in the entries that
// it restores. Raft is therefore given a commit index of 0, and Apply skips the entries that raft
// delivers again.
func (f *fsm) restoreFromDisk(logs LogStore, snaps raft.SnapshotStore) error {
	metas, err := snaps.List()
	if err != nil {
		return fmt.Errorf("cannot list snapshots: %w", err)
	}
	from := uint64(1)
	if len(metas) > 0 {
		if err := f.restoreNewestSnapshot(snaps, metas); err != nil {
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

// restoreNewestSnapshot restores the newest snapshot. It does not fall back to an older snapshot,
// even if the log entries that follow that one still exist, because raft assumes that the FSM holds
// the newest.
func (f *fsm) restoreNewestSnapshot(snaps raft.SnapshotStore, metas []*raft.SnapshotMeta) error {
	_, r, err := snaps.Open(metas[0].ID)
	if err != nil {
		return fmt.Errorf("cannot open snapshot %q: %w", metas[0].ID, err)
	}
	return f.Restore(r)
}

// raftStore wraps the log store to report a commit index of 0 to raft. See restoreFromDisk for the
// reason.
type raftStore struct{ LogStore }

// GetCommitIndex implements raft.CommitTrackingLogStore.
func (raftStore) GetCommitIndex() (uint64, error) { return 0, nil }

// snapshot is a State that is being written to disk. A State is immutable, so it need not be
// copied.
type snapshot struct {
	state *policy.State
	pause func() // called after each record; may be nil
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
