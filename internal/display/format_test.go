package display

import (
	"testing"

	"github.com/tidegate/tidegate/internal/lib/format"
)

// TestRateHasThreeSignificantDigits checks that Rate rounds to three significant digits with the
// right SI prefix, and that RateIfKnown returns "" for zero.
func TestRateHasThreeSignificantDigits(t *testing.T) {
	for bits, want := range map[float64]string{
		0: "0bps", 0.00001: "0bps", 999: "999bps", 4.254e9: "4.25Gbps", 42e9: "42Gbps", 840e6: "840Mbps", 999.7e6: "1Gbps",
	} {
		if got := format.Rate(bits); got != want {
			t.Errorf("Rate(%g) = %q, want %q", bits, got, want)
		}
	}
	if got := format.RateIfKnown(0); got != "" {
		t.Errorf("RateIfKnown(0) = %q, want \"\"", got)
	}
}

// TestPluralInflectsRegularNouns checks that Plural keeps the singular for a count of 1, and
// otherwise adds "s", "es" or "ies" as the noun requires.
func TestPluralInflectsRegularNouns(t *testing.T) {
	for one, many := range map[string]string{
		"rule": "rules", "prefix": "prefixes", "match": "matches", "address": "addresses", "table entry": "table entries", "day": "days", "key": "keys",
	} {
		if got, want := format.Plural(1, one)+", "+format.Plural(0, one), "1 "+one+", 0 "+many; got != want {
			t.Errorf("Plural of 1 and 0 %q = %q, want %q", one, got, want)
		}
	}
}

// TestRoundRatesKeepsTypedRateLimits checks that RoundRates rounds the bit and packet rates in a
// text to three significant digits. Other numbers, and a rate limit with few enough decimals to
// have been typed, must stay unchanged.
func TestRoundRatesKeepsTypedRateLimits(t *testing.T) {
	for in, want := range map[string]string{
		"(36.182152953Gbps, 107.912272kpps, confidence 0.8512)": "(36.2Gbps, 108kpps, confidence 0.8512)",
		"107.9Mbps, 12.34Gbps and 1.544Mbps":                    "108Mbps, 12.3Gbps and 1.54Mbps",
		"999.98765Mbps":                                         "1Gbps",
		"0.33333pps, 2.5pps and 999.7pps":                       "0.333pps, 2.5pps and 1kpps",
		"--rate 2.048Mbps for 203.0.113.10":                     "--rate 2.048Mbps for 203.0.113.10",
		"=> rate 333.33334kbps":                                 "=> rate 333kbps",
	} {
		if got := RoundRates(in); got != want {
			t.Errorf("RoundRates(%q) = %q, want %q", in, got, want)
		}
	}
}

// TestRatesAreRoundedExceptInTextTypedByUser checks that rates are rounded in a text from a
// detector or a node, but not in a text that a person may have typed.
func TestRatesAreRoundedExceptInTextTypedByUser(t *testing.T) {
	const text = "1.544Mbps"
	for by, want := range map[string]string{
		"operator/alice": text, "customer/uni-a": text, "approver/bob": text,
		"detector/flows": "1.54Mbps", "member/n1": "1.54Mbps",
	} {
		if got := RoundRatesUnlessQuoted(by, text); got != want {
			t.Errorf("RoundRatesUnlessQuoted(%q, %q) = %q, want %q", by, text, got, want)
		}
	}
}
