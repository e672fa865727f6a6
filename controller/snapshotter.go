package controller

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// snapshotLook is how often the snapshotter looks whether a snapshot is due.
	snapshotLook = 500 * time.Millisecond
	// snapshotRetry is how long it waits after raft could not take one.
	snapshotRetry = time.Minute
	// snapshotTurn is how long one member may begin a snapshot before it is the next one's turn.
	snapshotTurn = 2 * time.Second
	// busyLeader is how many octets of decisions between two looks make a leader put off its snapshot, until twice as much is due.
	busyLeader = 32 << 10
)

// logged is how much this process has carried out of the log.
type logged struct {
	entries uint64
	octets  uint64 // of their decisions, before compression
}

// snapshotter has raft take this node's snapshots, so that a start need not repeat much of the log. raft itself would go by the number of
// entries alone, and an entry holds a lease or a thousand decisions.
type snapshotter struct {
	every       logged // either of which makes a snapshot due
	now         func() logged
	take        func() raft.Future
	leads, turn func() bool

	kept logged // at the last snapshot; what was repeated at the start counts, since the next start would repeat it again
	last logged // at the last look
}

func (c *Controller) snapshotter(r *running) *snapshotter {
	return &snapshotter{
		every: logged{c.cfg.SnapshotEvery, c.cfg.SnapshotSize},
		now:   func() logged { return logged{c.fsm.entries.Load(), c.fsm.octets.Load()} },
		take: func() raft.Future {
			if err := c.boundTrailing(r); err != nil {
				c.log.Warn("the log may take more room than it should", "error", err)
			}
			return r.raft.Snapshot()
		},
		leads: func() bool { return c.leading() != 0 }, turn: c.snapshotTurn,
	}
}

// boundTrailing has the next snapshot leave no more of the log behind it than TrailingSize. raft itself would go by the number of entries
// alone, of which each may take megabytes, and a follower that lacks so much gets a snapshot sooner.
func (c *Controller) boundTrailing(r *running) error {
	n, err := trailing(c.stores.Log, raft.DefaultConfig().TrailingLogs, c.cfg.TrailingSize)
	if err != nil {
		return err
	}
	return r.reload(func(conf *raft.ReloadableConfig) { conf.TrailingLogs = n })
}

// trailing returns how many of the last entries of a log, up to most, take so many octets together.
func trailing(log raft.LogStore, most, octets uint64) (uint64, error) {
	first, err := log.FirstIndex()
	if err != nil {
		return 0, err
	}
	last, err := log.LastIndex()
	if err != nil || last == 0 {
		return most, err
	}
	var l raft.Log
	for n := range min(most, last+1-first) {
		if err := log.GetLog(last-n, &l); err != nil {
			return 0, err
		}
		if octets < uint64(len(l.Data)) {
			return n, nil
		}
		octets -= uint64(len(l.Data))
	}
	return most, nil
}

// run takes snapshots until ctx ends.
func (s *snapshotter) run(ctx context.Context) {
	for wait := snapshotLook; ; {
		t := time.NewTimer(wait)
		select {
		case <-ctx.Done():
			t.Stop()
			return
		case <-t.C:
		}
		wait = snapshotLook
		now := s.now()
		if !s.due(now) {
			continue
		}
		done := make(chan error, 1)
		go func() { done <- s.take().Error() }() // raft forgets it when it is shut down
		select {
		case <-ctx.Done():
			return
		case err := <-done:
			if err != nil { // raft has logged it
				wait = snapshotRetry
				continue
			}
		}
		s.kept = now
	}
}

// due reports whether to take a snapshot now.
func (s *snapshotter) due(now logged) bool {
	busy := now.octets-s.last.octets > busyLeader && s.leads()
	s.last = now
	times := max((now.entries-s.kept.entries)/s.every.entries, (now.octets-s.kept.octets)/s.every.octets)
	thresholdReached := times >= 2 || times == 1 && !busy
	return thresholdReached && s.turn()
}

// snapshotTurn reports whether it is this node's turn to take a snapshot. The members take turns by the clock of the log, which all of
// them know, so that they never begin at once.
func (c *Controller) snapshotTurn() bool {
	members := c.Members()
	i := slices.IndexFunc(members, func(m Member) bool { return m.ID == c.cfg.NodeID })
	now := c.tracker.last().now(c.State(), c.deps.Elapsed())
	return int(now.Unix()/int64(snapshotTurn/time.Second))%len(members) == i
}

// A snapshot rests on a busy node only; see pace.
const (
	// snapshotQuiet is how long after its last entry a node counts as busy.
	snapshotQuiet = 100 * time.Millisecond
	// snapshotBehind ends the rests once so many octets were decided since the snapshot began: a start would have to repeat them all.
	snapshotBehind = defaultSnapshotSize
)

// yieldTo returns what a snapshot calls after each record. decided counts the octets of the decisions that this node carried out.
func yieldTo(decided func() uint64) func() {
	first := decided()
	seen := first
	var p pace
	var busyUntil time.Time
	return func() {
		rest := p.after()
		if rest == 0 {
			return
		}
		if n := decided(); n != seen {
			seen, busyUntil = n, time.Now().Add(snapshotQuiet)
		}
		if seen-first < snapshotBehind && time.Now().Before(busyUntil) {
			<-time.After(rest)
		}
	}
}
