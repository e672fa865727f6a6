package decide_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

const ntpFlood = "ipv4 proto udp sport 123 len 468"

// network is a world with the customers c0 to c63, of which cN owns 10.0.N.0/24 and
// 2001:db8:N::/48. Its provider has room for eight rules. It plays the part of the leader.
type network struct {
	*world
	t       *testing.T
	reports map[record.MitigationID]record.AttackReport
	attacks int
	// relieved is the time of the last load that did not fill the circuit.
	relieved time.Time
	// baseline returns the result of a baseline check. By default every baseline is spared.
	baseline func(inventory.CustomerID, flowspec.Match) record.BaselineEffect
	// amend, if it is set, changes each request that run submits.
	amend func(*decide.OffloadRequest)
}

func numberedCustomer(n int) *inventory.Customer {
	return &inventory.Customer{ID: inventory.CustomerID(fmt.Sprint("c", n)), Official: pfxs(fmt.Sprintf("10.0.%d.0/24", n), fmt.Sprintf("2001:db8:%x::/48", n))}
}

func mergingUpstream(merge bool) *inventory.Upstream {
	return &inventory.Upstream{Name: "transit-a", ASN: 64510, Capacity: 10 * gbps, FlowSpec: []string{"peer-a"}, MergeRules: merge}
}

// newNetwork returns a network with a 10 Gbps circuit to the provider. If merge is true, the rules
// for several victims may be merged into wider ones for the provider. The safeguards limit those to
// a /20 or a /40, so that a flood needs several.
func newNetwork(t *testing.T, merge bool) *network {
	t.Helper()
	n := newDefaultNetwork(t, merge)
	n.mustApply(t, safeguardsWith(limitDiscards))
	return n
}

func limitDiscards(sg *inventory.Safeguards) {
	sg.Widest.Discard = inventory.Widths{IPv4: 20, IPv6: 40}
}

// newDefaultNetwork is like newNetwork, but keeps the default safeguards.
func newDefaultNetwork(t *testing.T, merge bool) *network {
	t.Helper()
	n := &network{world: &world{t: t, s: policy.NewState(), now: noon(), by: "operator/alice"}, t: t, reports: map[record.MitigationID]record.AttackReport{}}
	n.baseline = func(inventory.CustomerID, flowspec.Match) record.BaselineEffect { return record.BaselineSpared }
	n.must(record.Merged, reason.Finalized, &decide.FinalizeRequest{Level: policy.LevelMax})
	docs := []inventory.Document{
		router("edge-1", "edge", "127.0.0.11", 3000, flowspec.IPv4, flowspec.IPv6), providerPeer(10), mergingUpstream(merge),
		&inventory.Policy{Name: "all", Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour},
	}
	for i := range 64 {
		docs = append(docs, numberedCustomer(i))
	}
	n.mustApply(t, docs...)
	return n
}

// attack reports a flood with the given match and rate on the target.
func (n *network) attack(target, match string, rate flowspec.BytesPerSecond) {
	n.t.Helper()
	parsed, err := flowspec.ParseMatch(match)
	if err != nil {
		n.t.Fatal(err)
	}
	n.attacks++
	d := n.decide(signal(fmt.Sprint("a", n.attacks), 1, attack.VectorUDPFlood, pfxs(target), func(s *attack.Signal) {
		s.Signatures = []attack.Signature{{Match: parsed}}
	}))
	if id := d.Verdict.Mitigation; id != 0 {
		n.reports[id] = record.AttackReport{ID: id, At: n.now, Rate: rate}
	}
}

// attackCustomers attacks the IPv4 prefixes of the customers with the numbers first, first+step and
// so on, below the limit.
func (n *network) attackCustomers(first, limit, step int) {
	for i := first; i < limit; i += step {
		n.attack(fmt.Sprintf("10.0.%d.0/24", i), ntpFlood, gbps)
	}
}

// carpet attacks the IPv4 prefix of every third customer from c0 to c45.
func (n *network) carpet() { n.attackCustomers(0, 48, 3) }

