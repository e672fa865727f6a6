package history

import (
	"bytes"
	"math"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestExportedEntriesEqualLoadedOnes compares the entries that Export copies with decoded ones: an
// incident with sources, one whose sources have expired, and one with a change that waits to be written.
func TestExportedEntriesEqualLoadedOnes(t *testing.T) {
	h := openHistory(t, t.TempDir(), today)
	for n, ago := range []time.Duration{time.Hour, DefaultKeepSources + day, 2 * time.Hour} {
		must(t, h.Merge([]*pb.HistoryEntry{incident.NewHistoryEntry(endedIncident(n, ago))}))
	}
	changed := endedIncident(2, 2*time.Hour)
	changed.PeakBitsPerSecond = 1e9
	h.keepPending([]*pb.HistoryEntry{incident.NewHistoryEntry(changed)})

	var export bytes.Buffer
	must(t, h.Export(&export, math.MaxInt))
	count := 0
	must(t, readExport(&export, func(got *pb.HistoryEntry) error {
		count++
		if want := h.loadEntry(entryKey(got), true); !proto.Equal(got, want) {
			t.Errorf("exported entry = %v, want %v", got, want)
		}
		return nil
	}))
	if count != 3 {
		t.Errorf("got %d entries, want 3", count)
	}
}
