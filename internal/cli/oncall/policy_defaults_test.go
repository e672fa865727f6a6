package oncall

import "testing"

// TestParseSignature checks that the value of --signature is parsed into a match and its optional
// measurements, and that a second match or an empty or out-of-range share is rejected.
func TestParseSignature(t *testing.T) {
	g, err := parseSignature("proto gre; attack = 50%; legitimate=0; legitimate-bps=2M;")
	if err != nil || g.GetMatch() != "proto gre" || g.GetAttackShare() != 0.5 || g.GetLegitimateShare() == nil || g.GetLegitimateBitsPerSecond() != 2e6 {
		t.Errorf("parseSignature() = %v, %v; want match proto gre, attack share 0.5, a legitimate share, and 2e6 legitimate bit/s", g, err)
	}
	for _, text := range []string{"proto gre; proto esp", "proto gre; legitimate=", "proto gre; attack=150%"} {
		if _, err := parseSignature(text); err == nil {
			t.Errorf("parseSignature(%q) succeeded, want an error", text)
		}
	}
}
