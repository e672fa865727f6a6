package format_test

import (
	"testing"

	"github.com/tidegate/tidegate/internal/lib/format"
)

// TestPercentNeverRoundsToZeroOrHundred checks that Percent formats whole percentages, and shows
// shares just above 0 as "<1 %" and just below 1 as ">99 %".
func TestPercentNeverRoundsToZeroOrHundred(t *testing.T) {
	for share, want := range map[float64]string{
		0: "0 %", 1e-9: "<1 %", 0.009: "<1 %", 0.01: "1 %", 0.494: "49 %", 0.99: "99 %", 0.996: ">99 %", 1: "100 %", 1.5: "150 %",
	} {
		if got := format.Percent(share); got != want {
			t.Errorf("Percent(%v) = %q, want %q", share, got, want)
		}
	}
}
