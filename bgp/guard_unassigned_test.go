package bgp

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestGuardPermitsOnlyFlowSpecInUnassignedSpace checks that the guard accepts a rule in the
// unassigned space that a Set lists, but no blackhole and nothing that overlaps protected space, and
// that it refuses the rule if the Set lists no such space.
func TestGuardPermitsOnlyFlowSpecInUnassignedSpace(t *testing.T) {
	for _, row := range []struct {
		name, destination string
		unassigned        []netip.Prefix
		kind              wanted.Kind
		want              wanted.RefusalCode
	}{
		{"rule", "10.1.4.0/22", prefixes("10.1.0.0/16"), wanted.FlowSpec, ""},
		{"rule without the setting", "10.1.4.0/22", nil, wanted.FlowSpec, wanted.RefusedNotOfficial},
		{"rule beyond the space", "10.2.0.0/15", prefixes("10.2.0.0/16"), wanted.FlowSpec, wanted.RefusedNotOfficial},
		{"rule around a link", "10.1.0.0/22", prefixes("10.1.0.0/16"), wanted.FlowSpec, wanted.RefusedProtected},
		{"blackhole", "10.1.4.1/32", prefixes("10.1.0.0/16"), wanted.RTBH, wanted.RefusedNotOfficial},
		{"upstream blackhole", "10.1.4.1/32", prefixes("10.1.0.0/16"), wanted.Upstream, wanted.RefusedNotOfficial},
	} {
		t.Run(row.name, func(t *testing.T) {
			// The protected prefix 10.1.0.4/30 is the link that a row refers to.
			set := &wanted.Set{Official: prefixes("10.0.0.0/16"), Protected: prefixes("10.1.0.4/30"), Unassigned: row.unassigned}
			var got wanted.RefusalCode
			if refused := new(Speaker).buildGuard(set).Check(row.kind, guard.MatchForDestination(netip.MustParsePrefix(row.destination)), nil); refused != nil {
				got = refused.Code
			}
			if got != row.want {
				t.Errorf("the refusal for %s is %q, want %q", row.destination, got, row.want)
			}
		})
	}
}
