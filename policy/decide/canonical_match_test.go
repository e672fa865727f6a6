package decide_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestEquivalentMatchStartsNoSecondMitigation checks that matches are canonicalized: a manual
// request that spells the match of an active mitigation differently starts no second one.
func TestEquivalentMatchStartsNoSecondMitigation(t *testing.T) {
	for _, row := range []struct{ name, first, second, rule string }{
		{"order of ports", "ipv4 proto udp sport 123|53", "ipv4 proto udp sport 53|123", "proto udp sport 53|123"},
		{"a negated flag", "ipv4 tcp-flags syn&!ack", "ipv4 tcp-flags !any:ack&syn", "tcp-flags syn&!any:ack"},
		{"a run of ports", "ipv4 proto udp sport 1|2|3|4|5|6", "ipv4 proto udp sport 1-6", "proto udp sport 1-6"},
	} {
		t.Run(row.name, func(t *testing.T) {
			const host = "198.51.100.7/32"
			w := newWorld(t)
			m := w.must(record.Mitigated, reason.Started, withMatch(t, discard(host), row.first)).Mitigations[0]
			if diff := cmp.Diff([]string{"dst " + host + " " + row.rule + " => discard"}, ruleStrings(m.Rules)); diff != "" {
				t.Errorf("rules (-want +got):\n%s", diff)
			}
			again := w.decide(withMatch(t, discard(host), row.second))
			if again.Verdict.Kind == record.Mitigated || w.s.ActiveCount() != 1 {
				t.Errorf("second request: verdict = %v with %d active mitigations, want no start and 1", again.Verdict, w.s.ActiveCount())
			}
		})
	}
}
