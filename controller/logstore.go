package controller

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// FileStore is raft's log, its stable store and its commit index in one bbolt file, and the newest entries in a journal if it is told
// to use one. One StoreLogs is written whole or not at all.
// It implements raft.LogStore, raft.StableStore and raft.CommitTrackingLogStore.
type FileStore struct {
	db     *bbolt.DB
	path   string
	staged atomic.Uint64 // commit index to be written with the next entries

	writing       sync.Mutex // held while entries are written or deleted; guards the three fields below
	journal       journal
	useJournal    func() bool // nil: it is not asked, or no longer
	journalFailed func(error)

	mu        sync.Mutex // guards the fields below
	recent    [recentLogs]*raft.Log
	journaled []*raft.Log // the entries that only the journal has
	commit    uint64      // the commit index in the journal
}

const (
	// recentLogs is how many entries are kept in memory, by index modulo this: what replication to followers reads.
	recentLogs = 512
	// recentSize is the size up to which an entry is kept, in octets: all together take 32 MiB at most. Larger ones are read from the
	// file, which the operating system has in its cache.
	recentSize = 64 << 10
)

const logFormat = 1

// errNotFound is what raft expects for an absent key, word for word: it compares the text.
var errNotFound = errors.New("not found")

func logBucket() []byte    { return []byte("log") }
func stableBucket() []byte { return []byte("stable") }
func metaBucket() []byte   { return []byte("meta") }
func commitKey() []byte    { return []byte("commit") }
func markKey() []byte      { return []byte("journal") }

// OpenFileStore opens or creates the store. It fails with ErrCorrupt when a file is shorter than it was or damaged, or the journal is missing.
func OpenFileStore(path string) (*FileStore, error) {
	err := checkLength(path)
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
	s := &FileStore{db: db, path: path, journal: journal{path: path + "-journal"}}
	err = db.Update(func(tx *bbolt.Tx) error {
		for _, b := range [][]byte{logBucket(), stableBucket(), metaBucket()} {
			if _, err := tx.CreateBucketIfNotExists(b); err != nil {
				return err
			}
		}
		if mark := tx.Bucket(metaBucket()).Get(markKey()); mark != nil {
			s.journaled, s.commit, err = s.journal.read(mark)
		}
		if len(s.journaled) > 0 && s.journaled[0].Index != edgeOf(tx, (*bbolt.Cursor).Last)+1 {
			return fmt.Errorf("%w: its journal %q does not continue it", ErrCorrupt, s.journal.path)
		}
		return err
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("cannot prepare log %q: %w", path, err), db.Close())
	}
	return s, nil
}

// UseJournal has the store begin a journal as soon as when reports true, which it asks after each write. Older versions do not read
// the journal. If it cannot be created, the store calls failed, and bbolt takes all entries until the next start.
func (s *FileStore) UseJournal(when func() bool, failed func(error)) {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.useJournal, s.journalFailed = when, failed
}

// Close moves the journal's entries to bbolt, and closes the files.
func (s *FileStore) Close() error {
	s.writing.Lock()
	defer s.writing.Unlock()
	if s.journal.used {
		_ = s.update(nil, func(*bbolt.Tx) error { return nil }) // on a full disk they stay in the journal
	}
	if err := errors.Join(s.journal.close(), s.db.Close()); err != nil {
		return fmt.Errorf("cannot close log %q: %w", s.path, err)
	}
	return nil
}

// FirstIndex implements raft.LogStore. The journal only ever continues what bbolt has.
func (s *FileStore) FirstIndex() (uint64, error) { return s.edge((*bbolt.Cursor).First) }

// LastIndex implements raft.LogStore.
func (s *FileStore) LastIndex() (uint64, error) {
	journaled, _ := s.inJournal() // first: entries move from there to bbolt
	last, err := s.edge((*bbolt.Cursor).Last)
	if n := len(journaled); n > 0 {
		last = max(last, journaled[n-1].Index)
	}
	return last, err
}

// inJournal returns the entries and the commit index that bbolt does not have yet.
func (s *FileStore) inJournal() (logs []*raft.Log, commit uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.journaled, s.commit
}

func (s *FileStore) edge(move func(*bbolt.Cursor) ([]byte, []byte)) (n uint64, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		n = edgeOf(tx, move)
		return nil
	})
	return n, err
}

func edgeOf(tx *bbolt.Tx, move func(*bbolt.Cursor) ([]byte, []byte)) uint64 {
	k, _ := move(tx.Bucket(logBucket()).Cursor())
	if k == nil {
		return 0
	}
	return binary.BigEndian.Uint64(k)
}

