package controller

import (
	"context"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
)

// TestSnapshotterIsDue checks that a snapshot is due after a number of entries or bytes, but only
// in the node's turn, and that a busy leader postpones it.
func TestSnapshotterIsDue(t *testing.T) {
	// In the table, now is the progress of the log, kept its progress at the last snapshot, and
	// last its progress at the previous poll. A leader is busy if the log has grown by more than
	// busyLeaderBytes since that poll.
	every := logProgress{entries: 100, octets: 10 * busyLeaderBytes}
	for _, c := range []struct {
		name            string
		now, kept, last logProgress
		// Whether the node is the leader, and whether it is another node's turn.
		leads, others bool
		want          bool
	}{
		{name: "below both thresholds", now: logProgress{99, every.octets - 1}},
		{name: "many entries", now: logProgress{100, 0}, want: true},
		{name: "large entries", now: logProgress{1, every.octets}, last: logProgress{1, every.octets}, want: true},
		{name: "covered by the last snapshot", now: logProgress{150, every.octets}, kept: logProgress{100, every.octets}},
		{name: "another node's turn", now: logProgress{100, 0}, others: true},
		{name: "busy follower", now: logProgress{1, every.octets}, want: true},
		{name: "busy leader", now: logProgress{1, every.octets}, leads: true},
		{name: "idle leader", now: logProgress{1, every.octets}, last: logProgress{1, every.octets - 1}, leads: true, want: true},
		{name: "busy leader at twice the threshold", now: logProgress{1, 2 * every.octets}, leads: true, want: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := &snapshotter{
				every: every, atLastSnapshot: c.kept, atLastPoll: c.last, isLeader: func() bool { return c.leads }, isOurTurn: func() bool { return !c.others },
			}
			if got := s.isDue(c.now); got != c.want {
				t.Errorf("isDue = %v, want %v", got, c.want)
			}
		})
	}
}

// TestSnapshotPausesAfterNewEntry checks that writing a snapshot pauses for snapshotQuiet after an
// entry is applied, unless the log has grown by maxSnapshotBacklog since the snapshot began.
func TestSnapshotPausesAfterNewEntry(t *testing.T) {
	f := manyMitigations(t, 2000) // enough records to pause for all of snapshotQuiet
	for _, c := range []struct {
		name    string
		decided uint64 // bytes applied since the snapshot began
		want    time.Duration
	}{
		{"idle", 0, 0},
		{"after an entry", 1, snapshotQuiet},
		{"far behind", maxSnapshotBacklog, 0},
	} {
		faketime.Test(t, func(t *testing.T) {
			snap, err := f.Snapshot()
			if err != nil {
				t.Fatal(err)
			}
			f.appliedBytes.Add(c.decided)
			began := time.Now()
			if err := snap.Persist(&raft.DiscardSnapshotSink{}); err != nil {
				t.Fatal(err)
			}
			if got := time.Since(began); got != c.want {
				t.Errorf("%s: Persist paused for %v, want %v", c.name, got, c.want)
			}
		})
	}
}

// TestSnapshotStopsPausingAtMaxBacklog checks that a snapshot keeps pausing while entries arrive,
// until they add up to maxSnapshotBacklog.
func TestSnapshotStopsPausingAtMaxBacklog(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const entries = 64
		decided := uint64(7)
		pause := newSnapshotPause(func() uint64 { return decided })
		began := time.Now()
		for range 2 * entries {
			decided += maxSnapshotBacklog / entries
			for range pacedRecords {
				pause()
			}
		}
		// Each round pauses once for minPacedRest, until the 64th brings the backlog to its
		// maximum.
		if got, want := time.Since(began), (entries-1)*minPacedRest; got != want {
			t.Errorf("the snapshot paused for %v, want %v", got, want)
		}
	})
}

