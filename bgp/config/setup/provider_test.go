package setup_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestProviderSetupListsOfficialPrefixes checks that the configuration for a provider lists the
// official prefixes in every format, and filters on them for BIRD and Junos. A provider that skips
// validation must accept rules only for these prefixes.
func TestProviderSetupListsOfficialPrefixes(t *testing.T) {
	c := setup.Config{
		Router:   wanted.Router{Name: "peer", Address: netip.MustParseAddr("198.51.100.9"), ASN: 64510, Carries: wanted.FlowSpec, IPv4: true, IPv6: true},
		Provider: true, MaxPrefix: 25, NodeASN: 65001, Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")},
	}
	filters := map[setup.Format][]string{
		setup.BIRD:  {"import where net.dst ~ [ 203.0.113.0/24+ ];", "import none;"},
		setup.Junos: {"from route-filter 203.0.113.0/24 orlonger", "term others then reject"},
	}
	for _, format := range setup.Formats() {
		text, _ := setup.Print(format, c)
		for _, want := range append(filters[format], "203.0.113.0/24", "Send this configuration to the provider") {
			if !strings.Contains(text, want) {
				t.Errorf("%s output does not contain %q:\n%s", format, want, text)
			}
		}
	}
}
