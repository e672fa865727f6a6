//go:build slow

package flowspec

import (
	"slices"
	"testing"
)

// TestPropertyCompiledAgreesWithRuleSet compares Compiled.Evaluate with RuleSet.Evaluate on more
// than a million packets. Each packet is generated from one rule of its set.
func TestPropertyCompiledAgreesWithRuleSet(t *testing.T) {
	r := newRand(21)
	var o Outcome
	var applied [4]int // packet counts by the number of rules applied
	for round, packets := 0, 0; packets < 1_100_000; round++ {
		n := 1 + r.IntN(80)
		if round%300 == 0 {
			n = 2500 // more rules than fit into one bucket
		}
		s := randomRuleSet(t, r, n)
		if s.Len() == 0 {
			continue
		}
		c := s.Compile()
		for range min(3*n, 500) {
			p := randomPacket(r, s.Rule(r.IntN(s.Len())).Match)
			applied[min(checkCompiledOutcome(t, c, &p, &o), 3)]++
			packets++
		}
	}
	if slices.Min(applied[:]) < 50_000 {
		t.Errorf("packet counts for 0, 1, 2 and 3+ applied rules = %v, want at least 50000 each", applied)
	}
}
