package analyzer

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// TestDiversionIsNotDescribedAsDiscard checks the reason why the effect of a diversion is unknown,
// and that of an upstream blackhole.
func TestDiversionIsNotDescribedAsDiscard(t *testing.T) {
	edge := &inventory.Router{Name: "edge", Group: "edge", Carries: wanted.Upstream, DiscardIPv4: netip.MustParseAddr("192.0.2.66")}
	s, err := policy.NewState().Apply(policy.Entry{Index: 1}, []policy.Change{&policy.PutDocument{Document: edge}})
	if err != nil {
		t.Fatal(err)
	}
	targets := []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}
	for diverts, want := range map[bool]string{true: "the scrubbing centre removes", false: "a provider discards"} {
		m := &record.Mitigation{
			ID: 1, Phase: record.Active, Targets: targets, Cut: record.Cut{Pieces: targets}, Edges: []string{edge.Group},
			Action: attack.Action{Kind: attack.RTBH, Upstreams: "outside", Divert: diverts},
			Rules:  []flowspec.Rule{{Match: flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(targets[0])}}}},
		}
		rules := impact.ActiveRulesFor(s, []*record.Mitigation{m}, targets)
		if got := new(victim).unknownEffectReason(&measurement{rules: rules}); !strings.Contains(got, want) {
			t.Errorf("unknownEffectReason() for the action %q = %q, want it to contain %q", m.Action, got, want)
		}
	}
}
