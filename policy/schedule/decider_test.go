package schedule

import (
	"testing"

	"github.com/tidegate/tidegate/policy/record"
)

// TestPropertySignalCacheIsBounded checks that the signal cache holds at most maxCachedAttacks
// attacks after twice as many were added, and that it keeps the newest.
func TestPropertySignalCacheIsBounded(t *testing.T) {
	m := NewCache()
	for i := range maxCachedAttacks * 2 {
		m.Put(AttackKey{"fnm", itoa(i)}, CachedSignal{Last: record.Attack{Seq: uint64(i)}})
	}
	if n := len(m.Young) + len(m.old); n > maxCachedAttacks {
		t.Errorf("%d attacks are cached, want at most %d", n, maxCachedAttacks)
	}
	if s, ok := m.Get(AttackKey{"fnm", itoa(maxCachedAttacks*2 - 1)}); !ok || s.Last.Seq != maxCachedAttacks*2-1 {
		t.Errorf("get(newest attack) = sequence number %d, %t; want %d, true", s.Last.Seq, ok, maxCachedAttacks*2-1)
	}
}
