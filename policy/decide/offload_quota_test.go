package decide_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// reportAgain renews the reports of the mitigations from first to last, with the given rate.
func (n *network) reportAgain(first, last record.MitigationID, rate flowspec.BytesPerSecond) {
	for id := first; id <= last; id++ {
		n.reports[id] = record.AttackReport{ID: id, At: n.now, Rate: rate}
	}
}

// discards reports whether the first of the provider's rules that matches a UDP packet, in the order
// of RFC 8955, is a discard.
func (n *network) discards(address string, sourcePort, destinationPort uint16) bool {
	packet := flowspec.Packet{
		Src: netip.MustParseAddr("192.0.2.1"), Dst: netip.MustParseAddr(address),
		Protocol: attack.ProtoUDP, HasPorts: true, SrcPort: sourcePort, DstPort: destinationPort, Length: 468,
	}
	rules := slices.DeleteFunc(n.providerRules(), func(r flowspec.Rule) bool { return !r.Match.Matches(&packet) })
	slices.SortFunc(rules, func(a, b flowspec.Rule) int { return flowspec.Compare(a.Match, b.Match) })
	return len(rules) > 0 && record.RateOf(&rules[0]) == 0
}

// leftOut returns the reasons why the provider of the full circuit lacks rules.
func (n *network) leftOut() string {
	u, _ := n.s.Upstream("transit-a")
	return strings.Join(n.s.RulesLeftOut(u, n.s.ProviderRouters(u)[0], true), "; ")
}

// TestMergedRuleIsAsWideAsTheAggregatesPermit checks the width under the default safeguards, and that
// new aggregates divide a rule that is in force.
func TestMergedRuleIsAsWideAsTheAggregatesPermit(t *testing.T) {
	n := newDefaultNetwork(t, true)
	n.carpet()
	n.run(2, 10*gbps)
	n.expectDestinations("without aggregates", "10.0.0.0/18")
	n.mustApply(t, &inventory.Network{Name: "own", Aggregates: pfxs("10.0.0.0/20", "10.0.16.0/20")})
	n.expectDestinations("with two aggregates", "10.0.0.0/20 10.0.16.0/20 10.0.32.0/19")
}

// TestOwnRuleIsDividedAtAggregates checks that the provider gets a rule for each registered prefix of
// a single victim.
func TestOwnRuleIsDividedAtAggregates(t *testing.T) {
	n := newDefaultNetwork(t, true)
	n.mustApply(t, &inventory.Customer{ID: "wide", Official: pfxs("10.1.0.0/23")}, &inventory.Network{Name: "own", Aggregates: pfxs("10.1.0.0/24", "10.1.1.0/24")})
	n.attack("10.1.0.0/23", ntpFlood, 9*gbps)
	n.run(1, 10*gbps)
	n.expectDestinations("at full load", "10.1.0.0/24 10.1.1.0/24")
}

// TestSingleRulesReturnIfMergedRuleBringsNoRelief checks that a merged rule is withdrawn only if its
// own flood keeps arriving, and not because something else fills the circuit.
func TestSingleRulesReturnIfMergedRuleBringsNoRelief(t *testing.T) {
	for name, row := range map[string]struct {
		reported  int // number of reports after the merge, ten seconds apart
		arrivals  []record.Arrival
		wantRules int
	}{
		"the flood keeps arriving":    {reported: 9, wantRules: 8},
		"the samples show it too":     {reported: 9, arrivals: []record.Arrival{{Upstream: "transit-a", Targets: pfxs("10.0.0.0/18")}}, wantRules: 8},
		"the samples do not show it":  {reported: 9, arrivals: []record.Arrival{{Upstream: "transit-a"}}, wantRules: 1},
		"the provider is a bit slow":  {reported: 3, wantRules: 1},
		"another flood fills it only": {wantRules: 1},
	} {
		n := newDefaultNetwork(t, true)
		n.amend = func(r *decide.OffloadRequest) {
			for i := range r.Baselines {
				r.Baselines[i].Arrivals = row.arrivals
			}
		}
		n.carpet()
		n.run(2, 10*gbps)
		for i := range 9 {
			if i < row.reported {
				n.reportAgain(1, 16, gbps)
			}
			n.run(10, 10*gbps)
		}
		if got := len(n.providerRules()); got != row.wantRules {
			t.Errorf("%s: the provider has rules for %s, want %d rules", name, n.destinations(), row.wantRules)
		}
	}
}