// run lets the given number of seconds pass, in each of which the leader decides on offloads with
// the given load.
func (n *network) run(seconds int, load flowspec.BytesPerSecond) {
	for range seconds {
		measured := n.transitLoad(load)
		if !n.s.Fills(measured) {
			n.relieved = n.now
		}
		measured.Relieved = n.relieved
		r := &decide.OffloadRequest{Loads: []record.LinkLoad{measured}, Baselines: decide.WantedBaselineChecks(n.s)}
		for m := range n.s.Active() {
			if report, ok := n.reports[m.ID]; ok && m.Phase == record.Active {
				r.Reports = append(r.Reports, report)
			}
		}
		for _, check := range r.Baselines {
			for i, wanted := range check.Customers {
				c, _ := n.s.Customer(wanted.Customer)
				check.Customers[i] = record.Coverage{Customer: c.ID, Prefixes: c.Official, Baseline: n.baseline(c.ID, check.Match)}
			}
		}
		if n.amend != nil {
			n.amend(r)
		}
		n.decide(&decide.ExpireRequest{})
		n.decide(r)
		n.now = n.now.Add(time.Second)
	}
}

func (n *network) destinations() string {
	var all []netip.Prefix
	for _, rule := range n.providerRules() {
		destination, _ := rule.Match.Destination()
		all = append(all, destination)
	}
	slices.SortFunc(all, netip.Prefix.Compare)
	return strings.Trim(fmt.Sprint(all), "[]")
}

func (n *network) expectDestinations(when, want string) {
	n.t.Helper()
	if got := n.destinations(); got != want {
		n.t.Fatalf("%s: the provider has rules for %q, want %q", when, got, want)
	}
}

// filters reports whether one of the provider's rules reaches the address.
func (n *network) filters(address string) bool {
	a := netip.MustParseAddr(address)
	return slices.ContainsFunc(n.providerRules(), func(r flowspec.Rule) bool { return r.Match.Reaches(netip.PrefixFrom(a, a.BitLen())) })
}

const mergedCarpet = "10.0.0.0/20 10.0.16.0/20 10.0.32.0/20"

// TestProviderRulesAreMergedOnlyWhileCircuitIsFull checks that a carpet beyond the quota becomes a
// few rules once the circuit is full, and that the record names the customers that are not
// attacked.
func TestProviderRulesAreMergedOnlyWhileCircuitIsFull(t *testing.T) {
	n := newNetwork(t, true)
	// The carpet attacks 16 of the 48 customers in three /20s, and the provider accepts 8 rules.
	// Each call of run lets some seconds pass at the given load of the 10 Gbps circuit.
	n.carpet()
	n.run(3, 8*gbps)
	n.expectDestinations("below 90 % load", "")
	n.run(2, 10*gbps)
	n.expectDestinations("at full load", mergedCarpet)
	for holder, r := range n.s.MergedRules() {
		if got := len(r.Bystanders()); got != 32 {
			t.Errorf("the merged rule has %d bystanders, want 32", got)
		}
		if notes := strings.Join(holder.RouteNotes(), "\n"); !strings.Contains(notes, "not attacked: c1, ") {
			t.Errorf("notes of M%d = %q, want the bystanders", holder.ID, notes)
		}
	}
	if got := n.s.OffloadedCount(); got != 16 {
		t.Errorf("%d mitigations are offloaded, want all 16", got)
	}
	before := n.s.Index()
	if n.run(60, 10*gbps); n.s.Index() != before {
		t.Errorf("a steady minute wrote %d log entries, want none", n.s.Index()-before)
	}
}

