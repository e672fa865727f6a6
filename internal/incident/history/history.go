// Package history keeps incidents and the traffic of mitigations in a bbolt file, and answers queries over them and over those that the
// incident.Store still has in memory. No decision depends on it: a full disk or a damaged file costs only history, and Missing says so.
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
	"github.com/tidegate/tidegate/internal/sleep"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// DefaultKeep covers a yearly report, with a month in which to write it.
	DefaultKeep = 400 * 24 * time.Hour
	// DefaultKeepSources leaves time to send evidence to a CERT. Source addresses are personal data.
	DefaultKeepSources = 30 * 24 * time.Hour

	// FileName is that of the history in a node's data directory.
	FileName = "incidents.db"

	// saveEvery is how soon the start, the end and the mark of an incident are saved.
	saveEvery = 2 * time.Second
	// checkpointEvery is how much else a crash loses. Each saved entry adds perEntry, so that thousands leave the disk to raft.
	checkpointEvery = 30 * time.Second
	perEntry        = 50 * time.Millisecond
	expireEvery     = time.Hour
	// reviewPause times the duration of a review passes before the next, so that reviews take at most 2 % of a processor.
	reviewPause = 50
	// maxPending bounds the entries that wait in memory while the file cannot be written.
	maxPending = 2000
)

// Config says where the history is, and how long it is kept. Zero values are the defaults.
type Config struct {
	Dir         string // empty: nothing is saved
	Keep        time.Duration
	KeepSources time.Duration
}

// Deps are the history's neighbours.
type Deps struct {
	Incidents *incident.Store
	State     func() *policy.State // needed by Run only
	Now       func() time.Time
	Logger    *slog.Logger
}

// History is safe for concurrent use.
type History struct {
	cfg  Config
	deps Deps
	file file

	// Only Run uses these two.
	expired  bool         // Expire has run since the start
	reviewed policy.Index // of the state at the last review

	saving sync.Mutex // held during Save and compaction, which may replace the file

	mu         sync.Mutex // guards the fields below
	pending    map[string]*pb.HistoryEntry
	failure    error      // of the last write
	lost       int        // entries for which pending had no room
	unpurged   bool       // the last Expire failed
	unreviewed *time.Time // the earliest start of the incidents that await a review; nil: none does
	peers      map[string]*Peer
	copied     chan struct{} // closed when another node has stored all changes up to awaited; nil: nobody waits
	awaited    []byte        // a cursor
}

// New returns an inert History.
func New(cfg Config, deps Deps) *History {
	cfg.Keep = cmp.Or(cfg.Keep, DefaultKeep)
	cfg.KeepSources = min(cmp.Or(cfg.KeepSources, DefaultKeepSources), cfg.Keep)
	h := &History{cfg: cfg, deps: deps, pending: map[string]*pb.HistoryEntry{}, peers: map[string]*Peer{}, unreviewed: &time.Time{}}
	if cfg.Dir != "" {
		h.file.path = filepath.Join(cfg.Dir, FileName)
	}
	return h
}

// Open opens the file, takes over those of older versions, and hands the store what may go on. Failures are retried by Run.
func (h *History) Open() {
	h.note(h.file.open(h.deps.Now()))
	h.migrate()
	h.resume()
}

// Close saves all that has changed, and closes the file.
func (h *History) Close() error {
	h.Save(true)
	return h.file.close()
}

// Run saves what changes and deletes what expires until ctx ends, and then closes the history. Call Open first.
func (h *History) Run(ctx context.Context) error {
	var importing sync.WaitGroup
	importing.Go(func() { h.importRestores(ctx) })
	var checkpoint, expiry, review time.Time
	for sleep.For(ctx, saveEvery) == nil {
		now := time.Now() // monotonic
		if now.After(review) {
			h.review(h.deps.State())
			review = now.Add(reviewPause * time.Since(now))
		}
		if now.Before(checkpoint) {
			h.Save(false)
			continue
		}
		checkpoint = now.Add(checkpointEvery + perEntry*time.Duration(h.Save(true)))
		if now.After(expiry) && h.noteExpiry(h.Expire()) {
			expiry = now.Add(expireEvery)
		}
	}
	importing.Wait()
	if err := h.Close(); err != nil {
		h.deps.Logger.Warn("cannot close the incident history", "error", err)
	}
	return nil
}