// TestQuotaGoesToTheVectorThatRunsNow checks that two vectors that take turns each get the quota
// when they return, although the other has the higher stored rate.
func TestQuotaGoesToTheVectorThatRunsNow(t *testing.T) {
	for _, merge := range []bool{false, true} {
		n := newDefaultNetwork(t, merge)
		// Each vector needs the whole quota of eight rules, merged or not.
		n.mustApply(t, safeguardsWith(func(sg *inventory.Safeguards) { sg.Widest.Discard.IPv4 = 24 }))
		ports := []uint16{123, 389}
		for pulse := range 5 {
			turn := pulse % 2
			rate := gbps / flowspec.BytesPerSecond(1+turn)
			for i := 0; i < 8 && pulse < 2; i++ {
				n.attack(fmt.Sprintf("10.0.%d.10/32", 8*turn+i), fmt.Sprint("ipv4 proto udp sport ", ports[turn]), rate)
			}
			n.reportAgain(record.MitigationID(8*turn+1), record.MitigationID(8*turn+8), rate)
			n.run(2, 10*gbps)
			for i := range 8 {
				if victim := fmt.Sprintf("10.0.%d.10", 8*turn+i); !n.discards(victim, ports[turn], 4000) {
					t.Fatalf("merging %t, pulse %d: the provider has rules for %s, want one for %s", merge, pulse, n.destinations(), victim)
				}
			}
			n.run(40, 4*gbps)
		}
	}
}

// TestEqualVictimsDoNotDisplaceEachOther checks that the provider's rules stay when the unfiltered
// victims of a carpet are measured higher, or are detected late. One that stands out gets a rule.
func TestEqualVictimsDoNotDisplaceEachOther(t *testing.T) {
	n := newDefaultNetwork(t, false)
	n.carpet()
	n.run(20, 10*gbps)
	want := n.destinations()
	n.reportAgain(9, 16, 3*gbps)
	n.attack("10.0.50.0/24", ntpFlood, 3*gbps)
	n.run(2, 10*gbps)
	n.expectDestinations("after the others were measured higher", want)
	if got, want := n.leftOut(), "peer-a does not get 9 rules: the quota of 8 rules is used up, and merge_rules is off"; got != want {
		t.Errorf("RulesLeftOut() = %q, want %q", got, want)
	}
	n.reportAgain(16, 16, 9*gbps)
	if n.run(1, 10*gbps); !n.filters("10.0.45.1") {
		t.Errorf("the provider has rules for %s, want one for the largest victim", n.destinations())
	}
}

// genericPeer returns a provider's router that cannot match the length of IPv6 packets.
func genericPeer() *inventory.Router {
	peer := providerPeer(10)
	peer.Profile = "generic"
	peer.AcceptUntested = true
	return peer
}

// TestWidenedRulesReturnSinglyIfMergedRuleBringsNoRelief checks the fallback for victims whose own
// rules the provider cannot take.
func TestWidenedRulesReturnSinglyIfMergedRuleBringsNoRelief(t *testing.T) {
	n := newDefaultNetwork(t, true)
	n.mustApply(t, genericPeer())
	for i := range 16 {
		n.attack(fmt.Sprintf("2001:db8:%x::/48", i), "ipv6 proto udp sport 389 len 1400", gbps)
	}
	n.run(2, 10*gbps)
	n.expectDestinations("at first", "2001:db8::/44")
	for range 12 {
		n.reportAgain(1, 16, gbps)
		n.run(10, 10*gbps)
	}
	if got := n.destinations(); strings.Count(got, "/48") != 8 {
		t.Errorf("the provider has rules for %s, want eight /48s", got)
	}
}

