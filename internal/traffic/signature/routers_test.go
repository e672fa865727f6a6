package signature

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
)

// TestRouterRulesSplitLimitAcrossPolicers checks that a rate limit on two ports stays one rule on a
// router that supports port lists, and becomes two rules with half the rate each on a router that
// does not.
func TestRouterRulesSplitLimitAcrossPolicers(t *testing.T) {
	m, err := flowspec.ParseMatch("ipv4 proto udp dport 443|4500")
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]map[string]float64{
		"linux-edge": {"ipv4 proto udp dport 443|4500": 1e9},
		"freertr":    {"ipv4 proto udp dport 443": 5e8, "ipv4 proto udp dport 4500": 5e8},
	} {
		p, _ := profile.Lookup(name)
		in := &Input{Routers: []Router{{Profile: p}}}
		r := reliefPlanner{derivation: &derivation{Input: *in, capabilities: newRouterCapabilities(in, flowspec.IPv4)}}
		got := map[string]float64{}
		for _, rule := range r.routerRules(&reliefOption{limits: []flowspec.Match{m}, limit: 1e9}) {
			got[rule.Match.String()] = rule.Limit
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("profile %s: rate limits by match (-want +got):\n%s", name, diff)
		}
	}
}
