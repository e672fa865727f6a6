package topdst

import (
	"net/netip"
	"testing"
)

// TestFloodDoesNotInflateOtherCounts checks that the count of a flooded destination stays exact,
// and that each of many other destinations starts at 1. It also checks that Reset clears the
// counts.
func TestFloodDoesNotInflateOtherCounts(t *testing.T) {
	for _, first := range []string{"10.0.0.0", "2001:db8::"} {
		var c Counts
		victim := netip.MustParseAddr(first)
		bystander := victim
		for n := range uint32(200_000) {
			if got := c.Add(new(victim.As16())); got != n+1 {
				t.Fatalf("Add(%s) = %d, want %d", victim, got, n+1)
			}
			bystander = bystander.Next()
			if got := c.Add(new(bystander.As16())); got != 1 {
				t.Fatalf("first Add(%s) = %d, want 1", bystander, got)
			}
		}
		c.Reset()
		if got := c.Add(new(victim.As16())); got != 1 {
			t.Errorf("addresses from %s: Add after Reset = %d, want 1", first, got)
		}
	}
}
