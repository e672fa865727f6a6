package incident

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
)

// TestManualRuleCountsOnlyForTrafficThatItMatches checks which rules count as the mitigation of a
// reported attack, depending on whether they were started before or after its first report.
func TestManualRuleCountsOnlyForTrafficThatItMatches(t *testing.T) {
	parse := func(text string) flowspec.Match {
		m, err := flowspec.ParseMatch("ipv4 " + text)
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	udp := attack.Signal{Vector: attack.VectorUDPFlood, Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.10/32")}}
	game, measured, proposed, dns, vague := udp, udp, udp, udp, udp
	proposed.Proposal = &attack.Proposal{Matches: []flowspec.Match{parse("proto udp dport 27015")}}
	vague.Vector = "carpet_bombing"
	game.DestinationPorts = []flowspec.Range{{Lo: 27015, Hi: 27015}}
	measured.Signatures = []attack.Signature{{Match: parse("proto udp dport 27015 len 1000-1100")}}
	dns.Vector = "dns_amplification"
	reported := time.Date(2026, 12, 1, 3, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		name         string
		signal       attack.Signal
		rule         string
		older, newer bool
	}{
		{"the whole vector", game, "proto udp", true, true},
		{"the reported port", game, "proto udp dport 27015", true, true},
		{"another port", game, "proto udp dport 53", false, false},
		{"a port that the report does not name", udp, "proto udp dport 53", false, true},
		{"a further condition", game, "proto udp dport 27015 len 1028", false, true},
		{"a signature", measured, "proto udp len 900-1200", true, true},
		{"other lengths than the signature", measured, "proto udp len 60-200", false, false},
		{"another port than the proposal", proposed, "proto udp dport 53", false, false},
		{"no description", vague, "proto udp dport 53", false, true},
		{"without the fragments", dns, "proto udp sport 53", true, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a := &SignalRecord{First: reported, Vector: tt.signal.Vector, Targets: tt.signal.Targets}
			for _, m := range trafficOf(&tt.signal) {
				a.Matches = append(a.Matches, m.String())
			}
			for age, want := range map[time.Duration]bool{-time.Minute: tt.older, time.Minute: tt.newer} {
				m := &record.Mitigation{Created: reported.Add(age), Variants: []flowspec.Match{parse(tt.rule)}}
				if got := a.isMatchedBy(m); got != want {
					t.Errorf("rule %q, started %s after the report of %q: matches = %t, want %t", tt.rule, age, a.Matches, got, want)
				}
			}
		})
	}
}
