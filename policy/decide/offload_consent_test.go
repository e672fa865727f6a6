package decide_test

import (
	"testing"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// TestMergedRuleCoversNonVictimOnlyIfItsPolicyDiscards checks that a merged rule covers the
// bystander c1 only if the policy that would take the flood for c1 discards without approval. The
// policies of each case apply together with "all", which has priority 0, unless they replace it.
func TestMergedRuleCoversNonVictimOnlyIfItsPolicyDiscards(t *testing.T) {
	type policies = []*inventory.Policy
	c1 := []inventory.CustomerID{"c1"}
	discards := attack.Action{Kind: attack.Discard}
	asks := &inventory.Policy{Name: "asks", Priority: -1, Mode: inventory.ModeApprove, Action: discards}
	exceptC1 := &inventory.Policy{Name: "all", When: `customer.id != "c1"`, Action: discards}
	first := func(p inventory.Policy) policies {
		p.Name = "first"
		p.Priority = 1
		return policies{&p}
	}
	for name, test := range map[string]struct {
		policies policies
		covered  bool
	}{
		"its own rate limit":          {policies: first(inventory.Policy{Customers: c1, Action: rateOf(1e6)})},
		"its own limit on collateral": {policies: first(inventory.Policy{Customers: c1, MaxCollateral: 1, Action: discards})},
		"its own quorum":              {policies: first(inventory.Policy{Customers: c1, Quorum: 2, Action: discards})},
		"its own discard":             {policies: first(inventory.Policy{Customers: c1, Action: discards}), covered: true},
		"approval for its large floods": {
			policies: first(inventory.Policy{When: `customer.id == "c1" && signal.bps > 1e9`, Mode: inventory.ModeApprove, Action: discards}),
		},
		"a condition with spaces in a name": {
			policies: policies{{Name: "all", When: `customer . id != "c1" || signal.bps > 1e15`, Action: discards}},
		},
		"only others accept doubtful traffic": {
			policies: first(inventory.Policy{When: `signal.doubtful || customer.id != "c1"`, Action: discards}),
		},
		"approval for everybody's large floods": {
			policies: first(inventory.Policy{MinRate: 100 * gbps, Mode: inventory.ModeApprove, Action: discards}), covered: true,
		},
		"a condition on the signal alone": {
			policies: policies{{Name: "all", When: "signal.confidence == 0.0 || attack.confidence >= 0.5", Action: discards}, asks}, covered: true,
		},
		"a later policy that asks":       {policies: policies{asks}, covered: true},
		"only the later policy applies":  {policies: policies{exceptC1, asks}},
		"no policy applies":              {policies: policies{exceptC1}},
		"its own discard may not be met": {policies: append(first(inventory.Policy{Customers: c1, MinRate: gbps, Action: discards}), exceptC1, asks)},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, true)
			// The provider accepts 20 rules.
			n.mustApply(t, providerPeer(25))
			for _, p := range test.policies {
				n.mustApply(t, p)
			}
			// The 24 even customers from c0 to c46 are attacked, and the circuit is full for two
			// seconds. Customer cN owns 10.0.N.0/24, so c1 and c33 lie between victims.
			n.attackCustomers(2, 48, 2)
			n.attackCustomers(0, 1, 1)
			n.run(2, 10*gbps)
			if got := n.filters("10.0.1.5"); got != test.covered || !n.filters("10.0.33.5") {
				t.Errorf("the provider has rules for %s: c1 is covered = %t, want %t, and c33 covered", n.destinations(), got, test.covered)
			}
		})
	}
}
