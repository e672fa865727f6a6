package profile

import (
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TestRestrict checks how a profile with excluded features or a lower length limit splits or
// rejects rules. Restricting must leave the base profile unchanged.
func TestRestrict(t *testing.T) {
	without := func(features ...Feature) Restrictions { return Restrictions{Without: features} }
	for _, tt := range []struct {
		name  string
		r     Restrictions
		match string
		want  []string // nil if Split rejects the rule
	}{
		{"excluded component", without("fragment"), "frag any:is-fragment", nil},
		{"exclusions for the other family", Restrictions{WithoutIPv6: []Feature{"dscp", "discard"}}, "dscp 8", []string{"dscp 8"}},
		{"excluded action", Restrictions{WithoutIPv4: []Feature{"discard"}}, "dscp 8", nil},
		{"lists", without(Lists), "sport 53|100-200", []string{"sport 53", "sport 100-200"}},
		{"lists excluded for another component", without("destination-port:list"), "sport 53|123", []string{"sport 53|123"}},
		{"a short range", without("source-port:range"), "sport 7-8", []string{"sport 7", "sport 8"}},
		{"a long range", without("source-port:range"), "sport >=1024", nil},
		{"two fragment bits", without("fragment:list"), "frag any:is-fragment+first-fragment", []string{"frag any:is-fragment", "frag any:first-fragment"}},
		{"negation", without("tcp-flags:negation"), "tcp-flags syn&!any:ack", nil},
		{"implied protocol", without(ImpliedProtocol, Lists), "sport 53", []string{"proto tcp sport 53", "proto udp sport 53"}},
		{"a protocol without ports", without(ImpliedProtocol), "proto icmp|udp sport 53", []string{"proto udp sport 53"}},
		{"port 0", without(PortZero), "dport <=52", nil},
		// ShortLengths excludes a match on some, but not all, of the lengths 20 to 46, which
		// Ethernet pads to the same size.
		{"a padded length", without(ShortLengths), "len 40", nil},
		{"all padded lengths", without(ShortLengths), "len <=46", []string{"len <=46"}},
		{"a long list", Restrictions{MaxRuleOctets: 19}, "sport 1|3|5|7|9", []string{"sport 1|3", "sport 5|7|9"}},
		{"a long rule without a list", Restrictions{MaxRuleOctets: 19}, "dport 1-9 sport 1-9", nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			const dst = "dst 203.0.113.0/24 "
			rule, err := flowspec.ParseRule(dst + tt.match + " => discard")
			if err != nil {
				t.Fatal(err)
			}
			base := linuxEdgeProfile()
			// With must not bring back the fragment component if Restrict has excluded it.
			pieces, err := base.Restrict("own", tt.r).With(flowspec.Fragment).Split(rule)
			var got []string
			for _, piece := range pieces {
				got = append(got, strings.TrimPrefix(piece.Match.String(), dst))
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("matches returned by Split, whose error is %v (-want +got):\n%s", err, diff)
			}
			if findings := base.Check(rule); len(findings) > 0 {
				t.Errorf("after Restrict: Check on the base profile = %v, want no findings", findings)
			}
		})
	}
}

// TestRestrictNeverRaisesALimit checks that restrictions with higher limits on the number and
// length of rules leave a profile's own limits in place.
func TestRestrictNeverRaisesALimit(t *testing.T) {
	loose := Restrictions{MaxRuleOctets: 200, MaxRules: 1_000_000}
	for _, base := range All() {
		got := base.Restrict("own", loose).Limits
		if base.Limits.MaxRules > 0 && got.MaxRules != base.Limits.MaxRules || base.Limits.MaxRuleOctets > 0 && got.MaxRuleOctets != base.Limits.MaxRuleOctets {
			t.Errorf("%s: limits after Restrict = %+v, want the base's MaxRules %d and MaxRuleOctets %d where set", base.Name, got, base.Limits.MaxRules, base.Limits.MaxRuleOctets)
		}
	}
}

// TestManualNamesEveryFeature checks that docs/reference/routers.md mentions every feature that a
// Profile document can exclude.
func TestManualNamesEveryFeature(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/routers.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, feature := range Features() {
		for word := range strings.SplitSeq(string(feature), ":") {
			if !strings.Contains(string(page), word+"`") {
				t.Errorf("docs/reference/routers.md does not mention the feature %s", feature)
			}
		}
	}
}