// TestRuleIsSentWithoutMissingComponentIfItSparesTheBaseline checks IPv6 rules with a packet length
// at a provider whose profile has none.
func TestRuleIsSentWithoutMissingComponentIfItSparesTheBaseline(t *testing.T) {
	for name, row := range map[string]struct {
		merge    bool
		victims  int
		baseline record.BaselineEffect
		want     string
	}{
		"one victim":             {true, 1, record.BaselineSpared, "2001:db8::/48"},
		"victims that fit":       {true, 2, record.BaselineSpared, "2001:db8::/48 2001:db8:3::/48"},
		"a carpet":               {true, 16, record.BaselineSpared, "2001:db8::/42"},
		"without merging":        {false, 2, record.BaselineSpared, "2001:db8::/48 2001:db8:3::/48"},
		"the baseline is harmed": {true, 2, record.BaselineHarmed, ""},
	} {
		t.Run(name, func(t *testing.T) {
			n := newDefaultNetwork(t, row.merge)
			n.mustApply(t, genericPeer())
			n.baseline = func(inventory.CustomerID, flowspec.Match) record.BaselineEffect { return row.baseline }
			for i := range row.victims {
				n.attack(fmt.Sprintf("2001:db8:%x::/48", 3*i), "ipv6 proto udp sport 389 len 1400", gbps)
			}
			n.run(3, 10*gbps)
			n.expectDestinations("at full load", row.want)
			if why := n.leftOut(); strings.Contains(why, "extra_matches") != (row.want == "") {
				t.Errorf("RulesLeftOut() = %q, want the remedy if and only if the provider has no rule", why)
			}
		})
	}
}

// TestRateLimitDoesNotUndoMergedRule checks that the provider still discards a flood toward a customer
// that gets a rate limit, whose longer destination would let it come first.
func TestRateLimitDoesNotUndoMergedRule(t *testing.T) {
	for match, wantLimit := range map[string]bool{ntpFlood: false, "ipv4 proto udp": true, "ipv4 proto udp dport 443": true} {
		n := newDefaultNetwork(t, true)
		n.carpet()
		n.run(2, 10*gbps)
		parsed, err := flowspec.ParseMatch(match)
		if err != nil {
			t.Fatal(err)
		}
		d := n.decide(&decide.StartRequest{Targets: pfxs("10.0.1.0/24"), Match: parsed, Action: rateOf(gbps / 10), AtOnce: "test"})
		if d.Verdict.Kind != record.Mitigated {
			t.Fatalf("cannot start the limit: %+v", d.Verdict)
		}
		n.run(2, 10*gbps)
		hasLimit := slices.ContainsFunc(n.providerRules(), func(r flowspec.Rule) bool { return record.RateOf(&r) > 0 })
		if !n.discards("10.0.1.5", 123, 443) || hasLimit != wantLimit {
			t.Errorf("limit on %q: the provider has %v, want the flood discarded, and a limit: %t", match, n.providerRules(), wantLimit)
		}
	}
}

// TestRateLimitDoesNotUndoWiderOwnRule is like TestRateLimitDoesNotUndoMergedRule, for the discard of a
// single victim.
func TestRateLimitDoesNotUndoWiderOwnRule(t *testing.T) {
	n := newDefaultNetwork(t, true)
	n.attack("10.0.1.0/24", ntpFlood, 9*gbps)
	n.run(2, 10*gbps)
	udp := flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Proto(attack.ProtoUDP)}}
	if d := n.decide(&decide.StartRequest{Targets: pfxs("10.0.1.5/32"), Match: udp, Action: rateOf(gbps / 10), AtOnce: "test"}); d.Verdict.Kind != record.Mitigated {
		t.Fatalf("cannot start the limit: %+v", d.Verdict)
	}
	n.run(2, 10*gbps)
	if !n.discards("10.0.1.5", 123, 443) {
		t.Errorf("the provider has %v, want the flood discarded", n.providerRules())
	}
}
