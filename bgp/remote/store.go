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
	// ControllerWait is how long a restarted speaker waits for its controller before it relies on the saved set.
	ControllerWait = 1500 * time.Millisecond
	// appendWait is how long a withdrawal waits for a disk that hangs.
	appendWait = 250 * time.Millisecond

	// The pause between two rewrites is rewriteShare times the duration of the last one plus rewritePerRoute for each route, and at most
	// rewriteWithin. A power failure loses the changes of that time.
	rewriteShare    = 9
	rewritePerRoute = 20 * time.Microsecond
	rewriteWithin   = time.Second
)

// StoreDeps is what a Store works with. All fields are mandatory.
type StoreDeps struct {
	Path    string
	Log     *slog.Logger
	Elapsed func() wanted.Instant // the boot clock
	Now     func() time.Time
	BootID  string
}

// Store is an Announcer that saves what it advertises, for the process that follows a crash. A withdrawal is appended to the file before it
// takes effect, and the file is deleted if that fails, so a restart never brings back a withdrawn route. Run compacts and syncs the file.
type Store struct {
	Announcer
	deps    StoreDeps
	latest  atomic.Pointer[wanted.Set] // nil before the first
	dirty   chan struct{}              // a rewrite is due
	queued  chan struct{}              // full while a goroutine waits to append
	appends sync.WaitGroup
	saved   savedSet // of Run's goroutine

	mu     sync.Mutex // guards what follows; not held during a sync
	file   *os.File   // nil: there is none to append to
	inFile *hashedSet
}

// NewStore returns an inert Store in front of next.
func NewStore(next Announcer, deps StoreDeps) *Store {
	return &Store{Announcer: next, deps: deps, dirty: make(chan struct{}, 1), queued: make(chan struct{}, 1)}
}

// Load returns the set that an earlier process saved, before any other call. A file that is damaged or read-only may lack withdrawals, and is
// an error.
func (st *Store) Load() (wanted.Set, error) {
	f, err := os.OpenFile(st.deps.Path, os.O_RDWR|os.O_APPEND, 0)
	if err != nil {
		return wanted.Set{}, fmt.Errorf("cannot open the saved routes: %w", err)
	}
	data, err := io.ReadAll(f)
	h, sameBoot, damage := st.decodeKept(data)
	if err := cmp.Or(err, damage); err != nil {
		return wanted.Set{}, errors.Join(fmt.Errorf("cannot read the saved routes: %w", err), f.Close())
	}
	if sameBoot {
		st.file, st.inFile = f, h
	} else {
		_ = f.Close() // nothing was written
	}
	set := h.set
	set.IncompleteUntil = st.deps.Elapsed() + wanted.Instant(ControllerWait)
	return set, nil
}

// Set saves and advertises w. It is not called concurrently.
func (st *Store) Set(ctx context.Context, w wanted.Set) error {
	last := st.latest.Load()
	if last != nil && w.Revision < last.Revision {
		return fmt.Errorf("cannot set revision %d after %d: it is older than the one in force", w.Revision, last.Revision)
	}
	st.record(&w, last != nil && !onlyAdds(last, &w))
	err := st.Announcer.Set(ctx, w)
	if err != nil {
		st.record(last, true)
	}
	return err
}

// onlyAdds reports whether next is known to keep all routes of last as they are.
func onlyAdds(last, next *wanted.Set) bool {
	hunks, few := wanted.Diff(last.Routes, next.Routes, maxChanges)
	if !few || !sameFrame(last, next) || !slices.Equal(last.Withheld, next.Withheld) {
		return false
	}
	return !slices.ContainsFunc(hunks, func(h wanted.Hunk) bool { return h.Before.To > h.Before.From })
}

