package decide_test

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// TestDisplacedFloodReturnsWithoutNewReport checks that a flood that is reported only once gets its
// rule back if the circuit stays full after it has made room for a newer victim.
func TestDisplacedFloodReturnsWithoutNewReport(t *testing.T) {
	for name, afterwards := range map[string]func(*network){
		"the circuit stays full": func(n *network) { n.run(16, 10*gbps) },
		"the flood pauses first": func(n *network) {
			n.run(20, 2*gbps)
			n.run(16, 10*gbps)
		},
		"new victims keep coming": func(n *network) {
			for i := range 2 {
				n.attack(fmt.Sprintf("10.0.%d.10/32", 20+i), ntpFlood, gbps)
				n.run(8, 10*gbps)
			}
		},
		"the leader changes": func(n *network) {
			clear(n.reports)
			n.relieved = time.Time{}
			n.run(16, 10*gbps)
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, false)
			n.attack("10.0.0.10/32", ntpFlood, 9*gbps)
			for i := 1; i <= 8; i++ {
				n.run(1, 10*gbps)
				n.run(20, 2*gbps)
				n.attack(fmt.Sprintf("10.0.%d.10/32", i), ntpFlood, gbps)
			}
			n.run(1, 10*gbps)
			if n.filters("10.0.0.10") {
				t.Fatalf("the provider has rules for %s, want the first victim displaced", n.destinations())
			}
			afterwards(n)
			if !n.filters("10.0.0.10") {
				t.Errorf("the provider has rules for %s, want one for 10.0.0.10 again", n.destinations())
			}
		})
	}
}

// TestOutdatedReportsStartNoMergedRule checks that attacks that were reported well before ordinary
// traffic fills the circuit count neither as a carpet nor as a moving flood.
func TestOutdatedReportsStartNoMergedRule(t *testing.T) {
	for name, prepare := range map[string]func(*network){
		"a carpet ten minutes ago": func(n *network) {
			n.carpet()
			n.now = n.now.Add(10 * time.Minute)
		},
		"a carpet that did not fill the circuit": func(n *network) {
			n.carpet()
			n.run(30, 8*gbps)
		},
		"two old attacks and a new one": func(n *network) {
			for i := range 3 {
				n.now = n.now.Add(10 * time.Minute)
				n.attack(fmt.Sprintf("10.0.%d.10/32", 20*i), ntpFlood, gbps)
			}
		},
	} {
		n := newNetwork(t, true)
		prepare(n)
		n.run(3, 10*gbps)
		for _, r := range n.s.MergedRules() {
			t.Errorf("%s: got %s, want no merged rule", name, r)
		}
	}
}

// expectHeld ends all attacks, as a detector does when the provider hides them, and checks that the
// provider's rules stay the same for 29 minutes.
func (n *network) expectHeld() {
	n.t.Helper()
	want := n.destinations()
	for i := 1; i <= n.attacks; i++ {
		n.decide(end(fmt.Sprint("a", i), 2))
	}
	for minute := 1; minute < 30; minute++ {
		n.now = n.now.Add(time.Minute - time.Second)
		n.run(1, 2*gbps)
		n.expectDestinations(fmt.Sprint("minute ", minute), want)
	}
}

// TestMergedRuleOutlastsEarlierHolds checks that a merged rule does not shrink when the holds of
// victims end that were offloaded long before it. Without baselines, it depends on each victim.
func TestMergedRuleOutlastsEarlierHolds(t *testing.T) {
	n := newNetwork(t, true)
	n.baseline = func(inventory.CustomerID, flowspec.Match) policy.BaselineEffect { return policy.BaselineUnknown }
	n.attackCustomers(0, 8, 1)
	n.run(1, 10*gbps)
	n.now = n.now.Add(25 * time.Minute)
	n.attackCustomers(8, 16, 1)
	n.run(1, 10*gbps)
	n.expectDestinations("after the flood has grown", "10.0.0.0/20")
	n.expectHeld()
}

// TestMergedRuleHoldsAllItsVictims checks that a merged rule does not shrink when the attacks end
// that it hides, even if it has more victims than one decision otherwise offloads.
func TestMergedRuleHoldsAllItsVictims(t *testing.T) {
	n := newNetwork(t, true)
	n.baseline = func(inventory.CustomerID, flowspec.Match) policy.BaselineEffect { return policy.BaselineUnknown }
	for i := range 96 {
		n.attack(fmt.Sprintf("10.0.%d.%d/25", i/2, i%2*128), ntpFlood, gbps)
	}
	n.run(1, 10*gbps)
	n.expectDestinations("at full load", mergedCarpet)
	n.expectHeld()
}