// Save writes what incident.Store.Unsaved returns, and what earlier calls could not write. It returns how many entries are new.
func (h *History) Save(all bool) int {
	if h.cfg.Dir == "" {
		return 0
	}
	h.saving.Lock()
	defer h.saving.Unlock()
	fresh := h.deps.Incidents.Unsaved(all)
	h.mu.Lock()
	waiting := slices.Collect(maps.Values(h.pending))
	h.mu.Unlock()
	err := h.file.open(h.deps.Now())
	if err == nil && nearlyFull(h.cfg.Dir) {
		err = errDiskFull // also with nothing to save: a follower writes only what it pulls
	}
	if err == nil && len(fresh)+len(waiting) == 0 && !all {
		return 0
	}
	if err == nil {
		err = h.put(slices.Concat(waiting, fresh))
	}
	if err == nil && all {
		err = h.file.update(func(tx *bolt.Tx) error {
			return putMessage(tx, metaBucket, []byte(dayKey), h.deps.Incidents.Day(h.deps.Now()))
		})
	}
	h.note(err)
	h.mu.Lock()
	defer h.mu.Unlock()
	if err == nil {
		clear(h.pending)
		return len(fresh)
	}
	for _, e := range fresh {
		if key := string(keyOf(e)); h.pending[key] != nil || len(h.pending) < maxPending {
			h.pending[key] = e
		} else {
			h.lost++
		}
	}
	return len(fresh)
}

// note remembers the outcome of a write, and logs when writes begin to fail.
func (h *History) note(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil && h.failure == nil {
		h.deps.Logger.Warn("cannot write the incident history; mitigation is not affected", "file", h.file.path, "error", err)
	}
	h.failure = err
}

// noteExpiry is note for Expire. It reports whether that succeeded.
func (h *History) noteExpiry(err error) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil && !h.unpurged {
		h.deps.Logger.Warn("cannot purge expired source addresses from the incident history", "error", err)
	}
	h.unpurged = err != nil
	return err == nil
}

// Failing reports whether the last write or the last purge failed.
func (h *History) Failing() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.failure != nil || h.unpurged
}

// Missing says what the history lacks of the time since then, as clauses. They name no file, since customers read them.
func (h *History) Missing(since time.Time) []string {
	var out []string
	oldest := h.deps.Now().Add(-h.cfg.Keep)
	if !since.IsZero() && since.Before(oldest) {
		out = append(out, "incidents that ended before "+oldest.UTC().Format(time.DateOnly)+" are no longer kept")
	}
	err := h.file.view(func(tx *bolt.Tx) error {
		if begins := h.begins(tx, since); since.Before(begins.Truncate(incident.LongSpan)) {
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
	return append(out, h.faults(err)...)
}

// faults says why the history may be incomplete now, given the outcome of reading it.
func (h *History) faults(unreadable error) (out []string) {
	if h.file.path == "" {
		return nil
	}
	if len(h.restores()) > 0 {
		out = append(out, "this node is still importing the incidents of a backup")
	}
	if unreadable != nil || h.file.damaged.Load() {
		out = append(out, "this node cannot read all of its history, so past incidents are missing: see its log")
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failure != nil {
		out = append(out, "this node cannot write its history, so a restart loses the latest incidents: check its disk")
	}
	if h.lost > 0 {
		out = append(out, "some records were lost while this node could not write its history, unless another node has them")
	}
	return append(out, h.unheard()...)
}

// begins returns when the file was made, or the start of its oldest incident if that was migrated, restored or copied.
// It is zero if the file covers since, which saves reading that incident.
func (h *History) begins(tx *bolt.Tx, since time.Time) time.Time {
	var created timestamppb.Timestamp
	if since.IsZero() || getMessage(tx, metaBucket, []byte(createdKey), &created) != nil || created.AsTime().Before(since) {
		return time.Time{}
	}
	oldest, _ := bucket(tx, indexBucket).Cursor().First()
	if began := h.get(tx, oldest, false).GetIncident().GetBegan(); began != nil && began.AsTime().Before(created.AsTime()) {
		return began.AsTime()
	}
	return created.AsTime()
}

// resume hands the latest changes to the store, which takes those that are recent enough.
func (h *History) resume() {
	now := h.deps.Now()
	_ = h.file.view(func(tx *bolt.Tx) error { // Missing reports a failure
		var day pb.GetTrafficResponse
		if getMessage(tx, metaBucket, []byte(dayKey), &day) == nil {
			h.deps.Incidents.ResumeDay(&day)
		}
		for key, entry := range newestFirst(tx, indexBucket, nil) {
			recent := incident.ResumeWithin
			if !isIncident(key) {
				recent = incident.LongSpan
			}
			if now.Sub(index(entry).ended()) > recent {
				continue
			}
			if e := h.get(tx, key, true); e != nil {
				h.deps.Incidents.Resume(e, now)
			}
		}
		return nil
	})
}