// record has the file follow w, and may wait for that up to appendWait.
func (st *Store) record(w *wanted.Set, wait bool) {
	st.latest.Store(w)
	select {
	case st.dirty <- struct{}{}:
	default:
	}
	limit := time.After(appendWait)
	select {
	case st.queued <- struct{}{}:
	default: // the goroutine that waits will append w too
		if !wait {
			return
		}
		select {
		case st.queued <- struct{}{}:
		case <-limit:
			return
		}
	}
	done := make(chan struct{})
	st.appends.Go(func() {
		defer close(done)
		st.mu.Lock()
		defer st.mu.Unlock()
		<-st.queued
		st.update()
	})
	if wait {
		select {
		case <-done:
		case <-limit:
		}
	}
}

// update brings the file up to date, or deletes it. It runs under mu.
func (st *Store) update() {
	if st.file != nil {
		var err error
		if st.inFile, err = st.appendLatest(st.file, st.inFile); err == nil {
			return
		}
		st.deps.Log.Error("cannot save the advertised routes: after a crash the speaker waits for its controller; check the disk of data_dir", "err", err)
		_ = st.file.Truncate(0) // in case it cannot be deleted
		st.replaceFile(nil, nil)
	}
	if err := os.Remove(st.deps.Path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		st.deps.Log.Error("cannot delete the outdated saved routes: delete the file before the speaker restarts", "err", err)
	}
}

func (st *Store) replaceFile(f *os.File, content *hashedSet) {
	if st.file != nil {
		_ = st.file.Close() // its writes were checked
	}
	st.file, st.inFile = f, content
}

// appendLatest appends to f how the latest set differs from its content, and returns the new content.
func (st *Store) appendLatest(f *os.File, content *hashedSet) (*hashedSet, error) {
	w := st.latest.Load()
	if w == nil {
		return nil, errors.New("the speaker refused them")
	}
	next, change := content.stepWithin(w, math.MaxInt)
	if len(change.GetSplices()) == 0 && bytes.Equal(next.digest, content.digest) && slices.Equal(w.Withheld, content.set.Withheld) {
		return next, nil
	}
	data, err := proto.Marshal(&speakerv1.Kept{Changes: []*speakerv1.ChangeRequest{change}, Elapsed: int64(st.deps.Elapsed()), Wall: st.deps.Now().UnixNano()})
	if err == nil {
		_, err = f.Write(data)
	}
	return next, err
}

// Run rewrites the file after changes, and once more when ctx ends. Set is not called after that.
func (st *Store) Run(ctx context.Context) error {
	for last, failing := false, false; !last; {
		select {
		case <-ctx.Done():
			last = true
		case <-st.dirty:
		}
		began := st.deps.Elapsed()
		err := st.rewrite()
		if err != nil && !failing {
			st.deps.Log.Error("cannot rewrite the saved routes; check the disk of data_dir", "err", err)
		}
		failing = err != nil
		select {
		case <-ctx.Done():
		case <-time.After(min(rewriteWithin, rewriteShare*time.Duration(st.deps.Elapsed()-began)+rewritePerRoute*time.Duration(len(st.saved.routes)))):
		}
	}
	st.appends.Wait()
	st.mu.Lock()
	defer st.mu.Unlock()
	st.replaceFile(nil, nil)
	return nil
}

// rewrite replaces the file by a compact, synced one.
func (st *Store) rewrite() error {
	st.mu.Lock()
	h, w := st.inFile, st.latest.Load()
	st.mu.Unlock()
	if w == nil {
		return nil
	}
	if h == nil {
		h = newHashedSet(w)
	}
	data, err := st.encodeKept(h)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(st.deps.Path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err = cmp.Or(err, f.Sync()); err == nil {
		err = st.install(f, h)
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

// install makes f the file, with the changes that came while it was written.
func (st *Store) install(f *os.File, content *hashedSet) error {
	st.mu.Lock()
	defer st.mu.Unlock()
	content, err := st.appendLatest(f, content)
	if err == nil {
		err = os.Rename(f.Name(), st.deps.Path)
	}
	if err == nil {
		st.replaceFile(f, content)
	}
	return err
}
