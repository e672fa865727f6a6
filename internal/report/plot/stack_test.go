package plot

import (
	"math"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// TestChartLayersSplitTotalInProportionToRates checks that the layers divide the total in
// proportion to their rates, and that traffic without a layer is left as a remainder.
func TestChartLayersSplitTotalInProportionToRates(t *testing.T) {
	gap := math.NaN()
	// The slices total and Rates have one value per time step, and tops has the upper edge of each
	// layer at each step. Only five layers have a colour.
	for _, row := range []struct {
		name      string
		total     []float64
		layers    []Layer
		tops      [][]float64
		remainder bool
	}{
		{"scaled to the total", []float64{8}, []Layer{{Rates: []float64{3}}, {Rates: []float64{9}}}, [][]float64{{2}, {8}}, false},
		{"a vector joins", []float64{4, 8}, []Layer{{Rates: []float64{4, 4}}, {Rates: []float64{gap, 4}}}, [][]float64{{4, 4}, {4, 8}}, false},
		{"sampled before the report", []float64{4, gap, 8}, []Layer{{Rates: []float64{gap, gap, 8}}}, [][]float64{{4, gap, 8}}, false},
		{"no layers", []float64{4}, nil, [][]float64{}, true},
		{"more layers than colours", []float64{8}, slices.Repeat([]Layer{{Rates: []float64{1}}}, 8), [][]float64{{1}, {2}, {3}, {4}, {5}}, true},
	} {
		tops, remainder := Stack{Curve: Curve{Arrives: row.total}, Layers: row.layers}.layerTops()
		if diff := cmp.Diff(row.tops, tops, cmpopts.EquateNaNs()); diff != "" || remainder != row.remainder {
			t.Errorf("%s: remainder = %t, want %t; tops (-want +got):\n%s", row.name, remainder, row.remainder, diff)
		}
	}
}
