package controller

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

func openJournaled(t testing.TB, path string) *FileStore {
	t.Helper()
	s := openStore(t, path)
	s.UseJournal(func() bool { return true }, func(err error) { t.Error(err) })
	return s
}

// crash leaves the files as a killed process does.
func crash(t testing.TB, s *FileStore) {
	t.Helper()
	if err := errors.Join(s.journal.close(), s.db.Close()); err != nil {
		t.Fatal(err)
	}
}

// storeEach stores entries one by one, each with the commit index of the one before.
func storeEach(t testing.TB, s *FileStore, from, to uint64) {
	t.Helper()
	for i := from; i <= to; i++ {
		if err := errors.Join(s.StageCommitIndex(i-1), s.StoreLog(entry(i))); err != nil {
			t.Fatal(err)
		}
	}
}

// reopened checks that the store at path has the entries of storeEach up to last, and no other.
func reopened(t *testing.T, path string, last uint64) {
	t.Helper()
	s := openStore(t, path)
	defer crash(t, s)
	got, err1 := s.LastIndex()
	commit, err2 := s.GetCommitIndex()
	if err := errors.Join(err1, err2); err != nil || got != last || commit < last-1 || commit > last {
		t.Fatalf("last index %d, commit index %d, %v; want %d", got, commit, err, last)
	}
	for i := uint64(1); i <= last; i++ {
		var l raft.Log
		if err := s.GetLog(i, &l); err != nil || !cmp.Equal(&l, entry(i)) {
			t.Fatalf("entry %d: %+v, %v", i, l, err)
		}
	}
}

// TestJournalAfterCrash: a torn last write is not there, and damage before it is reported. The journal has the entries 3 to 6.
func TestJournalAfterCrash(t *testing.T) {
	change := func(f func([]byte) []byte) func(*FileStore) error {
		return func(s *FileStore) error {
			data, err := os.ReadFile(s.journal.path)
			return errors.Join(err, os.WriteFile(s.journal.path, f(data), 0o600))
		}
	}
	flip := func(at int) func(*FileStore) error {
		return change(func(b []byte) []byte { b[at] ^= 1; return b })
	}
	for _, row := range []struct {
		name   string
		before func(*FileStore) error
		last   uint64 // 0: it is corrupt
	}{
		{"whole", func(*FileStore) error { return nil }, 6},
		{"torn body", flip(3*journalBlock + 50), 5},
		{"torn mark", flip(3 * journalBlock), 5},
		{"torn length", flip(3*journalBlock + markSize + 4), 5},
		{"damaged body", flip(2*journalBlock + 50), 0},
		{"damaged mark", flip(0), 0},
		{"cut short", change(func(b []byte) []byte { return b[:2*journalBlock] }), 0},
		{"missing", func(s *FileStore) error { return os.Remove(s.journal.path) }, 0},
		{"deleted entries", func(s *FileStore) error { return s.DeleteRange(4, 6) }, 3},
		{"missing after an orderly end", func(s *FileStore) error {
			err := errors.Join(s.Close(), os.Remove(s.journal.path))
			s.journal.file = nil
			return err
		}, 6},
		{"bbolt written without it", func(s *FileStore) error {
			return s.db.Update(func(tx *bbolt.Tx) error { return putLogs(tx, []*raft.Log{entry(3)}, 0) })
		}, 0},
	} {
		t.Run(row.name, func(t *testing.T) {
			s := openJournaled(t, filepath.Join(t.TempDir(), "raft.db"))
			storeEach(t, s, 1, 6)
			if len(s.journaled) != 4 {
				t.Fatalf("the journal has %d entries", len(s.journaled))
			}
			if err := row.before(s); err != nil {
				t.Fatal(err)
			}
			crash(t, s)
			if row.last > 0 {
				reopened(t, s.path, row.last)
			} else if _, err := OpenFileStore(s.path); !errors.Is(err, ErrCorrupt) {
				t.Errorf("OpenFileStore() = %v, want ErrCorrupt", err)
			}
		})
	}
}

// TestJournalIsNotNeededAfterClose: also after a crash, and without a write since.
func TestJournalIsNotNeededAfterClose(t *testing.T) {
	for _, last := range []uint64{2, 4} { // without and with entries in the journal
		s := openJournaled(t, filepath.Join(t.TempDir(), "raft.db"))
		storeEach(t, s, 1, last)
		crash(t, s)
		if err := errors.Join(openStore(t, s.path).Close(), os.Remove(s.journal.path)); err != nil {
			t.Fatal(err)
		}
		reopened(t, s.path, last)
	}
}

// TestJournalRounds: a full journal begins again, and a reader finds each entry meanwhile.
func TestJournalRounds(t *testing.T) {
	const n = journalSize/journalBlock + 20
	s := openJournaled(t, filepath.Join(t.TempDir(), "raft.db"))
	storeEach(t, s, 1, 1)
	read := make(chan error, 1)
	go func() {
		for before := uint64(0); before < n; {
			last, err := s.LastIndex()
			if err = errors.Join(err, s.GetLog(last, &raft.Log{})); err != nil || last < before {
				read <- errors.Join(err, errors.New("an entry is gone"))
				return
			}
			before = last
		}
		read <- nil
	}()
	storeEach(t, s, 2, n)
	if err := <-read; err != nil || len(s.journaled) != 17 {
		t.Errorf("%v; the journal has %d entries", err, len(s.journaled))
	}
	crash(t, s)
	reopened(t, s.path, n)
}

// TestJournalFails: the log goes on in bbolt when the journal cannot be made or written.
func TestJournalFails(t *testing.T) {
	s := openStore(t, filepath.Join(t.TempDir(), "raft.db"))
	var reported []error
	s.UseJournal(func() bool { return true }, func(err error) { reported = append(reported, err) })
	if err := os.Mkdir(s.journal.path, 0o700); err != nil {
		t.Fatal(err)
	}
	storeEach(t, s, 1, 4)
	if len(reported) != 1 {
		t.Errorf("reported %v, want one failure", reported)
	}
	crash(t, s)
	reopened(t, s.path, 4)

	s = openJournaled(t, filepath.Join(t.TempDir(), "raft.db"))
	storeEach(t, s, 1, 4)
	if err := s.journal.file.Close(); err != nil {
		t.Fatal(err)
	}
	if err := s.StoreLog(entry(5)); err == nil {
		t.Error("an entry was stored in a closed journal")
	}
	s.journal.file = nil
	storeEach(t, s, 5, 6)
	crash(t, s)
	reopened(t, s.path, 6)
}

// FuzzReadRecords: a record with any body and the right checksum has entries in order, or an error.
func FuzzReadRecords(f *testing.F) {
	l := encodeLog(entry(7))
	f.Add(slices.Concat(indexKey(6), indexKey(7), binary.BigEndian.AppendUint32(nil, uint32(len(l))), l))
	f.Fuzz(func(t *testing.T, body []byte) {
		mark := bytes.Repeat([]byte{0xa5}, markSize)
		head := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, logSum(0, body)), uint32(len(body)))
		logs, _, err := readRecords(slices.Concat(mark, head, body, make([]byte, journalBlock)), mark)
		for i, l := range logs {
			if err != nil || l.Index != logs[0].Index+uint64(i) {
				t.Fatalf("entry %d has index %d: %v", i, l.Index, err)
			}
		}
	})
}
