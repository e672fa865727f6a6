package bgp

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
)

// TestPendingDestinationsAgreesWithLinearSearch checks overlaps against a linear search over random
// additions and removals, with destinations in both the unindexed list and the index.
func TestPendingDestinationsAgreesWithLinearSearch(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	// The function pick returns a prefix of up to four addresses, or rarely a much wider one.
	pick := func() netip.Prefix {
		a := netip.AddrFrom4([4]byte{10, 0, 0, byte(random.IntN(256))})
		if random.IntN(4) == 0 {
			a = netip.AddrFrom16([16]byte{0x20, 0x01, 0x0d, 0xb8, 15: byte(random.IntN(256))})
		}
		if random.IntN(200) == 0 {
			return netip.PrefixFrom(a, random.IntN(a.BitLen())).Masked()
		}
		return netip.PrefixFrom(a, a.BitLen()-random.IntN(3)).Masked()
	}
	var c pendingDestinations
	var want []netip.Prefix
	both := 0
	for step := range 50_000 {
		// The list stays at about 40 destinations. At least half of the removals take the oldest
		// one.
		if random.IntN(80) >= len(want) {
			want = append(want, pick())
			c.add(want[len(want)-1])
		} else {
			i := random.IntN(2) * random.IntN(len(want))
			c.remove(want[i])
			want = slices.Delete(want, i, i+1)
		}
		p := pick()
		if got := c.overlaps(p); got != slices.ContainsFunc(want, p.Overlaps) {
			t.Fatalf("step %d: overlaps(%s) = %t, want %t; destinations: %s", step, p, got, !got, want)
		}
		if len(c.unindexed) > 0 && c.table.Size() > 0 {
			both++
		}
	}
	if both == 0 {
		t.Error("the unindexed list and the index were never non-empty together, want the test to cover that case")
	}
}

// TestPendingDestinationsSkipsIndexForNewSession checks that no index is built for the initial
// rules of a session, which are removed in order, even if one is removed early.
func TestPendingDestinationsSkipsIndexForNewSession(t *testing.T) {
	var c pendingDestinations
	host := func(i int) netip.Prefix {
		return netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), 32)
	}
	for i := range 1000 {
		c.add(host(i))
	}
	c.remove(host(999))
	for i := range 999 {
		if c.remove(host(i)); c.table.Size() > 0 {
			t.Fatalf("after removing host %d: index has %d entries, want 0", i, c.table.Size())
		}
	}
	if c.overlaps(netip.MustParsePrefix("10.0.0.0/8")) {
		t.Error("after removing all destinations: overlaps(10.0.0.0/8) = true, want false")
	}
}