// TestTrailingLogIsLimitedBySizeAndCount checks that the number of log entries kept after a
// snapshot is limited by both their size and their count.
func TestTrailingLogIsLimitedBySizeAndCount(t *testing.T) {
	store := raft.NewInmemStore()
	for i := range uint64(10) { // entries 11 to 20, of 1 to 10 bytes
		if err := store.StoreLog(&raft.Log{Index: 11 + i, Data: make([]byte, i+1)}); err != nil {
			t.Fatal(err)
		}
	}
	// most and octets are the limits on count and size. If all entries fit, the result is most.
	for _, c := range []struct {
		name               string
		most, octets, want uint64
	}{
		{"none fits", 100, 9, 0},
		{"some fit", 100, 10 + 9 + 8 + 6, 3},
		{"all fit", 100, 55, 100},
		{"fewer are kept", 2, 55, 2},
	} {
		if got, err := countNewestEntriesThatFit(store, c.most, c.octets); got != c.want || err != nil {
			t.Errorf("%s: countNewestEntriesThatFit = %d, %v; want %d, nil", c.name, got, err, c.want)
		}
	}
}

// TestNodesStartSnapshotsOneAtATime checks that the size threshold triggers a snapshot on every
// node, and that at most one node may start a snapshot at a time. The log is then compacted, and a
// restart replays only the later entries.
func TestNodesStartSnapshotsOneAtATime(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, func(c *Config) { c.SnapshotSize, c.TrailingSize = 4<<10, 1<<10 }).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		for i := range 40 {
			l.write(start("203.0.113."+itoa(i+10)+"/32", policy.RequestID("r"+itoa(i))))
		}
		cl.waitForSync()
		had := map[string]int{}
		for range 30 {
			var turns []string
			for _, n := range cl.nodes {
				if n.c.isSnapshotTurn() {
					turns = append(turns, n.id)
					had[n.id]++
				}
			}
			if len(turns) > 1 {
				t.Errorf("nodes %v may all take a snapshot now, want at most one", turns)
			}
			time.Sleep(snapshotPollInterval)
		}
		n := cl.others(l)[0]
		all := n.c.fsm.appliedBytes.Load()
		for _, n := range cl.nodes {
			if metas, err := n.snaps.List(); err != nil || len(metas) == 0 || had[n.id] == 0 {
				t.Errorf("%s had %d turns and has %d snapshots (error %v), want at least 1 of each", n.id, had[n.id], len(metas), err)
			}
			if first, err := n.store.FirstIndex(); err != nil || first == 1 {
				t.Errorf("%s: FirstIndex() = %d, %v; want a compacted log that starts after 1", n.id, first, err)
			}
		}
		cl.kill(n)
		cl.startNode(n)
		cl.waitForSync()
		if again := n.c.fsm.appliedBytes.Load(); again >= n.cfg.SnapshotSize || all < 2*n.cfg.SnapshotSize {
			t.Errorf("the restart replayed %d of %d bytes, want less than %d of at least %d", again, all, n.cfg.SnapshotSize, 2*n.cfg.SnapshotSize)
		}
	})
}

// TestSingleNodeLeadsAtOnce checks that a node without peers becomes the leader without waiting for
// the usual heartbeat timeout.
func TestSingleNodeLeadsAtOnce(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		began := time.Now()
		store := newMemoryStore()
		speaker := &fakeSpeaker{elapsed: func() wanted.Instant { return wanted.Instant(time.Since(began)) }}
		c, err := New(Config{Cluster: "test", NodeID: "n1", Members: []Member{{ID: "n1", RaftAddress: "n1"}}}, Deps{
			Elapsed: speaker.elapsed, Now: time.Now, Speaker: speaker,
			Stores: &Stores{Log: store, Stable: store, Snapshots: raft.NewInmemSnapshotStore()},
		})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- c.Run(ctx) }()
		for !c.Status().CaughtUp {
			if time.Since(began) > 5*singleNodeTimeout {
				t.Errorf("the node is not caught up after %s, want it within %s", time.Since(began), 5*singleNodeTimeout)
				break
			}
			time.Sleep(10 * time.Millisecond)
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		time.Sleep(time.Minute) // raft leaves goroutines behind that end with their timeouts
	})
}