// addLinks gives each of the customers a link at the end of its IPv4 prefix.
func (n *network) addLinks(customers ...int) {
	n.t.Helper()
	for _, i := range customers {
		c := numberedCustomer(i)
		c.Links = []inventory.Link{{Prefix: pfx(fmt.Sprintf("10.0.%d.252/30", i)), State: inventory.LinkClean}}
		n.mustApply(n.t, c)
	}
}

// filteredAddresses returns the number of addresses that the provider's rules reach. It fails the
// test if one of them is protected.
func (n *network) filteredAddresses() float64 {
	n.t.Helper()
	var all []netip.Prefix
	for _, rule := range n.providerRules() {
		destination, _ := rule.Match.Destination()
		if len(n.s.ProtectedOverlapping(destination)) > 0 {
			n.t.Fatalf("rule %s reaches protected space", rule)
		}
		all = append(all, destination)
	}
	return policy.AddressCount(all)
}

// TestFragmentedCoverUsesQuotaForLargestParts checks that a carpet over prefixes with links inside
// gets the largest parts that fit into the quota. The victims are detected in two steps, and no
// step may reduce what the provider filters.
func TestFragmentedCoverUsesQuotaForLargestParts(t *testing.T) {
	n := newNetwork(t, true)
	n.addLinks(0, 16, 32, 48, 5, 21)
	n.attackCustomers(0, 48, 1)
	n.run(20, 10*gbps)
	before := n.filteredAddresses()
	n.attackCustomers(48, 64, 1)
	for second := range 20 {
		n.run(1, 10*gbps)
		if got := n.filteredAddresses(); got < before {
			t.Fatalf("second %d: the provider filters %.0f addresses (%s), want at least %.0f as before", second, got, n.destinations(), before)
		}
	}
	// The largest parts are four /21s, two /22s and two /23s.
	if got, want := n.filteredAddresses(), 4*2048+2*1024+2*512.0; got != want {
		t.Errorf("the provider filters %.0f addresses (%s), want %.0f", got, n.destinations(), want)
	}
}

// TestFragmentsDoNotKeepMergedRuleFromGrowing checks that small parts for which the provider has no
// room give way, within max_pieces, when a moving flood reaches space without links.
func TestFragmentsDoNotKeepMergedRuleFromGrowing(t *testing.T) {
	n := newNetwork(t, true)
	n.addLinks(0, 4, 8, 12, 16, 20)
	for _, victim := range []int{1, 30, 7, 40} {
		n.attack(fmt.Sprintf("10.0.%d.10/32", victim), ntpFlood, 5*gbps)
		n.run(2, 10*gbps)
		n.run(6, 2*gbps)
	}
	if n.filteredAddresses() < 2*4096 || !n.filters("10.0.41.10") || !n.filters("10.0.60.10") {
		t.Errorf("the provider has rules for %s, want 10.0.32.0/20 and 10.0.48.0/20 among them", n.destinations())
	}
}

// TestRejectedMergedRuleIsQuarantined checks that a part of a merged rule that ends the provider's
// session is quarantined like any other rule, and that its victims' own rules take its place.
func TestRejectedMergedRuleIsQuarantined(t *testing.T) {
	n := newNetwork(t, true)
	n.carpet()
	n.run(2, 10*gbps)
	rules := n.providerRules()
	i := slices.IndexFunc(rules, func(r flowspec.Rule) bool { return r.Match.Reaches(pfx("10.0.16.0/20")) })
	request := &decide.QuarantineRuleRequest{Router: "peer-a", Key: rules[i].Match.Key(), Said: "code 3(update message error)"}
	n.asNode(func() { n.must(policy.Mitigated, reason.RuleQuarantined, request) })
	n.decide(&decide.LeaseRequest{})
	n.expectDestinations("during the quarantine", "10.0.0.0/20 10.0.18.0/24 10.0.21.0/24 10.0.24.0/24 10.0.27.0/24 10.0.30.0/24 10.0.32.0/20")
	n.decide(&decide.WithdrawAllRequest{})
	expectEqual(t, "quarantined rules after the withdrawal", 0, n.s.QuarantinedRuleCount())
}
