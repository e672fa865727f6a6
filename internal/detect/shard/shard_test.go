package shard

import (
	"fmt"
	"testing"
)

// TestShardsAreBalancedAndStable checks that customers are spread evenly over four shards, that a
// fifth shard moves customers only to itself, and that customers on one circuit share a shard. It
// also pins the hash function.
func TestShardsAreBalancedAndStable(t *testing.T) {
	const customers = 4000
	counts := map[uint32]int{}
	var first []uint32
	for i := range customers {
		id := fmt.Sprint("c", i)
		before := Of(id, "", 4)
		counts[before.Index]++
		if i < 12 {
			first = append(first, before.Index)
		}
		if after := Of(id, "", 5); after.Index != before.Index && after.Index != 5 {
			t.Fatalf("adding a fifth shard moves %s from %s to %s, want it to stay or move to shard 5", id, before, after)
		}
		if Of(id, "ring", 4) != Of("other", "ring", 4) {
			t.Fatalf("%s and another customer on the same circuit have different shards, want the same", id)
		}
	}
	for index := uint32(1); index <= 4; index++ {
		if n := counts[index]; n < 900 || n > 1100 {
			t.Errorf("shard %d has %d of %d customers, want 900 to 1100", index, n, customers)
		}
	}
	// Collectors and nodes of different versions must agree.
	if got := fmt.Sprint(first); got != "[2 2 4 2 3 2 3 3 2 2 4 1]" {
		t.Errorf("shards of the first 12 customers = %s, want [2 2 4 2 3 2 3 3 2 2 4 1]; the hash must not change", got)
	}
}

// TestParseAcceptsOnlyValidShards checks that Parse accepts "2/4", and rejects malformed text and
// numbers that are out of range.
func TestParseAcceptsOnlyValidShards(t *testing.T) {
	if s, err := Parse("2/4"); err != nil || s != (Shard{2, 4}) {
		t.Errorf("Parse(\"2/4\") = %v, %v; want shard 2 of 4", s, err)
	}
	for _, text := range []string{"", "2", "0/4", "5/4", "0/0", "-1/4", "1/65", "1/2/3", "1/4294967298"} {
		if s, err := Parse(text); err == nil {
			t.Errorf("Parse(%q) = %v, want an error", text, s)
		}
	}
}
