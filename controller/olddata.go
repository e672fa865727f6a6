package controller

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/controller/internal/logstore"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// ReadOldData reads as much of a stopped node's data as it can, for a restore. The error describes
// the damage, if any. The result is zero, without an error, if the directory holds no data. The
// caller must have locked it with LockDir.
func ReadOldData(dir string) (old OldData, damage error) {
	snapshots, err := raft.NewFileSnapshotStore(dir, snapshotsKept, io.Discard)
	if err != nil {
		return OldData{}, fmt.Errorf("cannot open snapshots in %q: %w", dir, err)
	}
	// Without a readable log, the newest snapshot is still of use.
	none := raft.NewInmemCommitTrackingStore()
	stores := Stores{Log: none, Stable: none, Snapshots: snapshots}
	path := filepath.Join(dir, logFile)
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		var store *logstore.Store
		if store, damage = logstore.Open(path); damage == nil {
			defer func() { _ = store.Close() }() // Nothing was written.
			stores.Log, stores.Stable = store, store
		}
	}
	old, err = readOldData(stores)
	return old, errors.Join(damage, err)
}

// readOldData applies the whole log, including uncommitted entries: a node stores that an entry is
// committed only with the next one. After an error, the result holds the State up to that point.
func readOldData(stores Stores) (OldData, error) {
	packer, err := codec.NewPacker()
	if err != nil {
		return OldData{}, err
	}
	f := newFSM(slog.New(slog.DiscardHandler), packer, func(uint64, *policy.State) {})
	_, err = f.replayWholeLog(stores)
	s := f.state.Load()
	if s.Index() == 0 {
		return OldData{}, err
	}
	old := OldData{State: s, Index: s.Index()}
	from, errFrom := storedNumber(stores.Stable, restoredFromKey)
	if from > 0 {
		old.Index = record.Index(from - 1)
	}
	return old, errors.Join(err, errFrom)
}
