package decode

import (
	"math/rand/v2"
	"testing"
)

// TestTableBehavesLikeBuiltinMap checks that a Table behaves like a Go map under random insertions,
// deletions and lookups of keys that share cache slots.
func TestTableBehavesLikeBuiltinMap(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	table := NewTable[int]()
	want := map[uint64]*int{}
	for step := range 2000 {
		key := random.Uint64N(3)*tableSlots + random.Uint64N(3) // many keys share a slot
		switch random.IntN(4) {
		case 0:
			want[key] = &step
			table.Set(key, &step)
		case 1:
			delete(want, key)
			table.Set(key, nil)
		default:
			if table.Get(key) != want[key] || table.Len() != len(want) {
				t.Fatalf("step %d: Get(%d) = %p, Len() = %d; want %p, %d", step, key, table.Get(key), table.Len(), want[key], len(want))
			}
		}
	}
}
