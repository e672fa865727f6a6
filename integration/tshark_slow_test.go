//go:build slow

package integration_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TestTsharkLimitationsStillApply checks that tshark still cannot decode the encodings that
// TestTsharkDecodesOurRulesIdentically omits. If it can, remove the exception there.
func TestTsharkLimitationsStillApply(t *testing.T) {
	t.Parallel()
	// The field read says whether tshark is expected to decode the rule's match correctly.
	for _, tt := range []struct {
		name, rule string
		read       bool
	}{
		{"rule without a known limitation", "dst 192.0.2.0/24 proto tcp dport 80 len 100-200 dscp 10 => discard", true},
		{"offset", "src ::1234:5678:9a00:0/65-104 proto tcp => discard", false},
		{"list of TCP flags", "dst 192.0.2.0/24 tcp-flags syn&!ack => discard", false},
		{"component after TCP flags", "dst 192.0.2.0/24 tcp-flags syn len 100 => discard", false},
		{"TCP flags above the lower octet", "dst 192.0.2.0/24 tcp-flags 0x100 => discard", false},
		{"flow label", "dst 2001:db8::/32 label 5 => discard", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			rule, err := flowspec.ParseRule(tt.rule)
			if err != nil {
				t.Fatal(err)
			}
			_, components, err := tsharkMatch(decodeWithTshark(t, []flowspec.Rule{rule})[0], false)
			for i, c := range components {
				if n := len(c.Ops); n > 0 {
					components[i].Ops[n-1].Flags &^= endOfList
				}
			}
			read := err == nil && cmp.Equal(rule.Match.Components, components, cmpopts.EquateComparable(netip.Prefix{}))
			if read != tt.read {
				t.Errorf("tshark decodes the match correctly = %t, want %t (components %v, error %v); if it now can, compare it in TestTsharkDecodesOurRulesIdentically", read, tt.read, components, err)
			}
		})
	}
	t.Run("attribute 25", func(t *testing.T) {
		a := flowspec.RedirectIP(netip.MustParseAddr("2001:db8::1"), false)
		rule := flowspec.Rule{Match: flowspec.Match{Family: flowspec.IPv6, Components: []flowspec.Component{flowspec.Proto(6)}}, Actions: []flowspec.Action{a}}
		tree := decodeWithTshark(t, []flowspec.Rule{rule})[0]
		if shown := tsharkAttribute(tree, "25"); shown == nil || strings.Contains(fmt.Sprint(shown), "2001:db8::1") {
			t.Errorf("tshark shows attribute 25 as %v, want it present but without the decoded address; if tshark now decodes it, compare it in TestTsharkDecodesOurRulesIdentically", shown)
		}
	})
}
