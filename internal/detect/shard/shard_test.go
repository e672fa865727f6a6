package shard

import (
	"fmt"
	"testing"
)

func TestCustomersAreSpreadAndStay(t *testing.T) {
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
			t.Fatalf("%s moves from %s to %s", id, before, after)
		}
		if Of(id, "ring", 4) != Of("other", "ring", 4) {
			t.Fatalf("%s leaves its circuit", id)
		}
	}
	for index := uint32(1); index <= 4; index++ {
		if n := counts[index]; n < 900 || n > 1100 {
			t.Errorf("shard %d has %d of %d customers", index, n, customers)
		}
	}
	// Collectors and nodes of different versions must agree.
	if got := fmt.Sprint(first); got != "[2 2 4 2 3 2 3 3 2 2 4 1]" {
		t.Errorf("the hash has changed: %s", got)
	}
}

func TestParse(t *testing.T) {
	if s, err := Parse("2/4"); err != nil || s != (Shard{2, 4}) {
		t.Errorf("2/4 is %v, %v", s, err)
	}
	for _, text := range []string{"", "2", "0/4", "5/4", "0/0", "-1/4", "1/65", "1/2/3", "1/4294967298"} {
		if s, err := Parse(text); err == nil {
			t.Errorf("%q is accepted as %v", text, s)
		}
	}
}
