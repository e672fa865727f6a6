package signature_test

import (
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// TestTransitVictimsAreCustomersWithLargestTrafficRise checks which customers count as victims on a
// full transit circuit with a capacity of 100. Each needs a quarter of the largest excess, and
// together they need a tenth of the capacity and half of the rise in load.
func TestTransitVictimsAreCustomersWithLargestTrafficRise(t *testing.T) {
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

// TestSparselySampledFloodIsDiscardedOnlyWithPooledSignature checks that 60 samples of a flood on a
// full transit circuit get a discard only with a pooled signature, even one that is too wide for
// the target's services.
func TestSparselySampledFloodIsDiscardedOnlyWithPooledSignature(t *testing.T) {
	for _, pooled := range [][]flowspec.Match{nil, {match(t, "proto udp")}} {
		in := input(0)
		flood := window(1, in.Current.Seconds, stream{PPS: 100e3, Protocol: 17, Size: sim.Values{{1028}}})
		// Keep 60 samples of the flood, weighted so that they still add up to its full rate.
		for _, s := range flood.Samples[:60] {
			s.Packets *= float64(len(flood.Samples)) / 60
			in.Current.Samples = append(in.Current.Samples, s)
		}
		in.Line.Capacity.Bits = 100e9
		in.Circuits = []signature.Bottleneck{{Transit: "a", Full: true, Capacity: signature.Rate{Bits: 1e9}, Usual: signature.Rate{Bits: 1e8, Packets: 1e4}}}
		in.Pooled = pooled
		r := signature.Derive(in)
		if got, want := r.Verdict == signature.Separable, pooled != nil; got != want {
			t.Fatalf("with pooled signatures %v: discard = %v, want %v: %s", pooled, got, want, r.Explanation)
		}
		if pooled != nil {
			checkOfficeTrafficSpared(t, 0, r)
		}
	}
}

// TestPooledSignatureSparesTransferOnFullTransit checks that a new UDP transfer is not discarded
// because it matches the signature of a flood on other customers.
func TestPooledSignatureSparesTransferOnFullTransit(t *testing.T) {
	in := input(0, stream{PPS: 50e3, Protocol: udp, To: values{{33001}}, Size: values{{1028}}, Sources: 2, Flows: 2})
	in.Line.Capacity.Bits = 100e9
	in.Circuits = []signature.Bottleneck{{Transit: "a", Full: true, Capacity: signature.Rate{Bits: 10e9}, Usual: signature.Rate{Bits: 1e8, Packets: 1e4}}}
	in.Pooled = []flowspec.Match{match(t, "proto udp len 1028")}
	if r := signature.Derive(in); r.Verdict == signature.Separable {
		t.Errorf("Derive(transfer) discards %v, want no discard: %s", r.Signatures, r.Explanation)
	}
}
