package decide_test

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestDisplacedProviderRuleReturnsWithoutNewReport checks that a flood that is reported only once
// gets its rule back if the circuit stays full after it has made room for a newer victim.
func TestDisplacedProviderRuleReturnsWithoutNewReport(t *testing.T) {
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
			// Eight newer victims, one after the other, fill the provider's quota of 8 rules.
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

// TestMergedRuleDoesNotShrinkWhenOlderOffloadsExpire checks that a merged rule does not shrink when
// the holds of victims end that were offloaded long before it. Without baselines, it depends on
// each victim.
func TestMergedRuleDoesNotShrinkWhenOlderOffloadsExpire(t *testing.T) {
	n := newNetwork(t, true)
	n.baseline = func(inventory.CustomerID, flowspec.Match) record.BaselineEffect { return record.BaselineUnknown }
	// The customers c0 to c7 get their own rules at the provider, which are held for 30 minutes.
	// After 25 minutes, attacks on c8 to c15 exceed the quota and cause the merge.
	n.attackCustomers(0, 8, 1)
	n.run(1, 10*gbps)
	n.now = n.now.Add(25 * time.Minute)
	n.attackCustomers(8, 16, 1)
	n.run(1, 10*gbps)
	n.expectDestinations("after the flood has grown", "10.0.0.0/20")
	n.expectHeld()
}

// TestMergedRuleDoesNotShrinkWhenHiddenAttacksEnd checks that a merged rule does not shrink when
// the attacks end that it hides, even if it has more victims than one decision otherwise offloads.
func TestMergedRuleDoesNotShrinkWhenHiddenAttacksEnd(t *testing.T) {
	n := newNetwork(t, true)
	n.baseline = func(inventory.CustomerID, flowspec.Match) record.BaselineEffect { return record.BaselineUnknown }
	// Both halves of 48 customers' prefixes are attacked. One decision normally offloads at most 64
	// mitigations.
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
	n.addLinksOf("10.0.%d.252/30", customers...)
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
	return record.AddressCount(all)
}

// TestSplitMergedRuleUsesQuotaForLargestPrefixes checks that a carpet over prefixes with links
// inside gets the largest parts that fit into the quota. The victims are detected in two steps, and
// no step may reduce what the provider filters.
func TestSplitMergedRuleUsesQuotaForLargestPrefixes(t *testing.T) {
	n := newNetwork(t, true)
	// Each link splits its /20 into many prefixes, and the provider accepts only 8 rules.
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

// TestMergedRuleDropsSmallPrefixesToGrow checks that small parts for which the provider has no
// room give way, within max_pieces, when a moving flood reaches space without links.
func TestMergedRuleDropsSmallPrefixesToGrow(t *testing.T) {
	n := newNetwork(t, true)
	// The links split the first two /20s into many small prefixes. The last victim, c40, lies in
	// the space beyond them.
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

// addLinksOf gives each of the customers the link whose prefix the format makes of its number.
func (n *network) addLinksOf(format string, customers ...int) {
	n.t.Helper()
	for _, i := range customers {
		c := numberedCustomer(i)
		c.Links = []inventory.Link{{Prefix: pfx(fmt.Sprintf(format, i)), State: inventory.LinkClean}}
		n.mustApply(n.t, c)
	}
}

// linkLayout holds the match of a flood, and the formats of a numbered customer's prefix and link.
type linkLayout struct{ match, official, link string }

func linkLayouts() map[string]linkLayout {
	const ipv6Flood = "ipv6 proto udp sport 123 len 488"
	return map[string]linkLayout{
		"IPv4":           {ntpFlood, "10.0.%d.0/24", "10.0.%d.252/30"},
		"IPv6 with /64":  {ipv6Flood, "2001:db8:%x::/48", "2001:db8:%x:ffff::/64"},
		"IPv6 with /127": {ipv6Flood, "2001:db8:%x::/48", "2001:db8:%x:ffff::/127"},
	}
}

// filteredCustomers returns the number of addresses that the provider's rules reach, in units of one
// customer's prefix.
func (n *network) filteredCustomers(l linkLayout) float64 {
	n.t.Helper()
	return n.filteredAddresses() / record.AddressCount(pfxs(fmt.Sprintf(l.official, 0)))
}

// TestSingleVictimsDoNotDisplaceMultiVictimPrefixes checks that parts with two victims keep the
// quota when the single victims that it has no room for are measured at a higher rate, merely
// because the circuit drops less. A victim whose attack is really much larger must still get a
// rule.
func TestSingleVictimsDoNotDisplaceMultiVictimPrefixes(t *testing.T) {
	for name, l := range linkLayouts() {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, true)
			// Each group of four customers has a pair of victims, a single victim and a link.
			for first := 0; first < 32; first += 4 {
				n.addLinksOf(l.link, first+3)
				for i := first; i < first+3; i++ {
					n.attack(fmt.Sprintf(l.official, i), l.match, gbps/4)
				}
			}
			n.run(2, 10*gbps)
			// The eight pairs fill the quota. M3, M6 and so on are the single victims, and each is
			// now reported above the 0.5 Gbps of a pair.
			for id := record.MitigationID(3); id <= 24; id += 3 {
				n.reports[id] = record.AttackReport{ID: id, At: n.now, Rate: 0.7 * gbps}
			}
			n.run(2, 10*gbps)
			if got := n.filteredCustomers(l); got != 16 {
				t.Errorf("the provider filters %v customers (%s), want the 16 in pairs", got, n.destinations())
			}
			// M3 mitigates the attack on c2.
			n.reports[3] = record.AttackReport{ID: 3, At: n.now, Rate: 5 * gbps}
			n.run(1, 10*gbps)
			if large := pfx(fmt.Sprintf(l.official, 2)); !n.filters(large.Addr().String()) {
				t.Errorf("the provider has rules for %s, want one for %s", n.destinations(), large)
			}
		})
	}
}

