package replay

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// TestSortedSourceYieldsEventsInTimeOrder checks that the external merge sort returns shuffled
// events in time order, and records a note if it cannot create its temporary file.
func TestSortedSourceYieldsEventsInTimeOrder(t *testing.T) {
	const events = 1000
	shuffled := Source{Read: func(_ context.Context, _ Note, each func(*Event) bool) {
		for _, n := range rand.New(rand.NewPCG(1, 2)).Perm(events) {
			if !each(&Event{At: time.Unix(1e9+int64(n), 0), Flow: decode.Stored{Flow: decode.Flow{Packets: uint64(n)}}}) {
				return
			}
		}
	}}
	// An event's packet count is its position in time order. Runs of 70 events force a merge.
	next := uint64(0)
	shuffled.sorted(70).Read(t.Context(), t.Errorf, func(e *Event) bool {
		next++
		return e.Flow.Packets == next-1
	})
	if next != events {
		t.Errorf("read %d events until the end or the first one out of order, want all %d in order", next, events)
	}
	t.Setenv("TMPDIR", t.TempDir()+"/missing")
	var result Result
	shuffled.sorted(70).Read(t.Context(), result.Note, nil)
	if len(result.Notes) != 1 {
		t.Errorf("without a temporary directory: Notes = %q, want one note", result.Notes)
	}
}
