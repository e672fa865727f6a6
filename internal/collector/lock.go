package collector

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"syscall"
)

// LockDir creates a collector's data directory, and locks it until unlock is called or the process
// ends. It fails only if another collector holds the lock, because neither a full disk nor a file
// system without locks may stop detection. The lock is on the directory itself, so it needs no space.
func LockDir(dir string, log *slog.Logger) (unlock func(), err error) {
	_ = os.MkdirAll(dir, 0o700) // New reports this error.
	f, err := os.Open(dir)
	if err == nil {
		err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	}
	unlock = func() { _ = f.Close() } // Nothing was written, and a nil file only returns an error.
	if errors.Is(err, syscall.EWOULDBLOCK) {
		unlock()
		return nil, fmt.Errorf("cannot use the data directory %q: another collector is using it; give each collector its own --data", dir)
	}
	if err != nil {
		log.Warn("cannot lock the collector's data directory", "error", err)
	}
	return unlock, nil
}
