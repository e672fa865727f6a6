package signature

import "testing"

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
		rate := FromWire(4e9)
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
