package signature

import "testing"

// TestCapacityIsReservedForOtherVictimsWithoutRateLimit checks how much capacity is reserved for
// the excess toward other victims that has no rate limit yet. The line has a capacity of 1000, of
// which the baseline traffic leaves 750 free. The flood has a rate of 2700.
func TestCapacityIsReservedForOtherVictimsWithoutRateLimit(t *testing.T) {
	for name, tt := range map[string]struct {
		excess, want float64
		separable    bool
	}{
		// Each row holds the other victims' excess, the expected reservation, and whether this
		// victim's limit spares all services. The value 375 is half of the free capacity, and 187.5
		// is its share in proportion to the rates, 900 of 3600.
		"the other excess fits":                             {300, 300, false},
		"beside a limit that hits a service":                {700, 375, false},
		"beside a limit that spares all services":           {700, 700, true},
		"the other excess does not fit and will be limited": {900, 187.5, true},
	} {
		r := reliefPlanner{derivation: &derivation{usual: Rate{Bits: 200}}, busyFactor: 1}
		r.Proposed = []Proposal{{Separable: tt.separable}}
		r.line = Bottleneck{Capacity: Rate{Bits: 1000}, Usual: r.usual, Unlimited: Rate{Bits: tt.excess}, RivalsOffered: tt.excess}
		r.reserveForOtherVictims(Rate{Bits: 2700})
		if got := r.line.Elsewhere.Bits; got != tt.want {
			t.Errorf("%s: Elsewhere.Bits = %v, want %v", name, got, tt.want)
		}
	}
}
