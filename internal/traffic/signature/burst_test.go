package signature_test

import (
	"testing"

	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// TestOnlyHugeSpoofedFloodSkipsBurstFilter checks which traffic gets a rule while it may still be a
// short burst. The line has 800 Mbps.
func TestOnlyHugeSpoofedFloodSkipsBurstFilter(t *testing.T) {
	for name, tt := range map[string]struct {
		pps      float64
		flows    uint64
		wantRule bool
	}{
		"spoofed, five times the capacity":    {pps: 500e3, wantRule: true},
		"spoofed, twice the capacity":         {pps: 200e3},
		"24 senders, five times the capacity": {pps: 500e3, flows: 24},
	} {
		in := input(2, stream{PPS: tt.pps, Protocol: 17, From: values{{1024, 65535}}, To: values{{4660}}, Size: values{{1000}}, Sources: tt.flows, Flows: tt.flows})
		in.Brief = true
		r := signature.Derive(in)
		if got := r.Verdict == signature.Separable || r.Verdict == signature.Inseparable; got != tt.wantRule {
			t.Errorf("%s: verdict %s (%s), want a rule = %v", name, r.Verdict, r.Explanation, tt.wantRule)
		}
	}
}
