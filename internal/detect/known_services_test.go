package detect

import (
	"math"
	"slices"
	"testing"
)

// TestOnlyModerateGrowthOfKnownServicesIsExplained compares one second of UDP packets with a
// reference of 400 packets each from the ports of calls and of DNS.
func TestOnlyModerateGrowthOfKnownServicesIsExplained(t *testing.T) {
	packets := func(n int, from, length uint16) []sample {
		x := sample{Weight: 1, Count: 1, Protocol: 17, SrcPort: from, DstPort: 50000, Length: length}
		x.classify(nil)
		return slices.Repeat([]sample{x}, n)
	}
	known := newKnownServices(sampleWindow{slices.Concat(packets(400, 3478, 900), packets(400, 53, 100)), 1})
	for name, tt := range map[string]struct {
		now  []sample
		want float64 // packets per second
	}{
		"more calls":                    {packets(700, 3478, 900), 0},
		"three times as many calls":     {packets(1200, 3478, 900), 800},
		"another length on that port":   {packets(300, 3478, 1400), 300},
		"another port instead of calls": {packets(300, 9999, 900), 300},
		"more DNS responses":            {packets(700, 53, 100), 300},
	} {
		var now []*sample
		for i := range tt.now {
			now = append(now, &tt.now[i])
		}
		if got := known.unexplainedGrowth(now, 1).Packets; math.Abs(got-tt.want) > 1 {
			t.Errorf("%s: unexplained growth = %.0f packets/s, want %.0f", name, got, tt.want)
		}
	}
}