// TestRulesAreNotMergedWithoutNeed checks that no merged rule starts without merge_rules, during a
// freeze, if the rules fit into the quota, or if small attacks coincide with an evening peak.
func TestRulesAreNotMergedWithoutNeed(t *testing.T) {
	for name, prepare := range map[string]func(*network){
		"merge_rules is off": func(n *network) {
			n.mustApply(n.t, mergingUpstream(false))
			n.carpet()
		},
		"the cluster is frozen": func(n *network) {
			n.carpet()
			n.decide(&decide.FreezeRequest{})
		},
		"the rules fit": func(n *network) {
			for i := range 8 {
				n.attack(fmt.Sprintf("10.0.%d.0/24", 2*i), ntpFlood, gbps)
			}
		},
		"an evening peak": func(n *network) {
			for i := range 20 {
				n.attack(fmt.Sprintf("10.0.%d.0/24", i), ntpFlood, gbps/100)
				n.run(6, 10*gbps)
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

// TestMergedRuleOutlastsAttacksAndReturnsIfTheyResume checks that a merged rule outlasts the
// apparent end of its attacks for 30 minutes, and returns for twice as long if the flood returns
// during the probe.
func TestMergedRuleOutlastsAttacksAndReturnsIfTheyResume(t *testing.T) {
	n := newNetwork(t, true)
	for _, hold := range []time.Duration{30 * time.Minute, time.Hour} {
		first := n.attacks + 1
		n.carpet()
		n.run(2, 10*gbps)
		for i := first; i <= n.attacks; i++ {
			n.decide(end(fmt.Sprint("a", i), 2))
		}
		// Two seconds of the hold have passed, so this is one second before its end.
		n.now = n.now.Add(hold - 3*time.Second)
		n.run(1, 2*gbps)
		n.expectDestinations(fmt.Sprint("just before the end of a hold of ", hold), mergedCarpet)
		n.run(2, 2*gbps)
		n.expectDestinations("during the probe", "")
	}
}

// TestMovingFloodKeepsOneMergedRule checks that the third victim of a moving flood gets a merged
// rule for the space between the victims, in either family, and that the rule grows if the flood
// leaves that space.
func TestMovingFloodKeepsOneMergedRule(t *testing.T) {
	// Each step is a new victim and the destinations that the provider must then have. The flood
	// fills the circuit for two seconds, and the load is low for the next six.
	for match, steps := range map[string][][2]string{
		ntpFlood: {
			{"10.0.1.10/32", "10.0.1.10/32"},
			{"10.0.30.10/32", "10.0.1.10/32 10.0.30.10/32"},
			{"10.0.7.10/32", "10.0.0.0/20 10.0.16.0/20"},
			{"10.0.40.10/32", mergedCarpet + " 10.0.48.0/20"},
		},
		"ipv6 proto udp sport 123 len 488": {
			{"2001:db8:1::1/128", "2001:db8:1::1/128"},
			{"2001:db8:3e::1/128", "2001:db8:1::1/128 2001:db8:3e::1/128"},
			{"2001:db8:7::1/128", "2001:db8::/42"},
		},
	} {
		n := newNetwork(t, true)
		for _, step := range steps {
			n.attack(step[0], match, 5*gbps)
			n.run(2, 10*gbps)
			n.run(6, 2*gbps)
			n.expectDestinations("after the attack on "+step[0], step[1])
		}
	}
}

// TestMergedRuleUsesTheMatchThatSparesMostCustomers checks that victims with slightly different
// matches share one merged rule, with the one of their matches that harms no baseline.
func TestMergedRuleUsesTheMatchThatSparesMostCustomers(t *testing.T) {
	const wide, narrow = "ipv4 proto udp len 1028", "ipv4 proto udp sport 444-65535 len 1028"
	n := newNetwork(t, true)
	// The wide match, which most victims have, would harm the normal traffic of the bystander c1.
	n.baseline = func(id inventory.CustomerID, match flowspec.Match) record.BaselineEffect {
		if _, hasPorts := match.Component(flowspec.SourcePort); id == "c1" && !hasPorts {
			return record.BaselineHarmed
		}
		return record.BaselineSpared
	}
	for i := range 16 {
		n.attack(fmt.Sprintf("10.0.%d.0/24", 3*i), []string{narrow, wide, wide}[i%3], gbps)
	}
	n.run(3, 10*gbps)
	var got []string
	for _, r := range n.s.MergedRules() {
		got = append(got, fmt.Sprint(r.Destinations, r.Match.Takes(flowspec.SourcePort)[0].Lo))
	}
	expectEqual(t, "destinations and lowest source port", []string{"[" + mergedCarpet + "] 444"}, got)
}

// TestMergedRuleSparesNormalTrafficOfNonVictims checks that a customer that is not attacked is
// covered only if the match is known to spare its baseline, and that adjacent victims are merged
// without baselines.
func TestMergedRuleSparesNormalTrafficOfNonVictims(t *testing.T) {
	for _, effect := range []record.BaselineEffect{record.BaselineUnknown, record.BaselineHarmed} {
		n := newNetwork(t, true)
		n.baseline = func(inventory.CustomerID, flowspec.Match) record.BaselineEffect { return effect }
		// The customers c0 to c14 are attacked, so the rules must stop short of c15's 10.0.15.0/24.
		for i := range 16 {
			if i != 15 {
				n.attack(fmt.Sprintf("10.0.%d.0/24", i), ntpFlood, gbps)
			}
		}
		n.run(3, 10*gbps)
		n.expectDestinations(fmt.Sprint("with baseline effect ", effect), "10.0.0.0/21 10.0.8.0/22 10.0.12.0/23 10.0.14.0/24")
	}
}

// changesForCustomer returns requests, by description, after each of which a merged NTP rule must
// not reach address 10.0.N.5 of the customer with the number n.
func changesForCustomer(n int) map[string]decide.Request {
	host := pfx(fmt.Sprintf("10.0.%d.5/32", n))
	id := numberedCustomer(n).ID
	changed := func(change func(*inventory.Customer)) decide.Request {
		c := numberedCustomer(n)
		change(c)
		return applyOf(c)
	}
	match, _ := flowspec.ParseMatch("ipv4 proto udp sport 123")
	return map[string]decide.Request{
		"a link": changed(func(c *inventory.Customer) {
			c.Links = []inventory.Link{{Prefix: netip.PrefixFrom(host.Addr(), 30).Masked(), State: inventory.LinkClean}}
		}),
		"a service": changed(func(c *inventory.Customer) {
			c.Services = []attack.Service{{Prefixes: []netip.Prefix{host}, Protocol: attack.ProtoUDP, Ports: []flowspec.Range{{Lo: 123, Hi: 123}}}}
		}),
		"an opt-out":           changed(func(c *inventory.Customer) { c.Mitigation = inventory.ConsentManual }),
		"a manual vector":      changed(func(c *inventory.Customer) { c.ManualVectors = []attack.Vector{attack.VectorNTPAmplification} }),
		"observe mode":         changed(func(c *inventory.Customer) { c.Detection.Mode = inventory.DetectionObserve }),
		"the observe command":  &decide.SetModeRequest{Mode: inventory.DetectionObserve, Customers: []string{string(id)}},
		"a protected block":    applyOf(&inventory.ProtectedBlock{Name: string(id), Kind: inventory.BlockResolver, Prefixes: []netip.Prefix{host}}),
		"a policy that asks":   applyOf(&inventory.Policy{Name: string(id), Priority: 1, Customers: []inventory.CustomerID{id}, Mode: inventory.ModeApprove, Action: attack.Action{Kind: attack.Discard}}),
		"a policy that limits": applyOf(&inventory.Policy{Name: string(id), Priority: 1, Customers: []inventory.CustomerID{id}, Action: rateOf(1e6)}),
		"an exception":         &decide.AddExceptionRequest{Targets: []netip.Prefix{host}, Matches: []flowspec.Match{match}, Lifetime: 24 * time.Hour},
		"a withdrawal for all": &decide.WithdrawAllRequest{Customer: id},
		"its removal":          &decide.ApplyRequest{Deletes: []inventory.DocumentRef{numberedCustomer(n).Ref()}},
	}
}

// TestChangeToNonVictimRemovesItFromMergedRule checks that each change for a bystander removes it
// from the merged rule in the same decision, that a further flood does not add it again, and that
// the victims stay covered.
func TestChangeToNonVictimRemovesItFromMergedRule(t *testing.T) {
	for name, request := range changesForCustomer(1) {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, true)
			// The larger quota leaves room for the prefixes around the bystander c1 (10.0.1.0/24).
			// The customer c0 is a victim, and c46 is another bystander.
			peer := providerPeer(25)
			n.carpet()
			n.run(2, 10*gbps)
			n.mustApply(t, peer)
			if d := n.decide(request); len(d.Changes) == 0 {
				t.Fatalf("the request changed nothing: %+v %+v", d.Verdict, d.Violations)
			}
			if n.filters("10.0.1.5") || !n.filters("10.0.0.5") || !n.filters("10.0.46.5") {
				t.Fatalf("the provider has rules for %s, want all of the carpet except 10.0.1.5", n.destinations())
			}
			n.attackCustomers(48, 64, 1)
			if n.run(3, 10*gbps); n.filters("10.0.1.5") || !n.filters("10.0.63.5") {
				t.Errorf("after the flood grew, the provider has rules for %s, want 10.0.63.5 but not 10.0.1.5", n.destinations())
			}
		})
	}
}

// TestWithdrawalRemovesCustomerFromMergedRule checks that withdrawing the holder of a merged rule
// removes only that customer, and that withdrawing all mitigations or turning merge_rules off ends
// the rule.
func TestWithdrawalRemovesCustomerFromMergedRule(t *testing.T) {
	merged := func() *network {
		n := newNetwork(t, true)
		n.carpet()
		n.run(2, 10*gbps)
		return n
	}
	// M16 mitigates the last victim, c45, and holds the merged rule.
	n := merged()
	if len(n.mitigation(16).Merged) != 1 {
		t.Fatalf("M16 holds %d merged rules, want 1", len(n.mitigation(16).Merged))
	}
	n.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 16})
	n.expectDestinations("after the withdrawal for c45", "10.0.0.0/20 10.0.16.0/20 10.0.32.0/21 10.0.40.0/22 10.0.44.0/24 10.0.46.0/23")
	n.decide(&decide.WithdrawAllRequest{})
	n.expectDestinations("after the withdrawal of all", "")

	n = merged()
	n.mustApply(t, mergingUpstream(false))
	if n.filters("10.0.1.5") || len(n.providerRules()) != 8 {
		t.Errorf("without merge_rules, the provider has rules for %s, want those of eight victims", n.destinations())
	}
}

