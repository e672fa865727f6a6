package remote

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/bgp/wanted"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

const (
	// ControllerWait is how long a restarted speaker waits for a set from its controller before it
	// treats the saved set as complete.
	ControllerWait = 1500 * time.Millisecond
	// appendWait is the longest time that a withdrawal is delayed while it is appended to the file,
	// in case the disk hangs.
	appendWait = 250 * time.Millisecond

	// The pause between two rewrites of the file is rewritePauseFactor times the duration of the
	// last rewrite, plus rewritePausePerRoute for each route, and at most maxRewritePause. A power
	// failure loses the changes made during the pause.
	rewritePauseFactor   = 9
	rewritePausePerRoute = 20 * time.Microsecond
	maxRewritePause      = time.Second
)

// StoreDeps holds the dependencies of a Store. All fields are required.
type StoreDeps struct {
	Path    string
	Log     *slog.Logger
	Elapsed func() wanted.Instant // monotonic boot-time clock
	Now     func() time.Time
	BootID  string
}

// Store is an Announcer that saves the advertised set to a file, so that the next process can
// restore it after a crash. A withdrawal is appended to the file before it takes effect, and the
// file is deleted if the append fails, so that a restart does not bring back a withdrawn route. Run
// compacts and syncs the file.
type Store struct {
	Announcer
	deps   StoreDeps
	latest atomic.Pointer[wanted.Set] // nil before the first call of Set
	dirty  chan struct{}              // signals Run to rewrite the file
	// appendSlot is a semaphore of size one. It is held by the goroutine that is waiting to append
	// to the file, if any.
	appendSlot  chan struct{}
	appends     sync.WaitGroup
	encodeCache fileEncodeCache // used only by the goroutine of Run

	// mu guards the fields below. It is not held during an fsync.
	mu     sync.Mutex
	file   *os.File // nil if there is no file to append to
	inFile *hashedSet
}

// NewStore returns a Store that wraps the given Announcer. It does not touch the file until one of
// its methods is called.
func NewStore(next Announcer, deps StoreDeps) *Store {
	return &Store{Announcer: next, deps: deps, dirty: make(chan struct{}, 1), appendSlot: make(chan struct{}, 1)}
}

// Load returns the set that an earlier process saved. It must be called before any other method. It
// returns an error for a damaged or read-only file, because such a file may lack withdrawals.
func (st *Store) Load() (wanted.Set, error) {
	f, err := os.OpenFile(st.deps.Path, os.O_RDWR|os.O_APPEND, 0)
	if err != nil {
		return wanted.Set{}, fmt.Errorf("cannot open the saved routes: %w", err)
	}
	data, err := io.ReadAll(f)
	h, sameBoot, damage := st.decodeFile(data)
	if err := cmp.Or(err, damage); err != nil {
		return wanted.Set{}, errors.Join(fmt.Errorf("cannot read the saved routes: %w", err), f.Close())
	}
	if sameBoot {
		st.file, st.inFile = f, h
	} else {
		_ = f.Close() // Nothing was written, so the error does not matter.
	}
	set := h.set
	set.IncompleteUntil = st.deps.Elapsed() + wanted.Instant(ControllerWait)
	return set, nil
}

// Set saves w and passes it to the wrapped Announcer. Unless w only adds routes, it first waits up
// to appendWait for the file to be updated. Set must not be called concurrently.
func (st *Store) Set(ctx context.Context, w wanted.Set) error {
	last := st.latest.Load()
	if last != nil && w.Revision < last.Revision {
		return fmt.Errorf("cannot set revision %d after %d: rule set is older than the current one", w.Revision, last.Revision)
	}
	st.scheduleSave(&w, last != nil && !onlyAddsRoutes(last, &w))
	err := st.Announcer.Set(ctx, w)
	if err != nil {
		st.scheduleSave(last, true)
	}
	return err
}

// onlyAddsRoutes reports whether the new set differs from the previous one only by additional
// routes, apart from its revision and lease. It returns false if more than maxChanges routes
// differ.
func onlyAddsRoutes(last, next *wanted.Set) bool {
	hunks, few := wanted.Diff(last.Routes, next.Routes, maxChanges)
	if !few || !sameFrame(last, next) || !slices.Equal(last.Withheld, next.Withheld) {
		return false
	}
	return !slices.ContainsFunc(hunks, func(h wanted.Hunk) bool { return h.Before.To > h.Before.From })
}

