package controller

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// snapshotPollInterval is how often the snapshotter checks whether a snapshot is due.
	snapshotPollInterval = 500 * time.Millisecond
	// snapshotRetry is how long the snapshotter waits after a failed snapshot.
	snapshotRetry = time.Minute
	// snapshotTurn is the length of the time slot in which one member may start a snapshot.
	snapshotTurn = 2 * time.Second
	// busyLeaderBytes is the number of bytes applied between two polls above which a leader counts
	// as busy. A busy leader postpones its snapshot until it reaches twice the usual threshold.
	busyLeaderBytes = 32 << 10
)

// logProgress counts the log entries and bytes that this process has applied.
type logProgress struct {
	entries uint64
	octets  uint64 // uncompressed size of the entries
}

// snapshotter triggers raft snapshots, so that a restart need not replay much of the log. Raft's
// own trigger counts only entries, but an entry may hold a single lease or a thousand decisions.
type snapshotter struct {
	// every holds the numbers of entries and bytes between two snapshots. Reaching either one makes
	// a snapshot due.
	every               logProgress
	progress            func() logProgress
	takeSnapshot        func() raft.Future
	isLeader, isOurTurn func() bool

	// atLastSnapshot is the progress at the last snapshot. It starts at zero, so entries replayed
	// at startup count, since the next start would replay them again.
	atLastSnapshot logProgress
	atLastPoll     logProgress // progress at the previous poll
}

func (c *Controller) newSnapshotter(r *raftRuntime) *snapshotter {
	return &snapshotter{
		every:    logProgress{c.cfg.SnapshotEvery, c.cfg.SnapshotSize},
		progress: func() logProgress { return logProgress{c.fsm.appliedEntries.Load(), c.fsm.appliedBytes.Load()} },
		takeSnapshot: func() raft.Future {
			if err := c.limitTrailingLogs(r); err != nil {
				c.log.Warn("cannot limit the size of the raft log", "error", err)
			}
			return r.raft.Snapshot()
		},
		isLeader: func() bool { return c.leaderTerm() != 0 }, isOurTurn: c.isSnapshotTurn,
	}
}

// limitTrailingLogs configures raft to keep at most Config.TrailingSize bytes of log after the next
// snapshot. Raft's own limit counts only entries, each of which may take megabytes. A follower that
// lags further catches up faster from a snapshot.
func (c *Controller) limitTrailingLogs(r *raftRuntime) error {
	n, err := countNewestEntriesThatFit(c.stores.Log, raft.DefaultConfig().TrailingLogs, c.cfg.TrailingSize)
	if err != nil {
		return err
	}
	return r.reloadConfig(func(conf *raft.ReloadableConfig) { conf.TrailingLogs = n })
}

// countNewestEntriesThatFit returns how many of the newest log entries fit into maxBytes. It
// returns maxEntries if the size limit is not reached.
func countNewestEntriesThatFit(log raft.LogStore, maxEntries, maxBytes uint64) (uint64, error) {
	first, err := log.FirstIndex()
	if err != nil {
		return 0, err
	}
	last, err := log.LastIndex()
	if err != nil || last == 0 {
		return maxEntries, err
	}
	var l raft.Log
	for n := range min(maxEntries, last+1-first) {
		if err := log.GetLog(last-n, &l); err != nil {
			return 0, err
		}
		if maxBytes < uint64(len(l.Data)) {
			return n, nil
		}
		maxBytes -= uint64(len(l.Data))
	}
	return maxEntries, nil
}

// run takes snapshots until ctx ends.
func (s *snapshotter) run(ctx context.Context) {
	for wait := snapshotPollInterval; ; {
		t := time.NewTimer(wait)
		select {
		case <-ctx.Done():
			t.Stop()
			return
		case <-t.C:
		}
		wait = snapshotPollInterval
		now := s.progress()
		if !s.isDue(now) {
			continue
		}
		done := make(chan error, 1)
		go func() { done <- s.takeSnapshot().Error() }() // Raft may drop the future when it shuts down.
		select {
		case <-ctx.Done():
			return
		case err := <-done:
			if err != nil { // Raft has already logged the error.
				wait = snapshotRetry
				continue
			}
		}
		s.atLastSnapshot = now
	}
}

// isDue reports whether a snapshot should start, given the current progress. It also saves that
// progress for the next poll.
func (s *snapshotter) isDue(now logProgress) bool {
	busy := now.octets-s.atLastPoll.octets > busyLeaderBytes && s.isLeader()
	s.atLastPoll = now
	times := max((now.entries-s.atLastSnapshot.entries)/s.every.entries, (now.octets-s.atLastSnapshot.octets)/s.every.octets)
	thresholdReached := times >= 2 || times == 1 && !busy
	return thresholdReached && s.isOurTurn()
}

// isSnapshotTurn reports whether it is this node's turn to start a snapshot. The members take turns
// based on the log time, which they share, so that they do not start at the same moment.
func (c *Controller) isSnapshotTurn() bool {
	members := c.Members()
	i := slices.IndexFunc(members, func(m Member) bool { return m.ID == c.cfg.NodeID })
	now := c.tracker.lastSync().logTimeAt(c.State(), c.deps.Elapsed())
	return int(now.Unix()/int64(snapshotTurn/time.Second))%len(members) == i
}

// A snapshot pauses only on a busy node; see pacer.
const (
	// snapshotQuiet is how long after its last entry a node counts as busy.
	snapshotQuiet = 100 * time.Millisecond
	// maxSnapshotBacklog is the number of log bytes that may be applied during a snapshot before
	// the snapshot stops pausing. A restart would have to replay all of them.
	maxSnapshotBacklog = defaultSnapshotSize
)

// newSnapshotPause returns the function that a snapshot calls after each record, and that pauses
// the snapshot while the node is busy. The argument must be a function that returns the number of
// log bytes that this node has applied.
func newSnapshotPause(decided func() uint64) func() {
	first := decided()
	seen := first
	var p pacer
	var busyUntil time.Time
	return func() {
		rest := p.pauseAfterRecord()
		if rest == 0 {
			return
		}
		if n := decided(); n != seen {
			seen, busyUntil = n, time.Now().Add(snapshotQuiet)
		}
		if seen-first < maxSnapshotBacklog && time.Now().Before(busyUntil) {
			<-time.After(rest)
		}
	}
}
