package inventory_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy/inventory"
)

// TestProbeAddressMustBelongToCustomer checks that a customer's probe setting must be "off" or a
// host address in its own links or official prefixes. The address of a nested customer must be
// rejected, whichever of the two documents is applied.
func TestProbeAddressMustBelongToCustomer(t *testing.T) {
	prefix := netip.MustParsePrefix
	// The values are parts of the expected violations, and "[]" means none. The link of the outer
	// customer is 192.0.2.0/30, and 203.0.113.200 and 203.0.113.5 belong to the inner one.
	for probe, want := range map[string]string{
		"off":              "[]",
		"192.0.2.2":        "[]",
		"203.0.113.9":      "[]",
		"192.0.2.0":        "network or broadcast",
		"192.0.2.3":        "network or broadcast",
		"198.51.100.1":     "not an address of this customer",
		"203.0.113.200":    "belongs to customer",
		"203.0.113.5":      "belongs to customer",
		"::ffff:192.0.2.2": "not a routable unicast address",
		"192.0.2.2/30":     "not a routable unicast address",
		"router.example":   "not a routable unicast address",
	} {
		outer := &inventory.Customer{
			ID: "outer", Official: []netip.Prefix{prefix("203.0.113.0/24")}, Links: []inventory.Link{{Prefix: prefix("192.0.2.0/30")}}, Probe: probe,
		}
		inner := &inventory.Customer{
			ID: "inner", Official: []netip.Prefix{prefix("203.0.113.128/25")}, Links: []inventory.Link{{Prefix: prefix("203.0.113.4/31")}}, Within: "outer",
		}
		inv := inventory.New()
		for _, d := range []*inventory.Customer{outer, inner} {
			if err := inv.Put(d); err != nil {
				t.Fatal(err)
			}
		}
		inv.Commit()
		for _, touched := range []inventory.DocumentRef{outer.Ref(), inner.Ref()} {
			if got := fmt.Sprint(append(outer.Validate(), inv.Check([]inventory.DocumentRef{touched})...)); !strings.Contains(got, want) {
				t.Errorf("probe %q, applying %s: violations = %s, want them to contain %q", probe, touched, got, want)
			}
		}
	}
}
