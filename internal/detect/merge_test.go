package detect

import (
	"path/filepath"
	"testing"

	"github.com/tidegate/tidegate/internal/line/congestion"
)

// TestMergeKeepsMeasurementsOfTheLine checks that a merged customer keeps the measured capacity and
// the peak load of its line.
func TestMergeKeepsMeasurementsOfTheLine(t *testing.T) {
	retired := newSimulation(t, "{}")
	retired.play(5, host)
	want := congestion.Capacity{Bits: 4e8, Source: congestion.ByCounters}
	retired.customerStates[0].measuredCapacity = want
	retired.customerStates[0].peak.Add(3e8, retired.clock)
	file := filepath.Join(t.TempDir(), "baselines")
	if err := retired.Save(file); err != nil {
		t.Fatal(err)
	}

	d := New(Config{Memory: 32 << 20}, retired.log)
	if n, err := d.Merge(file); n != 1 || err != nil {
		t.Fatalf("Merge() = %d, %v, want 1 customer", n, err)
	}
	if s := d.customerStates[0]; s.measuredCapacity != want || s.peak.Bits != 3e8 {
		t.Errorf("after Merge: measured capacity = %v and peak = %v, want %v and 3e8", s.measuredCapacity, s.peak.Bits, want)
	}
}
