package history

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// unsalvagedSuffix ends the name of a damaged file until its entries have been copied, so that a
// crash or a full disk only delays the salvage.
const unsalvagedSuffix = ".unsalvaged"

// queueUnsalvagedFiles queues the damaged files that an earlier process did not finish salvaging.
func (f *dbFile) queueUnsalvagedFiles() {
	if len(f.unsalvaged) > 0 {
		return
	}
	dir := filepath.Dir(f.path)
	// Creating the history file reports any problem with the directory.
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), FileName) && strings.HasSuffix(e.Name(), unsalvagedSuffix) {
			f.unsalvaged = append(f.unsalvaged, &dbFile{path: filepath.Join(dir, e.Name())})
		}
	}
}

// salvageAll copies the readable entries of each queued damaged file into f, and then removes
// unsalvagedSuffix from the file's name.
func (f *dbFile) salvageAll(now time.Time) error {
	for len(f.unsalvaged) > 0 {
		if isDiskNearlyFull(filepath.Dir(f.path)) {
			return errDiskFull
		}
		old := f.unsalvaged[0]
		if old.db.Load() == nil {
			// Read-only mode needs no freelist. If opening still fails, nothing is salvaged.
			_ = old.openWith(bolt.Options{ReadOnly: true})
		}
		old.damaged.Store(true)
		if err := errors.Join(f.recordTime(damagedKey, now), f.salvageEntriesFrom(old)); err != nil {
			return err
		}
		f.unsalvaged = f.unsalvaged[1:]
		// The file's age counts from now. If this call fails, the file is merely removed sooner.
		_ = os.Chtimes(old.path, now, now)
		if err := errors.Join(old.close(), os.Rename(old.path, strings.TrimSuffix(old.path, unsalvagedSuffix))); err != nil {
			return err
		}
	}
	return nil
}

// salvageEntriesFrom copies the readable entries of the given damaged file into f. It collects the
// keys from two buckets, in case one of them has lost pages.
func (f *dbFile) salvageEntriesFrom(old *dbFile) error {
	keys := map[string]bool{}
	for _, name := range []string{indexBucket, entriesBucket} {
		// The scan fails when it reaches the damage, and the keys read so far are kept.
		_ = old.view(func(tx *bolt.Tx) error {
			for key := range iterateDescending(tx, name, nil) {
				keys[string(key)] = true
			}
			return nil
		})
	}
	for some := range slices.Chunk(slices.SortedFunc(maps.Keys(keys), compareByCopyPriority), batchSize) {
		if isDiskNearlyFull(filepath.Dir(f.path)) {
			return errDiskFull
		}
		err := f.update(func(tx *bolt.Tx) error {
			for _, key := range some {
				e := old.readSalvageableEntry([]byte(key))
				if e == nil {
					continue
				}
				if newer, err := readEntry(tx, []byte(key), true); err == nil {
					e = incident.MergeEntries(e, newer)
				}
				if err := writeEntry(tx, e); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// readSalvageableEntry reads an entry from a damaged file. It omits the sources if only they are
// unreadable, and returns nil if the entry itself is unreadable.
func (f *dbFile) readSalvageableEntry(key []byte) (e *pb.HistoryEntry) {
	for _, withSources := range []bool{true, false} {
		err := f.view(func(tx *bolt.Tx) (err error) {
			e, err = readEntry(tx, key, withSources)
			return err
		})
		if err == nil {
			return e
		}
	}
	return nil
}