// GetLog implements raft.LogStore.
func (s *FileStore) GetLog(index uint64, log *raft.Log) error {
	s.mu.Lock()
	l := s.recent[index%recentLogs]
	if j := s.journaled; len(j) > 0 && j[0].Index <= index && index <= j[len(j)-1].Index {
		l = j[index-j[0].Index]
	}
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
func (s *FileStore) StoreLog(log *raft.Log) error { return s.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore: the entries and the staged commit index are on disk when it returns.
func (s *FileStore) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	commit := min(s.staged.Load(), logs[len(logs)-1].Index)
	taken, err := s.journal.append(logs, commit)
	if err == nil && !taken {
		err = s.storeInBolt(logs, commit)
	}
	if err != nil {
		return fmt.Errorf("cannot store %d log entries: %w", len(logs), err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if taken {
		s.journaled, s.commit = append(s.journaled, logs...), max(s.commit, commit)
	}
	for _, l := range logs {
		s.recent[l.Index%recentLogs] = nil
		if len(l.Data) <= recentSize {
			s.recent[l.Index%recentLogs] = l
		}
	}
	return nil
}

// storeInBolt stores entries that the journal did not take, and begins its next round.
func (s *FileStore) storeInBolt(logs []*raft.Log, commit uint64) error {
	mark, last := s.journal.newMark(), uint64(0)
	err := s.update(mark, func(tx *bbolt.Tx) error {
		err := putLogs(tx, logs, commit)
		last = edgeOf(tx, (*bbolt.Cursor).Last)
		return err
	})
	if err != nil {
		return err
	}
	s.journal.begin(mark, last+1)
	if s.useJournal != nil && s.useJournal() {
		s.useJournal = nil
		if err := s.journal.create(); err != nil {
			s.journalFailed(err)
		}
	}
	return nil
}

// update moves the journal's entries to bbolt and calls f, in one transaction. Mark is that of the journal's next round; nil: none.
func (s *FileStore) update(mark []byte, f func(*bbolt.Tx) error) error {
	s.journal.stop() // after a failure it is unknown which mark the disk has
	journaled, commit := s.inJournal()
	err := s.db.Update(func(tx *bbolt.Tx) error {
		meta := tx.Bucket(metaBucket())
		if err := errors.Join(putLogs(tx, journaled, commit), f(tx)); err != nil {
			return err
		}
		if mark == nil {
			return meta.Delete(markKey())
		}
		return meta.Put(markKey(), mark)
	})
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.journaled, s.commit = nil, 0
	}
	return err
}

func putLogs(tx *bbolt.Tx, logs []*raft.Log, commit uint64) error {
	b := tx.Bucket(logBucket())
	b.FillPercent = 0.9 // entries are appended
	for _, l := range logs {
		if err := b.Put(indexKey(l.Index), encodeLog(l)); err != nil {
			return err
		}
	}
	if commit = min(commit, edgeOf(tx, (*bbolt.Cursor).Last)); commit <= commitOf(tx) {
		return nil
	}
	return tx.Bucket(metaBucket()).Put(commitKey(), indexKey(commit))
}

// DeleteRange implements raft.LogStore: both ends are included.
func (s *FileStore) DeleteRange(from, to uint64) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.mu.Lock()
	for i, l := range s.recent {
		if l != nil && from <= l.Index && l.Index <= to {
			s.recent[i] = nil
		}
	}
	s.mu.Unlock()
	err := s.update(nil, func(tx *bbolt.Tx) error {
		b := tx.Bucket(logBucket())
		var keys [][]byte // a cursor that deletes skips keys in pages that the transaction has changed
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

// StageCommitIndex implements raft.CommitTrackingLogStore: idx reaches the disk with the next StoreLogs.
func (s *FileStore) StageCommitIndex(idx uint64) error {
	s.staged.Store(idx)
	return nil
}

// GetCommitIndex implements raft.CommitTrackingLogStore: the last index known to be committed, never beyond the log.
func (s *FileStore) GetCommitIndex() (n uint64, err error) {
	_, journaled := s.inJournal()
	err = s.db.View(func(tx *bbolt.Tx) error {
		n = max(journaled, min(commitOf(tx), edgeOf(tx, (*bbolt.Cursor).Last)))
		return nil
	})
	return n, err
}

func commitOf(tx *bbolt.Tx) uint64 {
	v := tx.Bucket(metaBucket()).Get(commitKey())
	if len(v) != 8 {
		return 0
	}
	return binary.BigEndian.Uint64(v)
}

// Set implements raft.StableStore.
func (s *FileStore) Set(key, val []byte) error {
	err := s.db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(stableBucket()).Put(key, val) })
	if err != nil {
		return fmt.Errorf("cannot store %q: %w", key, err)
	}
	return nil
}

// Get implements raft.StableStore.
func (s *FileStore) Get(key []byte) (val []byte, err error) {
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
func (s *FileStore) SetUint64(key []byte, val uint64) error { return s.Set(key, indexKey(val)) }

// GetUint64 implements raft.StableStore.
func (s *FileStore) GetUint64(key []byte) (uint64, error) {
	v, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(v) != 8 {
		return 0, fmt.Errorf("cannot read %q of %d octets as a number: %w", key, len(v), ErrCorrupt)
	}
	return binary.BigEndian.Uint64(v), nil
}

func indexKey(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

// encodeLog writes: format (1), CRC-32C of the index and the rest (4), term (8), type (1), time of appending in ns (8),
// length of the extensions (4), extensions, data.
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
	binary.BigEndian.PutUint32(b[1:], logSum(l.Index, b[5:]))
	return b
}

func logSum(index uint64, b []byte) uint32 {
	t := crc32.MakeTable(crc32.Castagnoli) // made once by the library
	return crc32.Update(crc32.Checksum(indexKey(index), t), t, b)
}

func decodeLog(index uint64, b []byte, l *raft.Log) error {
	if len(b) < 26 {
		return fmt.Errorf("cannot read log entry %d of %d octets: %w", index, len(b), ErrCorrupt)
	}
	if b[0] != logFormat {
		return fmt.Errorf("cannot read log entry %d of format %d: %w", index, b[0], ErrUnknownRecord)
	}
	if binary.BigEndian.Uint32(b[1:]) != logSum(index, b[5:]) {
		return fmt.Errorf("cannot read log entry %d, its checksum is wrong: %w", index, ErrCorrupt)
	}
	ext := uint64(binary.BigEndian.Uint32(b[22:]))
	if uint64(len(b)-26) < ext {
		return fmt.Errorf("cannot read log entry %d with extensions of %d octets: %w", index, ext, ErrCorrupt)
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
