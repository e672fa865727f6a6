// Package history stores incidents and the traffic of mitigations in a bbolt file. A [History]
// periodically saves the changes from an incident.Store, and answers queries over both the file and
// the incidents that are still in memory. A [Peer] copies the entries of another node, which
// responds through [History.Serve].
//
// No mitigation decision depends on the history. A full disk or a damaged file loses only records,
// which [History.IncompleteReasons] reports.
//
// Package node runs the History, package api queries it, package replication drives the peers, and
// the backup commands count and restore its exports.
package history

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// DefaultKeep is the default retention period of incidents. It covers a yearly report, plus a
	// month in which to write it.
	DefaultKeep = 400 * 24 * time.Hour
	// DefaultKeepSources is the default retention period of source addresses. It is short because
	// they are personal data, but leaves time to send evidence to a CERT.
	DefaultKeepSources = 30 * 24 * time.Hour

	// FileName is the name of the history file in a node's data directory.
	FileName = "incidents.db"

	// saveInterval is how often the starts, ends and marks of incidents are saved.
	saveInterval = 2 * time.Second
	// checkpointInterval is how often all other changes are saved, and thus how much a crash can
	// lose. Each saved entry delays the next checkpoint by checkpointDelayPerEntry, so that
	// thousands of entries do not compete with raft for the disk.
	checkpointInterval      = 30 * time.Second
	checkpointDelayPerEntry = 50 * time.Millisecond
	// maxCheckpointAge exceeds the time between two checkpoints with the most incidents that a node holds.
	maxCheckpointAge = time.Hour
	expireInterval   = time.Hour
	// reviewPauseFactor is the time between two runs of reconcileIncidents, as a multiple of the
	// duration of one run. It limits these runs to 2 % of one CPU.
	reviewPauseFactor = 50
	// maxPending limits the number of entries that wait in memory while the file cannot be written.
	maxPending = 2000
)

// Config sets the directory of the history and its retention periods. Zero durations select the
// defaults.
type Config struct {
	Dir         string // if empty, nothing is saved
	Keep        time.Duration
	KeepSources time.Duration
}

// Deps holds the dependencies of a History.
type Deps struct {
	Incidents *incident.Store
	State     func() *policy.State // needed only by Run
	Now       func() time.Time
	Logger    *slog.Logger
}

// History is a node's persistent record of incidents and mitigation traffic. It is safe for
// concurrent use.
type History struct {
	cfg  Config
	deps Deps
	file dbFile

	// hasRunExpire is true once Expire has deleted the expired data for the first time since the
	// start. Only Run's goroutine uses this field and the next.
	hasRunExpire  bool
	reviewedIndex record.Index // policy state index at the last review

	// saving is held during Save and during compaction, both of which may replace the file.
	saving sync.Mutex

	mu       sync.Mutex // guards the fields below
	pending  map[string]*pb.HistoryEntry
	writeErr error // result of the last write
	// droppedEntries counts the entries that were lost because the map pending was full.
	droppedEntries int
	purgeFailed    bool // true if the last Expire failed
	// reviewSince is the earliest start time of the incidents that reconcileIncidents must examine. It
	// is nil if there are none.
	reviewSince *time.Time
	peers       map[string]*Peer
	// copied is closed when another node has stored all changes up to awaitedCursor. It is nil if
	// no caller is waiting.
	copied        chan struct{}
	awaitedCursor []byte
}

// New returns a History without opening its file. Call Open and then Run.
func New(cfg Config, deps Deps) *History {
	cfg.Keep = cmp.Or(cfg.Keep, DefaultKeep)
	cfg.KeepSources = min(cmp.Or(cfg.KeepSources, DefaultKeepSources), cfg.Keep)
	h := &History{cfg: cfg, deps: deps, pending: map[string]*pb.HistoryEntry{}, peers: map[string]*Peer{}, reviewSince: &time.Time{}}
	if cfg.Dir != "" {
		h.file.path = filepath.Join(cfg.Dir, FileName)
	}
	return h
}

// Open opens the file, migrates the files of older versions, and loads the recent entries into the
// incident store. If opening fails, Run retries it.
func (h *History) Open() {
	h.recordWriteResult(h.file.open(h.deps.Now()))
	h.migrateLegacyFiles()
	h.resumeRecentEntries()
}

