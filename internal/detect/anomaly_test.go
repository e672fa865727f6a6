package detect

import (
	"math"
	"testing"
)

// TestPeakLoadOfConsecutiveRecords checks that the peak of a steady flow is its true rate, whatever
// the length of the window. A window may hold records that together span more time than it does.
func TestPeakLoadOfConsecutiveRecords(t *testing.T) {
	const activeTimeout = 12 // seconds
	record := sample{span: activeTimeout}
	record.Length = 1500
	record.Weight = 1e6
	record.Count = 1000
	want := record.volume().Bits / activeTimeout

	var e anomaly
	for second := range 3 * activeTimeout {
		var records []sample
		if second%activeTimeout == 0 {
			records = []sample{record}
		}
		e.batches = append(e.batches, newTickSamples(records, nil, 1))
	}
	for _, seconds := range []float64{shortWindow, mediumWindow, activeTimeout + 4, longWindow} {
		if got := e.peakLoadOver(seconds).bits; math.Abs(got-want) > 0.01*want {
			t.Errorf("peakLoadOver(%v) = %.3g bit/s, want %.3g", seconds, got, want)
		}
	}
}