// TestFormerVictimsYieldProviderQuotaToWidePrefixes checks that the narrow rules for the former
// victims of a moving flood do not take the quota from the wide parts of its merged rule.
func TestFormerVictimsYieldProviderQuotaToWidePrefixes(t *testing.T) {
	for name, l := range linkLayouts() {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, true)
			// The widest parts have four customers, and each victim lies outside them.
			n.addLinksOf(l.link, 7, 15, 23, 31, 39, 47, 55, 63)
			for _, victim := range []int{6, 62, 30, 14, 46, 22, 54, 38} {
				n.attack(fmt.Sprintf(l.official, victim), l.match, 5*gbps)
				n.run(2, 10*gbps)
				if present := pfx(fmt.Sprintf(l.official, victim)); !n.filters(present.Addr().String()) {
					t.Fatalf("the provider has rules for %s, want one for %s", n.destinations(), present)
				}
				n.now = n.now.Add(17 * time.Second)
				n.run(1, 2*gbps)
			}
			// The present victim and the holder of the merged rule keep one rule each.
			if got := n.filteredCustomers(l); got != 2+6*4 {
				t.Errorf("the provider filters %v customers (%s), want 26", got, n.destinations())
			}
		})
	}
}

// TestMergedRuleNeedsTheFloodOnItsCircuit checks that a circuit gets a merged rule, while another one
// is full too, only if its samples show the flood or, without samples, if it filled with the flood.
func TestMergedRuleNeedsTheFloodOnItsCircuit(t *testing.T) {
	// The fields seenAt and absentAt name the upstreams whose flow samples show or lack the flood.
	// The circuit under test is that of transit-a, and 10 Gbps fills either circuit.
	own := []string{"transit-a"}
	for name, row := range map[string]struct {
		before, other    flowspec.BytesPerSecond // loads of this circuit before the flood, and of the other
		seenAt, absentAt []string
		want             bool
	}{
		"busy before the flood":            {before: 10 * gbps, other: 10 * gbps},
		"busy, and the samples show it":    {before: 10 * gbps, other: 10 * gbps, seenAt: own, want: true},
		"filled with the flood":            {before: 4 * gbps, other: 10 * gbps, want: true},
		"filled, but the samples lack it":  {before: 4 * gbps, other: 10 * gbps, absentAt: own},
		"the only full circuit":            {before: 10 * gbps, other: 4 * gbps, want: true},
		"the other circuit takes it whole": {before: 10 * gbps, other: 4 * gbps, absentAt: own},
	} {
		n := newNetwork(t, true)
		n.mustApply(t, &inventory.Upstream{Name: "transit-b", ASN: 64511, Capacity: 10 * gbps})
		n.run(1, 4*gbps)
		n.now = n.now.Add(time.Minute)
		n.run(1, row.before)
		n.amend = func(r *decide.OffloadRequest) {
			r.Loads = append(r.Loads, record.LinkLoad{Upstream: "transit-b", Rate: row.other, At: n.now})
			for i := range r.Baselines {
				r.Baselines[i].SeenAt = row.seenAt
				r.Baselines[i].AbsentAt = row.absentAt
			}
		}
		n.carpet()
		n.run(3, 10*gbps)
		if got := n.destinations() == mergedCarpet; got != row.want {
			t.Errorf("%s: the provider has rules for %s, want a merged rule: %t", name, n.destinations(), row.want)
		}
	}
}