// Close saves all changes and closes the file.
func (h *History) Close() error {
	h.Save(true)
	return h.file.close()
}

// Run periodically saves changes, reviews incidents and deletes expired data, and imports restored
// backups. It closes the history when ctx is done. Call Open first.
func (h *History) Run(ctx context.Context) error {
	var importing sync.WaitGroup
	importing.Go(func() { h.importRestores(ctx) })
	var checkpoint, expiry, review time.Time
	for sleep.For(ctx, saveInterval) == nil {
		now := time.Now() // Scheduling uses the monotonic clock instead of deps.Now.
		if now.After(review) && h.deps.Incidents.Writes() {
			h.reconcileIncidents(h.deps.State())
			review = now.Add(reviewPauseFactor * time.Since(now))
		}
		if now.Before(checkpoint) {
			h.Save(false)
			continue
		}
		checkpoint = now.Add(checkpointInterval + checkpointDelayPerEntry*time.Duration(h.Save(true)))
		if now.After(expiry) && h.recordExpiryResult(h.Expire()) {
			expiry = now.Add(expireInterval)
		}
	}
	importing.Wait()
	if err := h.Close(); err != nil {
		h.deps.Logger.Warn("cannot close the incident history", "error", err)
	}
	return nil
}

// Save writes the entries that earlier calls failed to write, and then those that
// incident.Store.UnsavedEntries(all) yields, one batch at a time. It returns the number of the latter.
// Entries that cannot be written are kept in memory, up to maxPending.
func (h *History) Save(all bool) (count int) {
	if h.cfg.Dir == "" {
		return 0
	}
	h.saving.Lock()
	defer h.saving.Unlock()
	wrote, err := h.savePending()
	batch := make([]*pb.HistoryEntry, 0, batchSize)
	flush := func() {
		if err == nil {
			err = h.storeBatch(fromIncidentStore, batch)
		}
		if err != nil {
			h.keepPending(batch)
		}
		count += len(batch)
		batch = batch[:0]
	}
	for e := range h.deps.Incidents.UnsavedEntries(all) {
		if batch = append(batch, e); len(batch) == batchSize {
			flush()
		}
	}
	if len(batch) > 0 {
		flush()
	}
	if err == nil && all {
		err = h.file.update(func(tx *bolt.Tx) error {
			return putMessage(tx, metaBucket, []byte(dayKey), h.deps.Incidents.DayCurve(h.deps.Now()))
		})
	}
	if err != nil || wrote || count > 0 || all {
		h.recordWriteResult(err)
	}
	return count
}

// savePending opens the file if necessary, writes the entries that earlier calls of Save failed to
// write, and reports whether there were any. The caller must hold h.saving.
func (h *History) savePending() (wrote bool, err error) {
	if err := h.file.open(h.deps.Now()); err != nil {
		return false, err
	}
	if isDiskNearlyFull(h.cfg.Dir) {
		// Report a full disk even if there is nothing to save, because a follower may write only
		// the entries that it pulls.
		return false, errDiskFull
	}
	h.mu.Lock()
	waiting := slices.Collect(maps.Values(h.pending))
	h.mu.Unlock()
	if err := h.Merge(waiting); err != nil {
		return false, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	clear(h.pending)
	return len(waiting) > 0, nil
}

// keepPending keeps entries that could not be written, as far as there is room.
func (h *History) keepPending(entries []*pb.HistoryEntry) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, e := range entries {
		if key := string(entryKey(e)); h.pending[key] != nil || len(h.pending) < maxPending {
			h.pending[key] = e
		} else {
			h.droppedEntries++
		}
	}
}

// recordWriteResult stores the result of a write, and logs a warning when writes begin to fail.
func (h *History) recordWriteResult(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil && h.writeErr == nil {
		h.deps.Logger.Warn("cannot write the incident history; mitigation is not affected", "file", h.file.path, "error", err)
	}
	h.writeErr = err
}

// recordExpiryResult stores the result of Expire, and logs a warning when it begins to fail. It
// reports whether err is nil.
func (h *History) recordExpiryResult(err error) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil && !h.purgeFailed {
		h.deps.Logger.Warn("cannot purge expired source addresses from the incident history", "error", err)
	}
	h.purgeFailed = err != nil
	return err == nil
}

