// Package logstore stores raft's log, stable store and commit index in one bbolt file, for package
// controller. Open checks the file for damage and returns a Store. The package does not interpret
// the entries.
package logstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/tidegate/tidegate/controller/internal/codec"
)

// Store holds raft's log, stable store and commit index in one bbolt file. Each StoreLogs call is
// atomic. Store implements raft.LogStore, raft.StableStore and raft.CommitTrackingLogStore.
type Store struct {
	db           *bbolt.DB
	path         string
	stagedCommit atomic.Uint64 // commit index for the next StoreLogs call

	// writeMu serialises writes to the log, so that the cache in the field recent stays consistent
	// with the file.
	writeMu sync.Mutex

	mu     sync.Mutex // guards recent
	recent [recentLogs]*raft.Log
}

const (
	// recentLogs is the number of entries that are cached in memory for replication to followers.
	// An entry's slot is its index modulo recentLogs.
	recentLogs = 512
	// maxRecentSize is the size in bytes of the largest cached entry, which limits the cache to 32
	// MiB. Larger entries are read from the file, which the operating system caches.
	maxRecentSize = 64 << 10
)

const logFormat = 1

// errNotFound is returned for a missing key. Its text must not change, because raft compares it.
var errNotFound = errors.New("not found")

func logBucket() []byte    { return []byte("log") }
func stableBucket() []byte { return []byte("stable") }
func metaBucket() []byte   { return []byte("meta") }
func commitKey() []byte    { return []byte("commit") }

// Open opens or creates the store at path. It returns codec.ErrCorrupt if the file is truncated or
// damaged, or if a journal that it refers to is missing.
func Open(path string) (*Store, error) {
	err := checkNotTruncated(path)
	if err == nil {
		err = checkPages(path)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot open log %q: %w", path, err)
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{
		Timeout: time.Second, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType,
	})
	if err != nil {
		return nil, fmt.Errorf("cannot open log %q: %w", path, err)
	}
	s := &Store{db: db, path: path}
	err = db.Update(func(tx *bbolt.Tx) error {
		for _, b := range [][]byte{logBucket(), stableBucket(), metaBucket()} {
			if _, err := tx.CreateBucketIfNotExists(b); err != nil {
				return err
			}
		}
		return importJournal(tx, path+journalSuffix)
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("cannot prepare log %q: %w", path, err), db.Close())
	}
	// The error is irrelevant, because the journal is not read again once its mark is deleted.
	_ = os.Remove(path + journalSuffix)
	return s, nil
}

// Close closes the file.
func (s *Store) Close() error {
	if err := s.db.Close(); err != nil {
		return fmt.Errorf("cannot close log %q: %w", s.path, err)
	}
	return nil
}

// FirstIndex implements raft.LogStore.
func (s *Store) FirstIndex() (uint64, error) { return s.readBoundaryIndex((*bbolt.Cursor).First) }

// LastIndex implements raft.LogStore.
func (s *Store) LastIndex() (uint64, error) { return s.readBoundaryIndex((*bbolt.Cursor).Last) }

func (s *Store) readBoundaryIndex(move func(*bbolt.Cursor) ([]byte, []byte)) (n uint64, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		n = boundaryIndex(tx, move)
		return nil
	})
	return n, err
}

// boundaryIndex returns the index of the first or last log entry, depending on whether the argument
// move is Cursor.First or Cursor.Last. It returns 0 if the log is empty.
func boundaryIndex(tx *bbolt.Tx, move func(*bbolt.Cursor) ([]byte, []byte)) uint64 {
	k, _ := move(tx.Bucket(logBucket()).Cursor())
	if k == nil {
		return 0
	}
	return binary.BigEndian.Uint64(k)
}

// GetLog implements raft.LogStore.
func (s *Store) GetLog(index uint64, log *raft.Log) error {
	s.mu.Lock()
	l := s.recent[index%recentLogs]
	if l != nil && l.Index == index {
		*log = *l
		s.mu.Unlock()
		return nil
	}
	s.mu.Unlock()
	return s.db.View(func(tx *bbolt.Tx) error {
		v := tx.Bucket(logBucket()).Get(indexKey(index))
		if v == nil {
			return raft.ErrLogNotFound
		}
		return decodeLog(index, v, log)
	})
}

