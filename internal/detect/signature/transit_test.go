package signature_test

import (
	"slices"
	"testing"

	"github.com/tidegate/tidegate/internal/detect/signature"
)

// TestTransitVictimsAreTheLargestExcesses checks which customers count as victims on a full transit
// circuit with a capacity of 100. Each needs a quarter of the largest excess, and together they
// need a tenth of the capacity and half of the rise in load.
func TestTransitVictimsAreTheLargestExcesses(t *testing.T) {
	for name, tt := range map[string]struct {
		rise   float64
		excess []float64
		want   []bool
	}{
		"a quarter of the largest":                   {0, []float64{60, 15, 14}, []bool{true, true, false}},
		"a tenth of the capacity together":           {0, []float64{5, 5}, []bool{true, true}},
		"less than a tenth of the capacity together": {0, []float64{5, 4}, []bool{false, false}},
		"half of the rise":                           {80, []float64{40}, []bool{true}},
		"less than half of the rise":                 {80, []float64{39}, []bool{false}},
		"a larger transfer does not hide a victim":   {0, []float64{80, 400}, []bool{true, true}},
	} {
		if got := signature.TransitVictims(100, tt.rise, tt.excess); !slices.Equal(got, tt.want) {
			t.Errorf("%s: TransitVictims() = %v, want %v", name, got, tt.want)
		}
	}
}
