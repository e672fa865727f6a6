//go:build !race || slow

package bgp_test

import (
	"testing"
)

// TestMemoryPerRuleAtAdditionalRouter checks that routers share the data of a rule, so that each
// additional router costs at most 250 bytes per rule.
func TestMemoryPerRuleAtAdditionalRouter(t *testing.T) {
	const rules = 2000
	c := newManyRouters(t, 3, rules)
	// The heap is measured with one router and then with three, so the growth is the cost of two.
	if each := (-c.heap(1) + c.heap(3)) / 2 / rules; each > 250 {
		t.Errorf("a rule uses %.0f bytes at each additional router, want at most 250", each)
	}
}
