package inventory_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
)

// TestProblematicEBGPSessionGetsWarning checks that Router.Caution warns about an eBGP session on
// which the router would drop or leak the announced routes, and is silent otherwise.
func TestProblematicEBGPSessionGetsWarning(t *testing.T) {
	rules := inventory.Router{Name: "edge1", ASN: 65010, Validation: inventory.ValidationIBGP9117}
	holes := inventory.Router{Name: "edge1", ASN: 65010, Carries: wanted.RTBH, DiscardIPv4: netip.MustParseAddr("192.0.2.1")}
	edge := inventory.Router{Name: "edge1", ASN: 65010, Carries: wanted.Upstream, DiscardIPv4: netip.MustParseAddr("192.0.2.1")}
	// The routers are in AS 65010, so the session is iBGP if ours is 65010 and eBGP if it is 65001.
	for _, row := range []struct {
		name   string
		router inventory.Router
		change func(*inventory.Router)
		ours   flowspec.ASN
		want   string // substring of the warning, or empty for none
	}{
		{"rules, RFC 9117 over eBGP", rules, func(*inventory.Router) {}, 65001, "validation: disabled-by-import-policy"},
		{"rules, RFC 9117 over iBGP", rules, func(*inventory.Router) {}, 65010, ""},
		{"rules, validation skipped", rules, func(d *inventory.Router) { d.Validation = inventory.ValidationDisabled }, 65001, ""},
		{"blackholes, direct eBGP", holes, func(*inventory.Router) {}, 65001, "multihop: 2"},
		{"blackholes, eBGP over one hop", holes, func(d *inventory.Router) { d.Multihop = 1 }, 65001, "multihop: 2"},
		{"blackholes, multihop", holes, func(d *inventory.Router) { d.Multihop = 2 }, 65001, ""},
		{"blackholes, iBGP", holes, func(*inventory.Router) {}, 65010, ""},
		{"upstream, eBGP", edge, func(*inventory.Router) {}, 65001, "edge1 is in AS 65010 and the nodes are in AS 65001: over eBGP NO_EXPORT does not keep these routes from reaching the router's iBGP neighbours"},
		{"upstream, iBGP", edge, func(*inventory.Router) {}, 65010, ""},
		{"our AS is not known", holes, func(*inventory.Router) {}, 0, ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			row.change(&row.router)
			if got := row.router.Caution(row.ours); (got == "") != (row.want == "") || !strings.Contains(got, row.want) {
				t.Errorf("Caution() = %q, want %q", got, row.want)
			}
		})
	}
}
