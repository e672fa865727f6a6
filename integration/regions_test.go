//go:build slow

package integration_test

import "testing"

// TestTwoClustersAnnounceIndependently runs two clusters that share a customer and both receive the
// same signal. Each cluster's router must get the rules for that signal, and a manual mitigation in
// one cluster must not reach the other's router.
func TestTwoClustersAnnounceIndependently(t *testing.T) {
	// A machine can run only one speaker process per node name.
	inProcess := func(*single) string { return "speaker: {process: in-process}\n" }
	west, east := startSingleWith(t, inProcess), startSingleWith(t, inProcess)
	for _, region := range []*single{west, east} {
		region.as("detector").signal("send", "--attack", "a", "--target", "203.0.113.10", "--vector", "dns_amplification")
	}
	rules := []string{"dst 203.0.113.10/32 proto udp sport 53 => discard", "dst 203.0.113.10/32 proto udp frag any:is-fragment => discard"}
	// This manual mitigation yields otherRule.
	west.discard("203.0.113.11")
	west.waitTable(append(rules, otherRule)...)
	east.waitTable(rules...)
}
