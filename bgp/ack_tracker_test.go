package bgp

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestAckTrackerRecordSendQueue feeds readings of the kernel's TCP send queue to an ackTracker. The
// router must count as blocked only while data stays unacknowledged and this process runs on time.
// The field ackedUntil must advance to the latest reading whose data has all been acknowledged.
func TestAckTrackerRecordSendQueue(t *testing.T) {
	type sample struct {
		after        time.Duration
		acknowledged uint64
		waits        uint64
		late         bool
		blocked      time.Duration
		has          time.Duration // expected ackedUntil
	}
	const s = time.Second
	rows := []struct {
		name  string
		looks []sample
	}{
		// Each sample holds the time, the bytes acknowledged and pending, whether the process ran
		// late, and the expected blockedFor and ackedUntil.
		{"reads all", []sample{{1 * s, 100, 0, false, 0, 1 * s}, {9 * s, 100, 0, false, 0, 9 * s}}},
		{"reads nothing", []sample{{1 * s, 100, 0, false, 0, 1 * s}, {2 * s, 100, 50, false, 0, 1 * s}, {9 * s, 100, 90, false, 7 * s, 1 * s}}},
		// Only at 11 s are the 150 bytes acknowledged that had been written by 1 s.
		{"reads slowly", []sample{{1 * s, 100, 50, false, 0, 0}, {6 * s, 120, 80, false, 0, 0}, {11 * s, 150, 90, false, 0, 1 * s}}},
		{"the process did not run", []sample{{1 * s, 100, 50, false, 0, 0}, {60 * s, 100, 50, true, 0, 0}, {61 * s, 100, 50, false, 1 * s, 0}}},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			var r ackTracker
			start := time.Now()
			for _, l := range row.looks {
				now := start.Add(l.after)
				r.recordSendQueue(session.SendQueue{Acknowledged: l.acknowledged, Pending: l.waits}, now, wanted.Instant(l.after), l.late)
				if got := r.blockedFor(now); got != l.blocked {
					t.Errorf("after %s: blockedFor() = %s, want %s", l.after, got, l.blocked)
				}
				if got := time.Duration(r.ackedUntil); got != l.has {
					t.Errorf("after %s: ackedUntil = %s, want %s", l.after, got, l.has)
				}
			}
		})
	}
}
