//go:build slow

package integration_test

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/config/setup"
)

// TestReflectorDistributesRulesToManyClients checks that one route reflector distributes rules to
// up to 200 clients, and logs how long one rule, the maximum number of rules and their withdrawal
// take to reach all of them.
func TestReflectorDistributesRulesToManyClients(t *testing.T) {
	for _, row := range []struct {
		format         setup.Format
		clients, rules int
	}{
		{setup.FRR, 200, 200}, // as many rules as fit into one message
		{setup.BIRD, 200, 3000},
		{setup.GoBGP, 20, 3000},
	} {
		t.Run(string(row.format), func(t *testing.T) {
			s := newReflectorLab(t, row.format, row.clients)
			for _, rules := range []int{1, row.rules, 0} {
				for len(s.set.Routes) < rules {
					s.add(t)
				}
				s.set.Routes = s.set.Routes[:rules]
				began := time.Now()
				s.announce(t, "distributing the rules", rules)
				t.Logf("%d clients have %d rules after %v", row.clients, rules, time.Since(began).Round(10*time.Millisecond))
			}
		})
	}
}
