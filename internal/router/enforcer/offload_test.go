package enforcer

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TestCompileRuleReportsRefusedAndInexactRules checks which rules are refused or marked as inexact,
// because receive offload (GRO) merges packets or because the rate is too high.
func TestCompileRuleReportsRefusedAndInexactRules(t *testing.T) {
	gro := offload{disableCommand: "ethtool"}
	// The fields refused and inexact are substrings of the expected explanations. A rule with
	// neither must be enforced exactly.
	for _, tt := range []struct {
		rule             string
		offload          offload
		refused, inexact string
	}{
		{rule: "proto tcp len 1000-1100 => discard"},
		{rule: "proto tcp dport 443 => rate 5Mbps", offload: gro},
		{rule: "proto udp len 1000-1100 => rate 100pps", offload: gro},
		{rule: "tcp-flags syn len 900 => rate 100pps", offload: gro},
		{rule: "len 1500 frag any:is-fragment => discard", offload: gro},
		{rule: "proto tcp len 40 => discard", offload: gro},
		{rule: "proto tcp len 52 => discard", offload: gro, inexact: "missed"},
		{rule: "proto tcp len <=600 => discard", offload: gro, inexact: "missed"},
		{rule: "proto gre => rate 100pps", offload: gro, inexact: "more packets"},
		{rule: "tcp-flags psh+ack => discard", offload: gro, refused: "other flags"},
		{rule: "tcp-flags any:fin+rst => rate 1Mbps", offload: gro, refused: "other flags"},
		{rule: "tcp-flags cwr => discard", offload: gro, refused: "other flags"},
		{rule: "tcp-flags psh len <=600 => discard", offload: gro, refused: "other flags"},
		{rule: "tcp-flags psh len <=128 => discard", offload: gro, inexact: "missed"},
		{rule: "tcp-flags ack&!psh => discard", offload: gro, inexact: "flags are missed"},
		{rule: "tcp-flags fin+ack len 40 => discard", offload: gro},
		{rule: "tcp-flags fin&!ack => discard", offload: gro},
		{rule: "tcp-flags fin+psh+urg => discard", offload: gro},
		{rule: "tcp-flags any:psh+ack => discard", offload: gro},
		{rule: "tcp-flags ack&!any:syn+rst => rate 1Mbps", offload: gro},
		{rule: "sport 53 len >=1000 => discard", offload: gro, inexact: "protocols [6]"},
		{rule: "proto tcp len 1000-1100 => discard", offload: gro, refused: "other lengths; run ethtool"},
		{rule: "proto udp len 100 => discard", offload: offload{disableCommand: "ethtool", udp: true}, refused: "other lengths"},
		{rule: "proto tcp len <=40 => discard", offload: offload{disableCommand: "ethtool", bigTCP: true}, refused: "other lengths"},
		{rule: "=> rate 144Gbps"},
		{rule: "=> rate 150Gbps", inexact: "lowered"},
	} {
		r, err := flowspec.ParseRule("dst 203.0.113.9 " + tt.rule)
		if err != nil {
			t.Fatal(err)
		}
		c := compiler{offload: tt.offload}
		got, _ := c.compileRule(r, r.Match.Key())
		matches := func(text, part string) bool { return (text == "") == (part == "") && strings.Contains(text, part) }
		if !matches(got.Refused, tt.refused) || !matches(got.Inexact, tt.inexact) {
			t.Errorf("compileRule(%q) with %+v: Refused = %q, Inexact = %q; want substrings %q and %q", tt.rule, tt.offload, got.Refused, got.Inexact, tt.refused, tt.inexact)
		}
	}
}
