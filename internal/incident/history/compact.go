package history

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/lib/atomicfile"
)

const (
	// compactionInterval is the time between compactions, and thus how long deleted source
	// addresses may remain on disk. It is shorter than a day, so that a failed compaction can be
	// retried within the same day.
	compactionInterval = 20 * time.Hour
	// compactSuffix is appended to the name of the compacted copy until that copy is complete.
	compactSuffix = ".compact"
	// compactBatchBytes limits the size of each transaction during compaction, and with it the
	// memory use.
	compactBatchBytes = 4 << 20
)

// compact replaces the file with a copy that omits the free pages, which still contain deleted
// data. It does nothing if the last compaction was within compactionInterval. Writers are blocked
// while it runs. A crash or a failure during the copy leaves the old file unchanged.
func (f *dbFile) compact(now time.Time) error {
	f.writing.Lock()
	defer f.writing.Unlock()
	copied := &dbFile{path: f.path + compactSuffix}
	_ = os.Remove(copied.path) // A crash may have left an incomplete copy.
	var last timestamppb.Timestamp
	var size int64
	err := f.view(func(tx *bolt.Tx) error {
		// If no time is recorded, compaction is due.
		_ = getMessage(tx, metaBucket, []byte(compactedKey), &last)
		size = tx.Size() - int64(tx.DB().Stats().FreeAlloc)
		return nil
	})
	if err != nil || now.Sub(last.AsTime()).Abs() < compactionInterval {
		return err
	}
	if lacksDiskSpace(filepath.Dir(f.path), size) {
		return fmt.Errorf("cannot copy the %d bytes of %q: %w", size, f.path, errDiskFull)
	}
	old := f.db.Load()
	err = copied.openWith(bolt.Options{FreelistType: bolt.FreelistMapType})
	if err == nil {
		err = f.recoverFromDamage(old, func() error { return bolt.Compact(copied.db.Load(), old, compactBatchBytes) })
	}
	if err == nil {
		err = copied.recordTime(compactedKey, now)
	}
	if err == nil {
		err = os.Rename(copied.path, f.path)
	}
	if err != nil {
		return errors.Join(err, copied.close(), os.Remove(copied.path))
	}
	f.db.Store(copied.db.Load())
	return errors.Join(atomicfile.SyncDir(filepath.Dir(f.path)), old.Close())
}
