package logstore

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/controller/internal/codec"
)

// fixture returns a store file or journal that an older version (commit ba5567d7) left behind when
// it was killed. Entries 1 and 2 are in the store file, and 3 to 6 in the journal.
func fixture(t *testing.T, name string) []byte {
	t.Helper()
	packed, err := os.ReadFile(filepath.Join("testdata", name+".gz"))
	if err != nil {
		t.Fatal(err)
	}
	z, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// checkReopened opens the store at path and checks that it has exactly the entries 1 to last.
func checkReopened(t *testing.T, path string, last uint64) {
	t.Helper()
	s := openStore(t, path)
	defer func() { _ = s.Close() }()
	got, err1 := s.LastIndex()
	commit, err2 := s.GetCommitIndex()
	if err := errors.Join(err1, err2); err != nil || got != last || commit < last-1 || commit > last {
		t.Fatalf("last index = %d, commit index = %d, error %v; want last index %d and a commit index at most 1 below it", got, commit, err, last)
	}
	for i := uint64(1); i <= last; i++ {
		var l raft.Log
		if err := s.GetLog(i, &l); err != nil || !cmp.Equal(&l, entry(i)) {
			t.Fatalf("GetLog(%d) = %+v, %v; want %+v", i, l, err, entry(i))
		}
	}
}

// TestOpenImportsJournalOfOlderVersion checks that Open imports the journal file of an earlier
// version and then deletes it. A torn last write is dropped, and damage before it yields
// ErrCorrupt.
func TestOpenImportsJournalOfOlderVersion(t *testing.T) {
	flip := func(at int) func([]byte) []byte {
		return func(b []byte) []byte { b[at] ^= 1; return b }
	}
	// The journal has one block for each of the entries 3 to 6, so 3*journalBlock is the start of
	// the last write. A record begins with a mark, a checksum and a length.
	for _, row := range []struct {
		name   string
		change func([]byte) []byte
		last   uint64 // expected last index, or 0 for ErrCorrupt
	}{
		{"whole", bytes.Clone, 6},
		{"torn body", flip(3*journalBlock + 50), 5},
		{"torn mark", flip(3 * journalBlock), 5},
		{"torn length", flip(3*journalBlock + markSize + 4), 5},
		{"damaged body", flip(2*journalBlock + 50), 0},
		{"damaged mark", flip(0), 0},
		{"cut short", func(b []byte) []byte { return b[:2*journalBlock] }, 0},
		{"missing", func([]byte) []byte { return nil }, 0},
		{"gap after bbolt", func(b []byte) []byte { copy(b, b[journalBlock:]); return b }, 0},
	} {
		t.Run(row.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "raft.db")
			err := os.WriteFile(path, fixture(t, "raft.db"), 0o600)
			if journal := row.change(fixture(t, "raft.db-journal")); journal != nil {
				err = errors.Join(err, os.WriteFile(path+journalSuffix, journal, 0o600))
			}
			if err != nil {
				t.Fatal(err)
			}
			if row.last == 0 {
				if _, err := Open(path); !errors.Is(err, codec.ErrCorrupt) {
					t.Errorf("Open() = %v, want ErrCorrupt", err)
				}
				return
			}
			checkReopened(t, path, row.last)
			if _, err := os.Stat(path + journalSuffix); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("Stat(journal) after the import = %v, want ErrNotExist", err)
			}
			checkReopened(t, path, row.last)
		})
	}
}

// FuzzReadRecords checks that a journal record with any body and a valid checksum yields either
// consecutive entries or an error without entries.
func FuzzReadRecords(f *testing.F) {
	l := encodeLog(entry(7))
	f.Add(slices.Concat(indexKey(6), indexKey(7), binary.BigEndian.AppendUint32(nil, uint32(len(l))), l))
	f.Fuzz(func(t *testing.T, body []byte) {
		mark := bytes.Repeat([]byte{0xa5}, markSize)
		head := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, logChecksum(0, body)), uint32(len(body)))
		logs, _, err := readJournalRecords(slices.Concat(mark, head, body, make([]byte, journalBlock)), mark)
		for i, l := range logs {
			if err != nil || l.Index != logs[0].Index+uint64(i) {
				t.Fatalf("entry %d has index %d with error %v, want index %d and no error", i, l.Index, err, logs[0].Index+uint64(i))
			}
		}
	})
}
