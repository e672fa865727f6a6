package qualify

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/profile"
)

// TestProfileWithoutFeatureForbidsRulesThatTestIt checks that the base profile permits the rules of
// each qualification check, and that a profile that excludes the check's feature forbids them.
func TestProfileWithoutFeatureForbidsRulesThatTestIt(t *testing.T) {
	base, _ := profile.Lookup("linux-edge")
	for _, text := range []string{"203.0.113.240/28", "2001:db8:ffff::/124"} {
		prefix := netip.MustParsePrefix(text)
		s := testAddresses{prefix: prefix, sender: prefix.Addr().Prev()}
		for _, c := range checksForFamily(s.family(), countCheckRules) {
			placed, err := s.newTrial(c, 0)
			if err != nil {
				t.Fatal(err)
			}
			restricted := base.Restrict("test", profile.Restrictions{Without: []profile.Feature{c.feature}})
			if !base.Permits(placed.Rules) || c.feature != "" && restricted.Permits(placed.Rules) {
				t.Errorf("check %s with feature %q: rules %v are forbidden by the base profile or permitted without the feature, want the feature to decide", placed.Name, c.feature, placed.Rules)
			}
		}
	}
}