// StoreLog implements raft.LogStore.
func (s *Store) StoreLog(log *raft.Log) error { return s.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore. When it returns, the entries and the staged commit index are
// on disk.
func (s *Store) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	commit := min(s.stagedCommit.Load(), logs[len(logs)-1].Index)
	err := s.db.Update(func(tx *bbolt.Tx) error { return putLogs(tx, logs, commit) })
	if err != nil {
		return fmt.Errorf("cannot store %d log entries: %w", len(logs), err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range logs {
		s.recent[l.Index%recentLogs] = nil
		if len(l.Data) <= maxRecentSize {
			s.recent[l.Index%recentLogs] = l
		}
	}
	return nil
}

// putLogs writes the entries within the transaction. It also raises the stored commit index to the
// given one, but not beyond the last entry.
func putLogs(tx *bbolt.Tx, logs []*raft.Log, commit uint64) error {
	b := tx.Bucket(logBucket())
	b.FillPercent = 0.9 // Entries are appended, so the pages can be nearly full.
	for _, l := range logs {
		if err := b.Put(indexKey(l.Index), encodeLog(l)); err != nil {
			return err
		}
	}
	commit = min(commit, boundaryIndex(tx, (*bbolt.Cursor).Last))
	if commit <= storedCommitIndex(tx) {
		return nil
	}
	return tx.Bucket(metaBucket()).Put(commitKey(), indexKey(commit))
}

// DeleteRange implements raft.LogStore. Both ends of the range are inclusive.
func (s *Store) DeleteRange(from, to uint64) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.mu.Lock()
	for i, l := range s.recent {
		if l != nil && from <= l.Index && l.Index <= to {
			s.recent[i] = nil
		}
	}
	s.mu.Unlock()
	err := s.db.Update(func(tx *bbolt.Tx) error {
		b := tx.Bucket(logBucket())
		// Collect the keys first, because deleting through a cursor skips keys in pages that the
		// transaction has changed.
		var keys [][]byte
		c := b.Cursor()
		for k, _ := c.Seek(indexKey(from)); k != nil && binary.BigEndian.Uint64(k) <= to; k, _ = c.Next() {
			keys = append(keys, k)
		}
		for _, k := range keys {
			if err := b.Delete(k); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("cannot delete log entries %d to %d: %w", from, to, err)
	}
	return nil
}

// StageCommitIndex implements raft.CommitTrackingLogStore. The next StoreLogs call writes idx to
// disk.
func (s *Store) StageCommitIndex(idx uint64) error {
	s.stagedCommit.Store(idx)
	return nil
}

// GetCommitIndex implements raft.CommitTrackingLogStore. It returns the stored commit index, capped
// at the index of the last entry.
func (s *Store) GetCommitIndex() (n uint64, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		n = min(storedCommitIndex(tx), boundaryIndex(tx, (*bbolt.Cursor).Last))
		return nil
	})
	return n, err
}

func storedCommitIndex(tx *bbolt.Tx) uint64 {
	v := tx.Bucket(metaBucket()).Get(commitKey())
	if len(v) != 8 {
		return 0
	}
	return binary.BigEndian.Uint64(v)
}

// Set implements raft.StableStore.
func (s *Store) Set(key, val []byte) error {
	err := s.db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(stableBucket()).Put(key, val) })
	if err != nil {
		return fmt.Errorf("cannot store %q: %w", key, err)
	}
	return nil
}

// Get implements raft.StableStore.
func (s *Store) Get(key []byte) (val []byte, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		v := tx.Bucket(stableBucket()).Get(key)
		if v == nil {
			return errNotFound
		}
		val = append([]byte{}, v...)
		return nil
	})
	return val, err
}

// SetUint64 implements raft.StableStore.
func (s *Store) SetUint64(key []byte, val uint64) error { return s.Set(key, indexKey(val)) }

// GetUint64 implements raft.StableStore.
func (s *Store) GetUint64(key []byte) (uint64, error) {
	v, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(v) != 8 {
		return 0, fmt.Errorf("cannot read %q of %d octets as a number: %w", key, len(v), codec.ErrCorrupt)
	}
	return binary.BigEndian.Uint64(v), nil
}

func indexKey(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

// encodeLog encodes a raft log entry. With sizes in bytes, the fields are the format (1), the
// CRC-32C of the index and the following fields (4), the term (8), the type (1), the append time in
// Unix nanoseconds (8), the length of the extensions (4), the extensions and the data.
func encodeLog(l *raft.Log) []byte {
	b := make([]byte, 5, 26+len(l.Extensions)+len(l.Data))
	b[0] = logFormat
	b = binary.BigEndian.AppendUint64(b, l.Term)
	b = append(b, byte(l.Type))
	var at int64
	if !l.AppendedAt.IsZero() {
		at = l.AppendedAt.UnixNano()
	}
	b = binary.BigEndian.AppendUint64(b, uint64(at))
	b = binary.BigEndian.AppendUint32(b, uint32(len(l.Extensions)))
	b = append(b, l.Extensions...)
	b = append(b, l.Data...)
	binary.BigEndian.PutUint32(b[1:], logChecksum(l.Index, b[5:]))
	return b
}

// logChecksum returns the CRC-32C of the index followed by b.
func logChecksum(index uint64, b []byte) uint32 {
	t := crc32.MakeTable(crc32.Castagnoli) // The library caches this table.
	return crc32.Update(crc32.Checksum(indexKey(index), t), t, b)
}

// decodeLog verifies the output of encodeLog for the entry with the given index, and decodes it
// into l. It copies the data out of b.
func decodeLog(index uint64, b []byte, l *raft.Log) error {
	if len(b) < 26 {
		return fmt.Errorf("cannot read log entry %d of %d octets: %w", index, len(b), codec.ErrCorrupt)
	}
	if b[0] != logFormat {
		return fmt.Errorf("cannot read log entry %d of format %d: %w", index, b[0], codec.ErrUnknownRecord)
	}
	if binary.BigEndian.Uint32(b[1:]) != logChecksum(index, b[5:]) {
		return fmt.Errorf("cannot read log entry %d, its checksum is wrong: %w", index, codec.ErrCorrupt)
	}
	ext := uint64(binary.BigEndian.Uint32(b[22:]))
	if uint64(len(b)-26) < ext {
		return fmt.Errorf("cannot read log entry %d with extensions of %d octets: %w", index, ext, codec.ErrCorrupt)
	}
	*l = raft.Log{Index: index, Term: binary.BigEndian.Uint64(b[5:]), Type: raft.LogType(b[13])}
	if at := int64(binary.BigEndian.Uint64(b[14:])); at != 0 {
		l.AppendedAt = time.Unix(0, at)
	}
	if ext > 0 {
		l.Extensions = append([]byte{}, b[26:26+ext]...)
	}
	l.Data = append([]byte{}, b[26+ext:]...)
	return nil
}
