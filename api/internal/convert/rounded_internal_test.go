package convert

import "testing"

func TestRoundRates(t *testing.T) {
	for in, want := range map[string]string{
		"(36.182152953Gbps, 107.912272kpps, confidence 0.85)": "(36.2Gbps, 108kpps, confidence 0.85)",
		"999.98765Mbps":                   "1000Mbps",
		"rate 2.048Mbps for 203.0.113.10": "rate 2.048Mbps for 203.0.113.10",
	} {
		if got := RoundRates(in); got != want {
			t.Errorf("%q became %q, want %q", in, got, want)
		}
	}
}