// scheduleSave makes w the latest set, starts appending it to the file in the background, and
// signals Run to rewrite the file. If wait is true, it waits up to appendWait for the append.
func (st *Store) scheduleSave(w *wanted.Set, wait bool) {
	st.latest.Store(w)
	select {
	case st.dirty <- struct{}{}:
	default:
	}
	limit := time.After(appendWait)
	select {
	case st.appendSlot <- struct{}{}:
	default: // A goroutine is already waiting to append, and will pick up w.
		if !wait {
			return
		}
		select {
		case st.appendSlot <- struct{}{}:
		case <-limit:
			return
		}
	}
	done := make(chan struct{})
	st.appends.Go(func() {
		defer close(done)
		st.mu.Lock()
		defer st.mu.Unlock()
		<-st.appendSlot
		st.updateFile()
	})
	if wait {
		select {
		case <-done:
		case <-limit:
		}
	}
}

// updateFile appends the latest changes to the open file. If that fails or no file is open, it
// deletes the file on disk, which would be outdated. The caller must hold mu.
func (st *Store) updateFile() {
	if st.file != nil {
		var err error
		if st.inFile, err = st.appendLatestChange(st.file, st.inFile); err == nil {
			return
		}
		st.deps.Log.Error("cannot save the advertised routes, so after a crash the speaker will wait for its controller; "+
			"check the disk of data_dir", "err", err)
		_ = st.file.Truncate(0) // Empty the file in case it cannot be deleted.
		st.replaceFile(nil, nil)
	}
	if err := os.Remove(st.deps.Path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		st.deps.Log.Error("cannot delete the outdated saved routes: delete the file before the speaker restarts", "err", err)
	}
}

func (st *Store) replaceFile(f *os.File, content *hashedSet) {
	if st.file != nil {
		_ = st.file.Close() // The errors of all writes were already checked.
	}
	st.file, st.inFile = f, content
}

// appendLatestChange appends to the file f the change that leads to the latest set. The argument
// content must be the set that f currently holds. It returns the set that f holds afterwards.
func (st *Store) appendLatestChange(f *os.File, content *hashedSet) (*hashedSet, error) {
	w := st.latest.Load()
	if w == nil {
		return nil, errors.New("the speaker rejected the rule set")
	}
	next, change := content.diffToWithLimit(w, math.MaxInt)
	if len(change.GetSplices()) == 0 && bytes.Equal(next.digest, content.digest) && slices.Equal(w.Withheld, content.set.Withheld) {
		return next, nil
	}
	data, err := proto.Marshal(&speakerv1.Kept{Changes: []*speakerv1.ChangeRequest{change}, Elapsed: int64(st.deps.Elapsed()), Wall: st.deps.Now().UnixNano()})
	if err == nil {
		_, err = f.Write(data)
	}
	return next, err
}

// Run compacts and syncs the file after changes, and once more when ctx is done. Set must not be
// called after ctx is done.
func (st *Store) Run(ctx context.Context) error {
	for last, failing := false, false; !last; {
		select {
		case <-ctx.Done():
			last = true
		case <-st.dirty:
		}
		began := st.deps.Elapsed()
		err := st.rewriteFile()
		if err != nil && !failing {
			st.deps.Log.Error("cannot rewrite the saved routes; check the disk of data_dir", "err", err)
		}
		failing = err != nil
		select {
		case <-ctx.Done():
		case <-time.After(min(maxRewritePause, rewritePauseFactor*time.Duration(st.deps.Elapsed()-began)+rewritePausePerRoute*time.Duration(len(st.encodeCache.routes)))):
		}
	}
	st.appends.Wait()
	st.mu.Lock()
	defer st.mu.Unlock()
	st.replaceFile(nil, nil)
	return nil
}

// rewriteFile atomically replaces the file with a compact, synced one that holds the same set.
func (st *Store) rewriteFile() error {
	st.mu.Lock()
	h, w := st.inFile, st.latest.Load()
	st.mu.Unlock()
	if w == nil {
		return nil
	}
	if h == nil {
		h = newHashedSet(w)
	}
	data, err := st.encodeFile(h)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(st.deps.Path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err = cmp.Or(err, f.Sync()); err == nil {
		err = st.installRewrittenFile(f, h)
	}
	if err != nil {
		return errors.Join(err, f.Close(), os.Remove(f.Name()))
	}
	dir, err := os.Open(filepath.Dir(st.deps.Path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// installRewrittenFile appends to the rewritten file f the changes that arrived while it was
// written, and renames it to the Store's path.
func (st *Store) installRewrittenFile(f *os.File, content *hashedSet) error {
	st.mu.Lock()
	defer st.mu.Unlock()
	content, err := st.appendLatestChange(f, content)
	if err == nil {
		err = os.Rename(f.Name(), st.deps.Path)
	}
	if err == nil {
		st.replaceFile(f, content)
	}
	return err
}
