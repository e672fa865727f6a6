package docstest

import "testing"

// TestMatchesExample checks that figures may differ from an example, but that words, addresses and
// counts may not.
func TestMatchesExample(t *testing.T) {
	const example = "1 attack on 192.0.2.1: ~2.2Gbps, 100 % for 1m38s\n…\nends 09:46:01 UTC (in 30m)\n"
	for output, want := range map[string]bool{
		"1 attack on 192.0.2.1: 980Mbps,\n  >99 % for 43s\nmore\nends 10:00:00 UTC (in\n29m59s)\n": true,
		"2 attack on 192.0.2.1: ~2.2Gbps, 100 % for 1m38s\nends 09:46:01 UTC\n":                    false,
		"1 attack on 192.0.2.2: ~2.2Gbps, 100 % for 1m38s\nends 09:46:01 UTC\n":                    false,
		"1 attack on 192.0.2.1: unknown, 100 % for 1m38s\nends 09:46:01 UTC\n":                     false,
		"1 attack on 192.0.2.1: ~2.2Gbps, 100 % for 1m38s\nends 09:46:01 UTC\nand more\n":          false,
	} {
		if got := MatchesExample(example, output); got != want {
			t.Errorf("MatchesExample(%q, %q) = %t, want %t", example, output, got, want)
		}
	}
}
