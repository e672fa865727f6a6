//go:build !race || slow

package logstore

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

// TestLargeEntriesAreNotKeptInMemory checks that a large entry is not cached, evicts the small
// entry in its cache slot, and can still be read from disk.
func TestLargeEntriesAreNotKeptInMemory(t *testing.T) {
	s := openStore(t, filepath.Join(t.TempDir(), "raft.db"))
	defer func() { _ = s.Close() }()
	// An entry's cache slot is its index modulo recentLogs, so this entry shares slot 1 with entry
	// 1.
	large := &raft.Log{Index: 1 + recentLogs, Data: make([]byte, maxRecentSize+1)}
	if err := errors.Join(s.StoreLogs([]*raft.Log{entry(1), entry(2)}), s.StoreLog(large)); err != nil {
		t.Fatal(err)
	}
	if s.recent[1] != nil || s.recent[2] == nil {
		t.Errorf("cache slots 1 and 2 = %v and %v, want only slot 2 filled", s.recent[1], s.recent[2])
	}
	var l raft.Log
	if err := s.GetLog(large.Index, &l); err != nil || len(l.Data) != len(large.Data) {
		t.Errorf("GetLog returned %d bytes, %v; want %d bytes", len(l.Data), err, len(large.Data))
	}
}
