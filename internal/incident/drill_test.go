package incident

import (
	"testing"
	"time"
)

// TestDrillReportedDuringTickStartsAtTickTime checks that a drill which is reported during a tick
// begins at the time of that tick, so that its timeline starts with the attack.
func TestDrillReportedDuringTickStartsAtTickTime(t *testing.T) {
	tick := time.Unix(1_800_000_000, 0)
	reported := tick.Add(time.Millisecond)
	store := New(Config{})
	store.attacks[drillKey()] = &SignalRecord{Key: drillKey(), Customer: DrillID, First: reported, Last: reported}
	rows := store.drillAttacks(tick)
	if len(rows) != 1 {
		t.Fatalf("drillAttacks(%v) returned %d rows, want 1", tick, len(rows))
	}
	if got := rows[0].First; !got.Equal(tick) {
		t.Errorf("a drill reported at %v begins at %v, want %v", reported, got, tick)
	}
}
