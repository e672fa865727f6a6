package remote

import (
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestNarrowOmitsRuleThatWouldShadowDiscard covers an old discard that the view replaces with a
// wider rate limit. The old match is kept, with the new action, only if it takes no packets from a
// discard in the view.
func TestNarrowOmitsRuleThatWouldShadowDiscard(t *testing.T) {
	routeOf := func(text string) *wanted.Route {
		rule, err := flowspec.ParseRule("dst 203.0.113.7/32 " + text)
		if err != nil {
			t.Fatal(err)
		}
		return &wanted.Route{Kind: wanted.FlowSpec, Rule: rule, Key: rule.Match.Key(), NotAfter: 1, Groups: []string{"edge"}}
	}
	old := routeOf("proto udp dport 80 => discard")
	// The old match sorts before the discard of source port 53 and overlaps it, so it would limit
	// packets that the view discards. It is disjoint from the discard of port 81.
	for discard, wantKept := range map[string]bool{"proto udp sport 53 => discard": false, "proto udp dport 81 => discard": true} {
		v := View{Revision: 2, Routes: []*wanted.Route{routeOf("proto udp => rate 100Mbps"), routeOf(discard)}}
		got := v.narrow(wanted.Set{Revision: 1, Routes: []*wanted.Route{old}})
		if kept := slices.ContainsFunc(got.Routes, func(r *wanted.Route) bool { return r.Key == old.Key }); kept != wantKept {
			t.Errorf("view with %q: old match is announced = %t, want %t", discard, kept, wantKept)
		}
	}
}
