package signature

import (
	"testing"

	"github.com/tidegate/tidegate/internal/line/congestion"
)

// TestEvaluateHarmReturnsFindings checks that evaluateHarm extends the findings that it is given,
// and stores nothing in the derivation.
func TestEvaluateHarmReturnsFindings(t *testing.T) {
	searched := harmFindings{usesSearchedCapacity: true}
	for name, tt := range map[string]struct {
		capacity      float64
		health        Health
		earlier, want harmFindings
		level         harmLevel
	}{
		"the line has room":         {capacity: 100e9, earlier: searched, want: searched, level: harmless},
		"above a stated capacity":   {capacity: 1e9, want: harmFindings{harmProven: true}, level: provenHarm},
		"above an assumed capacity": {want: harmFindings{assumesCapacity: true}, level: assumedHarm},
		"a collapse confirms it": {
			health: Collapsed, want: harmFindings{harmProven: true, assumesCapacity: true}, level: provenHarm,
		},
		"earlier findings remain": {
			earlier: searched, want: harmFindings{usesSearchedCapacity: true, assumesCapacity: true}, level: assumedHarm,
		},
	} {
		var d derivation
		d.Line.Capacity.Bits = tt.capacity
		d.Health = tt.health
		// The traffic is a spoofed flood of 4 Gbps. A capacity of 0 is unknown, so one is assumed.
		rate := RateFromWireBits(4e9)
		load := sampleTotals{rate: rate, excess: rate}
		level, findings := d.evaluateHarm(&trafficTraits{sampleTotals: load, senders: Flowless}, load, tt.earlier)
		if level != tt.level || findings != tt.want {
			t.Errorf("%s: evaluateHarm() = %d, %+v; want %d, %+v", name, level, findings, tt.level, tt.want)
		}
		if d.findings != (harmFindings{}) {
			t.Errorf("%s: evaluateHarm stored %+v, want nothing", name, d.findings)
		}
	}
}

// TestStarvationThresholdDependsOnSenderKind checks how deep a lasting starvation of the baseline
// traffic must be before each kind of sender is blamed for it. The traffic is below
// congestion.TransferMargin.
func TestStarvationThresholdDependsOnSenderKind(t *testing.T) {
	for name, tt := range map[string]struct {
		traits trafficTraits
		needed congestion.Starvation
	}{
		"TCP like a real transfer": {trafficTraits{connections: true}, congestion.Choked},
		"TCP without PSH":          {trafficTraits{connections: true, neverPushes: true}, congestion.Starved},
		"TCP without replies":      {trafficTraits{connections: true, unacknowledged: true}, congestion.Starved},
		"half-filled TCP":          {trafficTraits{connections: true, halfFilled: true}, congestion.Slowed},
		"UDP":                      {trafficTraits{}, congestion.Starved},
	} {
		rate := RateFromWireBits(1e9)
		tt.traits.sampleTotals = sampleTotals{rate: rate, excess: rate}
		tt.traits.senders = FewNetworks
		var d derivation
		d.Line = Bottleneck{Capacity: Rate{Bits: 1e9}, Usual: RateFromWireBits(4e8)}
		// The levels of starvation rise from NotStarved to Choked. The sender must be blamed from
		// the level tt.needed on.
		for level := congestion.NotStarved; level <= congestion.Choked; level++ {
			d.Assessment.Starvation = level
			if got, want := d.starvesBaseline(&tt.traits, rate), level >= tt.needed; got != want {
				t.Errorf("%s, starvation %d: starvesBaseline() = %t, want %t", name, level, got, want)
			}
		}
	}
}