// Failing reports whether the last write or the last purge failed.
func (h *History) Failing() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.writeErr != nil || h.purgeFailed
}

// IncompleteReasons returns clauses that explain why the history may be incomplete from the given time
// onward. They contain no file names, because customers read them.
func (h *History) IncompleteReasons(since time.Time) []string {
	var out []string
	oldest := h.deps.Now().Add(-h.cfg.Keep)
	if !since.IsZero() && since.Before(oldest) {
		out = append(out, "incidents that ended before "+oldest.UTC().Format(time.DateOnly)+" are no longer kept")
	}
	err := h.file.view(func(tx *bolt.Tx) error {
		if begins := h.coverageStart(tx, since); since.Before(begins.Truncate(incident.LongSpan)) {
			out = append(out, "the records begin on "+begins.Format(time.DateOnly))
		}
		for _, loss := range []struct{ key, what string }{{damagedKey, "found damaged"}, {incompleteKey, "restored from an incomplete backup"}} {
			var at timestamppb.Timestamp
			if getMessage(tx, metaBucket, []byte(loss.key), &at) == nil && at.AsTime().After(since) && at.AsTime().After(oldest) {
				out = append(out, "this node's history was "+loss.what+" on "+at.AsTime().Format(time.DateOnly)+
					": earlier incidents may be missing, unless another node had them")
			}
		}
		return nil
	})
	return append(out, h.currentProblems(err)...)
}

// currentProblems returns clauses that explain why the history may be incomplete at present. The
// argument is the error from reading the file, or nil.
func (h *History) currentProblems(unreadable error) (out []string) {
	if h.file.path == "" {
		return nil
	}
	if len(h.pendingRestoreFiles()) > 0 {
		out = append(out, "this node is still importing the incidents of a backup")
	}
	if unreadable != nil || h.file.damaged.Load() {
		out = append(out, "this node cannot read all of its history, so past incidents are missing: see its log")
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.writeErr != nil {
		out = append(out, "this node cannot write its history, so a restart loses the latest incidents: check its disk")
	}
	if h.droppedEntries > 0 {
		out = append(out, "some records were lost while this node could not write its history, unless another node has them")
	}
	return append(out, h.peerProblems()...)
}

// coverageStart returns the time at which the records begin. That is the file's creation time, or
// the start of its oldest incident if a migration, a restore or replication added an earlier one.
// If the file was created before the argument since, the whole period is covered, and coverageStart
// returns zero without reading the oldest incident.
func (h *History) coverageStart(tx *bolt.Tx, since time.Time) time.Time {
	var created timestamppb.Timestamp
	if since.IsZero() || getMessage(tx, metaBucket, []byte(createdKey), &created) != nil || created.AsTime().Before(since) {
		return time.Time{}
	}
	oldest, _ := bucket(tx, indexBucket).Cursor().First()
	if began := h.getEntry(tx, oldest, false).GetIncident().GetBegan(); began != nil && began.AsTime().Before(created.AsTime()) {
		return began.AsTime()
	}
	return created.AsTime()
}

// resumeRecentEntries loads the saved 24-hour curve, and the entries that are recent enough to
// continue, into the incident store.
func (h *History) resumeRecentEntries() {
	now := h.deps.Now()
	_ = h.file.view(func(tx *bolt.Tx) error { // The method Missing reports a read failure.
		var day pb.GetTrafficResponse
		if getMessage(tx, metaBucket, []byte(dayKey), &day) == nil {
			h.deps.Incidents.RestoreDayCurve(&day)
		}
		// However long the node was down, the incidents that were ongoing then may continue.
		var lastSaved time.Time
		for _, entry := range iterateDescending(tx, indexBucket, []byte(afterIncidents)) {
			if ended := indexEntry(entry).ended(); ended.After(lastSaved) && !ended.After(now) {
				lastSaved = ended
			}
		}
		for key, entry := range iterateDescending(tx, indexBucket, nil) {
			oldest := lastSaved.Add(-maxCheckpointAge)
			if !isIncidentKey(key) {
				oldest = now.Add(-incident.LongSpan)
			}
			if indexEntry(entry).lastActive().Before(oldest) {
				continue
			}
			if e := h.getEntry(tx, key, true); e != nil {
				h.deps.Incidents.MergeSavedEntry(e, now)
			}
		}
		return nil
	})
}
