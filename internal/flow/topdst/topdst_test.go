package topdst

import (
	"net/netip"
	"testing"
)

func TestOnlyTheFloodLooksBusy(t *testing.T) {
	for _, first := range []string{"10.0.0.0", "2001:db8::"} {
		var c Counts
		victim := netip.MustParseAddr(first)
		bystander := victim
		for n := range uint32(200_000) {
			if got := c.Add(new(victim.As16())); got != n+1 {
				t.Fatalf("%d flows to %s count as %d", n+1, victim, got)
			}
			bystander = bystander.Next()
			if got := c.Add(new(bystander.As16())); got != 1 {
				t.Fatalf("one flow to %s counts as %d", bystander, got)
			}
		}
		c.Reset()
		if got := c.Add(new(victim.As16())); got != 1 {
			t.Errorf("after a reset, one flow counts as %d", got)
		}
	}
}