// TestMergedRuleObeysSafeguards checks that the three /20s of a merged rule are split or dropped to
// obey the limits on the width of a discard, the number of destinations, and the addresses that may
// be covered without approval.
func TestMergedRuleObeysSafeguards(t *testing.T) {
	for want, change := range map[string]func(*inventory.Safeguards){
		"[10.0.0.0/21 10.0.8.0/21 10.0.16.0/21 10.0.24.0/21 10.0.32.0/21 10.0.40.0/21]": func(sg *inventory.Safeguards) { sg.Widest.Discard.IPv4 = 21 },
		"[10.0.0.0/21 10.0.8.0/21]": func(sg *inventory.Safeguards) {
			sg.WidestIPv4 = 21
			sg.MaxPieces = 2
		},
		"[10.0.0.0/20 10.0.16.0/20]": func(sg *inventory.Safeguards) {
			limitDiscards(sg)
			sg.MaxPieces = 2
		},
		"[10.0.0.0/20]": func(sg *inventory.Safeguards) {
			sg.ApprovalAddresses = int(decide.BlastRadius(pfxs("10.0.0.0/20"), attack.Action{Kind: attack.Discard}))
		},
	} {
		n := newNetwork(t, true)
		n.mustApply(t, safeguardsWith(change))
		n.carpet()
		n.run(3, 10*gbps)
		var got string
		for _, r := range n.s.MergedRules() {
			got += fmt.Sprint(r.Destinations)
		}
		expectEqual(t, "destinations", want, got)
	}
}

