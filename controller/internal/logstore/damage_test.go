package logstore

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/controller/internal/codec"
)

// TestOpenDoesNotPanicOnDamagedPages overwrites each page of a store file in turn. Open must either
// succeed or return ErrCorrupt, and must not panic.
func TestOpenDoesNotPanicOnDamagedPages(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "raft.db")
	s := openStore(t, path)
	for i := uint64(1); i <= 300; i += 10 {
		var logs []*raft.Log
		for j := i; j < i+10; j++ {
			logs = append(logs, entry(j))
		}
		if err := s.StoreLogs(logs); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	const page = 4096
	random := rand.New(rand.NewPCG(1, 2))
	damaged := filepath.Join(dir, "damaged.db")
	found := 0
	for at := 2 * page; at < len(whole); at += page { // the first two are the meta pages
		for _, fill := range []func() byte{func() byte { return 0 }, func() byte { return 0xff }, func() byte { return byte(random.Uint32()) }} {
			data := append([]byte{}, whole...)
			for i := range page {
				data[at+i] = fill()
			}
			if err := os.WriteFile(damaged, data, 0o600); err != nil {
				t.Fatal(err)
			}
			s, err := Open(damaged)
			switch {
			case err == nil:
				_ = s.Close()
			case errors.Is(err, codec.ErrCorrupt):
				found++
			default:
				t.Errorf("page %d overwritten: Open = %v, want nil or ErrCorrupt", at/page, err)
			}
		}
	}
	if found == 0 {
		t.Error("Open never returned ErrCorrupt, want it for at least one damaged page")
	}
}
