package fastnetmon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/tidegate/tidegate/internal/lib/atomicfile"
)

// Store persists the current attacks of each victim in a directory, with one file per victim. File
// locks serialise the processes that FastNetMon starts concurrently for one victim.
type Store struct{ dir string }

// Attack is the stored state of one reported attack, which is either one vector of a ban or one
// FlowSpec rule.
type Attack struct {
	ID string `json:"id"`
	// Seq is the sequence number of the latest signal. It is saved before that signal is sent.
	Seq uint64 `json:"seq"`

	Vector string `json:"vector,omitempty"`
	Block  string `json:"block,omitempty"` // see AttackDetails.Block
	Rule   string `json:"rule,omitempty"`
}

// victimState holds the stored attacks of one victim.
type victimState struct {
	Victim netip.Addr `json:"victim"`
	// Current is the single attack that older versions store. When the file is read, this attack is
	// moved to the field Active.
	Current *Attack  `json:"current,omitempty"`
	Active  []Attack `json:"active,omitempty"`
	// Ending lists the attacks whose end signal has not been acknowledged.
	Ending []Attack `json:"ending,omitempty"`
}

const (
	lockFiles        = 64 // lock files shared by all victims
	lockPollInterval = 20 * time.Millisecond
	maxStateFileSize = 4 << 20
	// maxAttacks limits the length of victimState.Active and of victimState.Ending, so that the
	// signals for both lists together fit into one batch.
	maxAttacks    = 400
	storeMode     = 0o700
	stateFileMode = 0o600
)

// OpenStore returns a Store in dir, and creates the directory if necessary.
func OpenStore(dir string) (*Store, error) {
	if err := os.MkdirAll(dir, storeMode); err != nil {
		return nil, fmt.Errorf("cannot create state directory %q: %w", dir, err)
	}
	return &Store{dir: dir}, nil
}

// lockedState is the state of a victim together with the file lock that protects it.
type lockedState struct {
	victimState
	path string
	lock *os.File
	// readErr is the error from reading the state file, if any. The state is then empty.
	readErr error
}

// lockAndLoad acquires the lock for victim, waiting until ctx ends, and reads the victim's state.
func (s *Store) lockAndLoad(ctx context.Context, victim netip.Addr) (*lockedState, error) {
	h := fnv.New32a()
	_, _ = h.Write(victim.AsSlice()) // Writing to a hash cannot fail.
	name := filepath.Join(s.dir, fmt.Sprintf(".lock-%02d", h.Sum32()%lockFiles))
	lock, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, stateFileMode)
	if err != nil {
		return nil, fmt.Errorf("cannot lock the state of %s: %w", victim, err)
	}
	if err := waitLock(ctx, lock); err != nil {
		return nil, errors.Join(fmt.Errorf("cannot lock the state of %s: %w", victim, err), lock.Close())
	}
	e := &lockedState{path: filepath.Join(s.dir, strings.ReplaceAll(victim.String(), ":", "-")+".json"), lock: lock}
	e.victimState, e.readErr = readVictimState(e.path, victim)
	return e, nil
}

// waitLock polls for an exclusive lock on f until it succeeds or ctx ends.
func waitLock(ctx context.Context, f *os.File) error {
	t := time.NewTicker(lockPollInterval)
	defer t.Stop()
	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			return err
		}
		select {
		case <-ctx.Done():
			return errors.New("timed out waiting for another call for the same victim")
		case <-t.C:
		}
	}
}

// readVictimState reads the state file of victim. It returns an empty state if the file does not
// exist, and an empty state with an error if the file is unusable.
func readVictimState(path string, victim netip.Addr) (victimState, error) {
	m := victimState{Victim: victim}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return m, nil
	}
	if err != nil {
		return m, fmt.Errorf("cannot read %q: %w", path, err)
	}
	defer f.Close() //nolint:errcheck // it was only read
	info, err := f.Stat()
	if err != nil || info.Size() > maxStateFileSize {
		return m, fmt.Errorf("cannot read %q: not a tidegate state file", path)
	}
	var got victimState
	d := json.NewDecoder(f)
	d.DisallowUnknownFields()
	if err := d.Decode(&got); err != nil {
		return m, fmt.Errorf("cannot read %q: %w", path, err)
	}
	if d.More() { // Earlier versions wrote a reduced state before the full one.
		got = victimState{}
		if err := d.Decode(&got); err != nil {
			return m, fmt.Errorf("cannot read %q: %w", path, err)
		}
	}
	if got.Victim != victim || got.Current != nil && got.Current.ID == "" {
		return m, fmt.Errorf("cannot read %q: the file holds the state of %s", path, got.Victim)
	}
	if got.Current != nil {
		got.Active = append(got.Active, *got.Current)
		got.Current = nil
	}
	return got, nil
}

// save writes the state atomically, or removes the file if no attacks are left. It keeps the newest
// maxAttacks entries of each list.
func (e *lockedState) save() error {
	if len(e.Active) == 0 && len(e.Ending) == 0 {
		if err := os.Remove(e.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cannot remove the attack state file: %w", err)
		}
		return atomicfile.SyncDir(filepath.Dir(e.path))
	}
	e.Active = e.Active[max(len(e.Active)-maxAttacks, 0):]
	e.Ending = e.Ending[max(len(e.Ending)-maxAttacks, 0):]
	text, err := json.Marshal(e.victimState)
	if err == nil {
		err = atomicfile.Write(e.path, text)
	}
	if err != nil {
		return fmt.Errorf("cannot save the attack state: %w", err)
	}
	return nil
}

// close releases the lock.
func (e *lockedState) close() error { return e.lock.Close() }
