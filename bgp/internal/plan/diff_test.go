package plan

import (
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/internal/guard"
)

// TestLaterPlansDoNotOverwriteEarlierDeltas builds a long sequence of route plans whose lists of
// changes (deltas) share a backing array. Each plan must still report its own change, and the
// number and size of the stored deltas must stay limited.
func TestLaterPlansDoNotOverwriteEarlierDeltas(t *testing.T) {
	// Plan i adds the one route added[i].
	routes := make([]*guard.CheckedRoute, 10)
	plans, added := []*Plan{{}}, []*guard.CheckedRoute{nil}
	for i := 1; i <= 3*maxDeltas; i++ {
		p := &Plan{Number: uint64(i), Routes: routes}
		added = append(added, &guard.CheckedRoute{})
		p.RecordDelta(plans[i-1], Delta{Added: added[i : i+1]})
		plans = append(plans, p)
	}
	for i := 1; i < len(plans); i++ {
		if d, known := plans[i].DeltaSince(plans[i-1]); !known || !slices.Equal(d.Added, added[i:i+1]) {
			t.Fatalf("plan %d: deltaSince(previous) = %d added routes, %t; want only the plan's own route, true", i, len(d.Added), known)
		}
	}
	// A plan remembers the deltas of exactly maxDeltas earlier plans.
	last := plans[len(plans)-1]
	if d, known := last.DeltaSince(plans[2*maxDeltas]); !known || len(d.Added) != maxDeltas {
		t.Errorf("deltaSince(%d plans earlier) = %d added routes, %t; want %d, true", maxDeltas, len(d.Added), known, maxDeltas)
	}
	if _, known := last.DeltaSince(plans[2*maxDeltas-1]); known {
		t.Errorf("deltaSince(more than %d plans earlier): known = true, want false", maxDeltas)
	}
	long := &Plan{Number: last.Number + 1, Routes: routes}
	if long.RecordDelta(last, Delta{Removed: added}); len(long.Deltas) > 0 {
		t.Errorf("after a delta that is larger than the plan: %d deltas are kept, want 0", len(long.Deltas))
	}
}