// quarantinedCarpet returns a network with a merged carpet, whose part for 10.0.16.0/20 has ended the
// provider's session.
func quarantinedCarpet(t *testing.T) *network {
	t.Helper()
	n := newNetwork(t, true)
	n.carpet()
	n.run(2, 10*gbps)
	rules := n.providerRules()
	i := slices.IndexFunc(rules, func(r flowspec.Rule) bool { return r.Match.Reaches(pfx("10.0.16.0/20")) })
	request := &decide.QuarantineRuleRequest{Router: "peer-a", Key: rules[i].Match.Key(), Said: "code 3(update message error)"}
	n.asNode(func() { n.must(record.Mitigated, reason.RuleQuarantined, request) })
	return n
}

// TestRejectedMergedRuleIsQuarantined checks that a part of a merged rule that ends the provider's
// session is quarantined like any other rule, and that its victims' own rules take its place.
func TestRejectedMergedRuleIsQuarantined(t *testing.T) {
	n := quarantinedCarpet(t)
	n.decide(&decide.LeaseRequest{})
	// The victims inside the quarantined 10.0.16.0/20 are c18, c21, c24, c27 and c30.
	n.expectDestinations("during the quarantine", "10.0.0.0/20 10.0.18.0/24 10.0.21.0/24 10.0.24.0/24 10.0.27.0/24 10.0.30.0/24 10.0.32.0/20")
	n.decide(&decide.WithdrawAllRequest{})
	expectEqual(t, "quarantined rules after the withdrawal", 0, n.s.QuarantinedRuleCount())
}

// TestProviderQuarantineDoesNotDependOnDerivedRules checks that a quarantine outlasts its merged rule
// while mitigations are offloaded. Nodes must prune it alike, whatever rules their profiles yield.
func TestProviderQuarantineDoesNotDependOnDerivedRules(t *testing.T) {
	n := quarantinedCarpet(t)
	n.mustApply(t, mergingUpstream(false))
	expectEqual(t, "quarantined rules without the merged rule", 1, n.s.QuarantinedRuleCount())
}

// TestReleaseOfMergedRuleIsRecorded checks that releasing a quarantined part of a merged rule sends
// it to the provider again, and is recorded in the history of M16, which holds the rule.
func TestReleaseOfMergedRuleIsRecorded(t *testing.T) {
	n := quarantinedCarpet(t)
	n.must(record.Ended, reason.RuleReleased, &decide.ReleaseRulesRequest{Router: "peer-a"})
	n.expectDestinations("after the release", mergedCarpet)
	history := n.mitigation(16).History
	expectEqual(t, "last event of the holder", record.EventLetIn, history[len(history)-1].What)
}
