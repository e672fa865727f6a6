package flow_test

import (
	"testing"

	"github.com/tidegate/tidegate/internal/flow"
)

// TestOnsetFindsOnlySignificantRises checks that Onset returns the second in which the traffic
// rises steeply. It must return 0 for steady or falling traffic, for batched exports, and for a
// rise with too few samples.
func TestOnsetFindsOnlySignificantRises(t *testing.T) {
	// Each function gives the number of samples in each of 300 seconds. The divisions are integer
	// divisions, so i/290*500 adds 500 samples from second 290 on.
	for _, row := range []struct {
		name    string
		samples func(second int) int
		want    int
	}{
		{"silence", func(int) int { return 0 }, 0},
		{"steady", func(i int) int { return 50 + i%7 }, 0},
		{"step", func(i int) int { return 50 + i/290*500 }, 290},
		{"quiet host", func(i int) int { return i / 200 * 500 }, 200},
		{"exporter starts late", func(i int) int { return i/160*50 + i/295*200 }, 295},
		{"batches", func(i int) int { return i % 60 / 59 * 3000 }, 0},
		{"pulses", func(i int) int { return 50 + i/200*(1-i/10%2)*900 }, 200},
		{"too few samples", func(i int) int { return i / 290 }, 0},
		{"fall", func(i int) int { return 500 - i/200*450 }, 0},
	} {
		bins := make([]flow.Bin, 300)
		for i := range bins {
			bins[i] = flow.Bin{Volume: 1e6 * float64(row.samples(i)), Samples: float64(row.samples(i))}
		}
		if got := flow.Onset(bins); got != row.want {
			t.Errorf("%s: Onset = %d, want %d", row.name, got, row.want)
		}
	}
}