// TestNewVictimReplacesOldestInProviderQuota checks that without merging, each new victim of a
// moving flood gets a rule in place of the oldest one, although its reported rate is lower.
func TestNewVictimReplacesOldestInProviderQuota(t *testing.T) {
	n := newNetwork(t, false)
	for i := range 30 {
		n.attack(fmt.Sprintf("10.0.%d.10/32", i), ntpFlood, 9*gbps-flowspec.BytesPerSecond(i)*gbps/10)
		n.run(1, 10*gbps)
		// The provider accepts 8 rules, which must be those of the latest victims.
		var want []string
		for victim := max(i-7, 0); victim <= i; victim++ {
			want = append(want, fmt.Sprintf("10.0.%d.10/32", victim))
		}
		n.expectDestinations(fmt.Sprint("after move ", i), strings.Join(want, " "))
		n.run(7, 2*gbps)
	}
	// The flood on the victim that made room last turns out to continue.
	n.reports[22] = record.AttackReport{ID: 22, At: n.now, Rate: 9 * gbps}
	if n.run(1, 10*gbps); !n.filters("10.0.21.10") {
		t.Errorf("the provider has rules for %s, want one for 10.0.21.10 again", n.destinations())
	}
}

// TestSteadyCarpetBombingKeepsItsProviderRules checks that the rules of a carpet beyond the quota
// are not exchanged merely because the provider hides the floods that it filters.
func TestSteadyCarpetBombingKeepsItsProviderRules(t *testing.T) {
	n := newNetwork(t, false)
	n.carpet()
	n.run(1, 10*gbps)
	want := n.destinations()
	// The provider has the rules of M1 to M8, so only the attacks of M9 to M16 are still reported.
	for range 12 {
		for id := record.MitigationID(9); id <= 16; id++ {
			n.reports[id] = record.AttackReport{ID: id, At: n.now, Rate: gbps}
		}
		n.run(10, 10*gbps)
		n.expectDestinations("while the other victims are still reported", want)
	}
}

