package controller

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
)

const (
	// diskHangLimit is how long one disk write may take before a leader gives up its leadership,
	// provided that the other voters have a quorum. Including detection and the election, writes
	// then resume within 15 s after a leader's disk starts to hang.
	diskHangLimit = 8 * time.Second
	// probeAfter is how long a leader's disk may be idle before the watchdog tests it with a write.
	probeAfter = 2 * time.Second
	// watchdogInterval is how often the watchdog checks the disk.
	watchdogInterval = time.Second
	// stalledShutdownTimeout is how long a node whose disk hangs waits for raft to shut down.
	stalledShutdownTimeout = time.Second
)

// monitoredStore wraps raft's log and stable stores, and tracks how long their writes take. Raft
// waits for the disk without a timeout while its heartbeats continue, so a leader whose disk hangs
// would otherwise lead forever.
type monitoredStore struct {
	raftStore
	stable  raft.StableStore
	elapsed func() wanted.Instant

	mu          sync.Mutex // guards the fields below
	lastWriteID uint64
	inFlight    map[uint64]wanted.Instant // start time of each unfinished write
	last        wanted.Instant            // end time of the last write
	err         error                     // error of the last write
}

func newMonitoredStore(s Stores, elapsed func() wanted.Instant) *monitoredStore {
	return &monitoredStore{raftStore: raftStore{s.Log}, stable: s.Stable, elapsed: elapsed, inFlight: make(map[uint64]wanted.Instant), last: elapsed()}
}

// trackWrite calls f, and records its start, its end and its error.
func (d *monitoredStore) trackWrite(f func() error) (err error) {
	d.mu.Lock()
	d.lastWriteID++
	id := d.lastWriteID
	d.inFlight[id] = d.elapsed()
	d.mu.Unlock()
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.inFlight, id)
		d.last, d.err = d.elapsed(), err
	}()
	return f()
}

// pendingWriteAndIdleTime returns how long the oldest unfinished write has been running, and 0. If
// no write is in progress, it returns 0 and the time since the last write.
func (d *monitoredStore) pendingWriteAndIdleTime() (waits, idle time.Duration) {
	now := d.elapsed()
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.inFlight) == 0 {
		return 0, time.Duration(now - d.last)
	}
	for _, at := range d.inFlight {
		waits = max(waits, time.Duration(now-at))
	}
	return waits, 0
}

// describeProblem describes a hanging or failed disk write. It returns "" if there is none.
func (d *monitoredStore) describeProblem() string {
	if waits, _ := d.pendingWriteAndIdleTime(); waits >= overdueAfter {
		return fmt.Sprintf("its disk has not responded for %s", waits.Round(time.Second))
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.err != nil {
		return d.err.Error()
	}
	return ""
}

// StoreLog implements raft.LogStore.
func (d *monitoredStore) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (d *monitoredStore) StoreLogs(l []*raft.Log) error {
	return d.trackWrite(func() error { return d.raftStore.StoreLogs(l) })
}

// Set implements raft.StableStore.
func (d *monitoredStore) Set(key, value []byte) error {
	return d.trackWrite(func() error { return d.stable.Set(key, value) })
}

// SetUint64 implements raft.StableStore.
func (d *monitoredStore) SetUint64(key []byte, value uint64) error {
	return d.trackWrite(func() error { return d.stable.SetUint64(key, value) })
}

// Get implements raft.StableStore.
func (d *monitoredStore) Get(key []byte) ([]byte, error) { return d.stable.Get(key) }

// GetUint64 implements raft.StableStore.
func (d *monitoredStore) GetUint64(key []byte) (uint64, error) { return d.stable.GetUint64(key) }

// watchdog monitors the disk of a leader, and gives up the leadership if the disk hangs.
type watchdog struct {
	log      *slog.Logger
	disk     *monitoredStore
	isLeader func() bool
	// othersHaveQuorum reports whether the other voters could commit without this node.
	othersHaveQuorum func() bool
	stopSending      func()        // stops heartbeats and replication
	stalled          chan struct{} // closed when the disk hangs
}

// run checks the disk until ctx ends. It returns ErrStalled if the disk hangs while this node leads
// and another node could take over. If none could, it only logs an error, because stopping would
// not help and would remove this node's rules from the routers.
func (w *watchdog) run(ctx context.Context) error {
	t := time.NewTicker(watchdogInterval)
	defer t.Stop()
	warned := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
		if !w.isLeader() {
			continue
		}
		waits, idle := w.disk.pendingWriteAndIdleTime()
		warned = warned && waits >= diskHangLimit
		switch {
		case waits >= diskHangLimit && !w.othersHaveQuorum():
			if !warned {
				w.log.Error("the disk hangs and no follower can take over: this node stays leader, "+
					"but cannot commit changes until the disk responds", "write_takes", waits)
			}
			warned = true
		case waits >= diskHangLimit:
			w.log.Error("the disk hangs: this leader steps down", "write_takes", waits)
			// Raft's main goroutine is blocked on the disk and cannot stop the heartbeats.
			w.stopSending()
			close(w.stalled)
			return ErrStalled
		case waits == 0 && idle >= probeAfter:
			go w.probeDisk() // Do not wait for the probe, because it may be the write that hangs.
		}
	}
}

// probeDisk writes a value to test the disk. It ignores errors, which raft will encounter with its
// next entry.
func (w *watchdog) probeDisk() {
	_ = w.disk.Set([]byte("watchdog"), binary.BigEndian.AppendUint64(nil, uint64(w.disk.elapsed())))
}
