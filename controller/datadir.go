package controller

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// logFile is the name of the file in the data directory that holds the raft log.
const logFile = "raft.db"

// snapshotsKept is the number of snapshots that stay in the data directory.
const snapshotsKept = 2

// LockDir creates dir and locks it exclusively until the returned file is closed. It returns
// ErrLocked if this or another process already holds the lock.
func LockDir(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("cannot create data directory %q: %w", dir, err)
	}
	f, err := os.OpenFile(filepath.Join(dir, "LOCK"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("cannot lock data directory %q: %w", dir, err)
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		if errors.Is(err, syscall.EWOULDBLOCK) {
			err = ErrLocked
		}
		return nil, errors.Join(fmt.Errorf("cannot lock data directory %q: %w", dir, err), f.Close())
	}
	return f, nil
}

// withCorruptionRemedy adds recovery instructions to an error that wraps ErrCorrupt. It returns
// other errors unchanged.
func (c *Controller) withCorruptionRemedy(err error) error {
	switch {
	case !errors.Is(err, ErrCorrupt):
		return err
	case len(c.cfg.Members) > 1 || c.cfg.Join:
		return fmt.Errorf("%w; move the data directory %q away and start this node again: it copies all data from the other nodes", err,
			c.cfg.DataDir)
	default:
		return fmt.Errorf("%w; if other nodes have joined this one, move the data directory %q away, set join: true in its cluster "+
			"section and start it again; otherwise restore a backup with tidegate cluster restore; without a backup, "+
			"move the directory away, start this node again and apply the inventory", err, c.cfg.DataDir)
	}
}
