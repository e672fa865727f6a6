package impact

import (
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

// TestHasFewLargeRecordsDetectsFewLongFlows checks that hasFewLargeRecords is true only if a small
// number of long flow records carries most of the traffic.
func TestHasFewLargeRecordsDetectsFewLongFlows(t *testing.T) {
	records := func(n int, packets uint64, duration time.Duration) []flow.Record {
		return slices.Repeat([]flow.Record{{Packets: packets, Bytes: 1400 * packets, Rate: 1000, Weight: 1, Duration: duration}}, n)
	}
	for name, tt := range map[string]struct {
		records []flow.Record
		want    bool
	}{
		"six flows, exported every five seconds": {slices.Concat(records(12, 200, 5*time.Second), records(400, 1, 0)), true},
		"six flows beside a larger flood":        {slices.Concat(records(12, 200, 5*time.Second), records(4000, 1, 0)), false},
		"hundreds of such flows":                 {records(600, 200, 5*time.Second), false},
		"six flows, exported every second":       {records(40, 200, time.Second), false},
	} {
		if got := hasFewLargeRecords(&flow.Samples{Records: tt.records}, 10*time.Second); got != tt.want {
			t.Errorf("%s: hasFewLargeRecords() = %v, want %v", name, got, tt.want)
		}
	}
}