// TestPropertyMergedRulesCoverOnlyPermittedAddresses plays random floods, loads and changes. After
// each step, no part of a merged rule may reach protected or unofficial space, exceed the quota or
// an aggregate, or reach an address that a change has ruled out or whose baseline it harms.
func TestPropertyMergedRulesCoverOnlyPermittedAddresses(t *testing.T) {
	seeds := uint64(60)
	if testing.Short() {
		seeds = 6
	}
	checked := 0
	for seed := range seeds {
		r := rand.New(rand.NewPCG(seed, 8))
		n := newDefaultNetwork(t, true)
		n.mustApply(t, &inventory.Network{Name: "own", Aggregates: pfxs("10.0.0.0/19", "10.0.32.0/19")})
		// The customers from c56 on are never attacked, and have no baseline or a harmed one.
		n.baseline = func(id inventory.CustomerID, _ flowspec.Match) record.BaselineEffect {
			switch id {
			case "c57":
				return record.BaselineUnknown
			case "c60":
				return record.BaselineHarmed
			}
			return record.BaselineSpared
		}
		forbidden := map[int]string{57: "no baseline", 60: "a harmed baseline"}
		for step := range 50 {
			switch customer := r.IntN(56); r.IntN(6) {
			case 0:
				changes := changesForCustomer(customer)
				delete(changes, "a withdrawal for all") // A later attack may undo this.
				delete(changes, "a policy that asks")   // These two leave a victim's own discards in force.
				delete(changes, "a policy that limits")
				name := slices.Sorted(maps.Keys(changes))[r.IntN(len(changes))]
				if forbidden[customer] == "" && len(n.decide(changes[name]).Changes) > 0 {
					forbidden[customer] = name
				}
			case 1:
				n.decide(&decide.WithdrawRequest{ID: record.MitigationID(1 + r.IntN(n.attacks+1))})
			case 2:
				n.decide(end(fmt.Sprint("a", 1+r.IntN(n.attacks+1)), 2))
				n.now = n.now.Add(time.Duration(r.IntN(600)) * time.Second)
			default:
				for range 1 + r.IntN(5) {
					n.attack(fmt.Sprintf("10.0.%d.%s", r.IntN(56), []string{"0/24", "10/32"}[r.IntN(2)]), ntpFlood, gbps)
				}
				n.run(1+r.IntN(7), []flowspec.BytesPerSecond{2 * gbps, 10 * gbps, 10 * gbps}[r.IntN(3)])
			}
			checked += n.checkMergedRules(fmt.Sprintf("seed %d, step %d", seed, step), forbidden)
		}
	}
	if checked == 0 {
		t.Error("no part of a merged rule was checked, want some")
	}
}

// checkMergedRules checks the provider's rules and returns the number of merged ones. The argument
// forbidden holds, by customer number, the reason why address 10.0.N.5 must get its NTP
// packets.
func (n *network) checkMergedRules(when string, forbidden map[int]string) (checked int) {
	n.t.Helper()
	if got := len(n.providerRules()); got > 8 {
		n.t.Fatalf("%s: the provider has %d rules, want at most 8", when, got)
	}
	peer, _ := n.s.Router("peer-a")
	for _, rule := range n.s.ProviderRules(peer) {
		destination, _ := rule.Rule.Match.Destination()
		if len(n.s.ProtectedOverlapping(destination)) > 0 || len(n.s.BeyondOfficial([]netip.Prefix{destination})) > 0 || destination.Bits() < 19 {
			n.t.Fatalf("%s: rule %s reaches protected or unofficial space, or is wider than an aggregate", when, rule.Rule)
		}
		if rule.Merged == nil {
			continue
		}
		checked++
		for customer, why := range forbidden {
			packet := flowspec.Packet{
				Src: netip.MustParseAddr("192.0.2.1"), Dst: netip.AddrFrom4([4]byte{10, 0, byte(customer), 5}),
				Protocol: attack.ProtoUDP, HasPorts: true, SrcPort: 123, DstPort: 123, Length: 468,
			}
			if rule.Rule.Match.Matches(&packet) {
				n.t.Fatalf("%s: merged rule %s covers c%d despite %s", when, rule.Rule, customer, why)
			}
		}
	}
	return checked
}
