package inventory_test

import (
	"math"
	"net/netip"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

func prefixList(texts ...string) (out []netip.Prefix) {
	for _, text := range texts {
		out = append(out, netip.MustParsePrefix(text))
	}
	return out
}

// campus returns an inventory with a customer that has a link, a nested customer, a protected
// block, and the documents in more.
func campus(t *testing.T, more ...inventory.Document) *inventory.Inventory {
	t.Helper()
	inv := inventory.New()
	inv.Own()
	for _, d := range append([]inventory.Document{
		&inventory.Customer{
			ID: "uni", Official: prefixList("203.0.113.0/24", "2001:db8:a::/48"),
			Links: []inventory.Link{{Prefix: netip.MustParsePrefix("203.0.113.4/30")}},
		},
		&inventory.Customer{ID: "school", Within: "uni", Official: prefixList("203.0.113.64/27")},
		&inventory.ProtectedBlock{Name: "links", Kind: inventory.BlockLinks, Prefixes: prefixList("198.51.100.0/24")},
	}, more...) {
		if err := inv.Put(d); err != nil {
			t.Fatal(err)
		}
	}
	inv.Commit()
	return &inv
}

func fieldsOf(violations []reason.Violation) (fields []string) {
	for _, v := range violations {
		fields = append(fields, v.Field)
	}
	return fields
}

// TestInventoryLookupFindsOwnerAndProtection checks the owner and the protection of addresses at
// the boundaries of a link and of a nested customer, and of addresses that no customer owns.
func TestInventoryLookupFindsOwnerAndProtection(t *testing.T) {
	// The customer uni owns 203.0.113.0/24, with the link .4/30 and the nested school at .64/27.
	// The block 198.51.100.0/24 is protected, and multicast always is.
	inv := campus(t)
	for _, row := range []struct {
		address   string
		owner     inventory.CustomerID
		protected bool
	}{
		{"203.0.113.3", "uni", false},
		{"203.0.113.4", "uni", true},
		{"203.0.113.7", "uni", true},
		{"203.0.113.8", "uni", false},
		{"::ffff:203.0.113.5", "uni", true},
		{"203.0.113.64", "school", false},
		{"203.0.113.96", "uni", false},
		{"2001:db8:a::1", "uni", false},
		{"198.51.100.9", "", true},
		{"224.0.0.5", "", true},
		{"192.0.2.1", "", false},
	} {
		got := inv.Lookup(netip.MustParseAddr(row.address))
		var owner inventory.CustomerID
		if got.Customer != nil {
			owner = got.Customer.ID
		}
		if owner != row.owner || got.Protected != row.protected {
			t.Errorf("Lookup(%s): owner %q, protected %v; want %q, %v", row.address, owner, got.Protected, row.owner, row.protected)
		}
	}
}

// TestTargetPartsOutsideOfficialPrefixesAreFound checks that BeyondOfficial returns the part of a
// target that lies outside all official prefixes.
func TestTargetPartsOutsideOfficialPrefixesAreFound(t *testing.T) {
	// All official IPv4 space lies in 203.0.113.0/24.
	inv := campus(t)
	for target, want := range map[string][]netip.Prefix{
		"203.0.113.128/25": nil,
		"203.0.112.0/23":   prefixList("203.0.112.0/24"),
		"192.0.2.0/24":     prefixList("192.0.2.0/24"),
	} {
		if got := inv.BeyondOfficial(prefixList(target)); !slices.Equal(got, want) {
			t.Errorf("BeyondOfficial(%s) = %v, want %v", target, got, want)
		}
	}
}

// TestCustomerValidateNamesInvalidField checks that Customer.Validate reports a violation for
// exactly the field that is invalid.
func TestCustomerValidateNamesInvalidField(t *testing.T) {
	for _, row := range []struct {
		name   string
		change func(*inventory.Customer)
		want   []string
	}{
		{"valid", func(*inventory.Customer) {}, nil},
		{"a blank in the id", func(c *inventory.Customer) { c.ID = "uni a" }, []string{"id"}},
		{"host bits", func(c *inventory.Customer) { c.Official = prefixList("192.0.2.1/24") }, []string{"official[0]"}},
		{"multicast", func(c *inventory.Customer) { c.Official = prefixList("192.0.2.0/24", "224.0.1.0/24") }, []string{"official[1]"}},
		{"within itself", func(c *inventory.Customer) { c.Within = c.ID }, []string{"within"}},
		{"a negative quota", func(c *inventory.Customer) { c.MaxRules = -1 }, []string{"max_rules"}},
		{"a capacity of 1Mbps", func(c *inventory.Customer) { c.Capacity = 125_000 }, nil},
		{"a capacity below that", func(c *inventory.Customer) { c.Capacity = 100_000 }, []string{"capacity"}},
		{"a capacity that is no number", func(c *inventory.Customer) { c.Capacity = flowspec.BytesPerSecond(math.NaN()) }, []string{"capacity"}},
	} {
		customer := &inventory.Customer{ID: "new", Official: prefixList("192.0.2.0/24")}
		row.change(customer)
		if got := fieldsOf(customer.Validate()); !slices.Equal(got, row.want) {
			t.Errorf("%s: Validate() reports violations in the fields %q, want %q", row.name, got, row.want)
		}
	}
}

// TestCustomersOverlapOnlyIfDeclaredNested checks that a new customer's official prefix may overlap
// that of another customer only if the field Within declares the nesting. A Within that names an
// unknown customer must be rejected.
func TestCustomersOverlapOnlyIfDeclaredNested(t *testing.T) {
	// The existing customer uni owns 203.0.113.0/24.
	for _, row := range []struct {
		name     string
		official string
		within   inventory.CustomerID
		accepted bool
	}{
		{"apart", "192.0.2.0/24", "", true},
		{"nested with within", "203.0.113.128/25", "uni", true},
		{"nested without within", "203.0.113.128/25", "", false},
		{"the same prefix", "203.0.113.0/24", "", false},
		{"around another customer", "203.0.112.0/23", "", false},
		{"within an unknown customer", "192.0.2.0/24", "absent", false},
	} {
		customer := &inventory.Customer{ID: "new", Official: prefixList(row.official), Within: row.within}
		violations := campus(t, customer).Check([]inventory.DocumentRef{customer.Ref()})
		if accepted := len(violations) == 0; accepted != row.accepted {
			t.Errorf("%s: Check() = %v, want the customer to be accepted: %v", row.name, violations, row.accepted)
		}
	}
}

// TestSafeguardsSplitBudgetAmongRequesters checks how a budget is divided: the part reserved for
// operators (Kept), the part for one detector (ForSource), and the larger part that one detector
// may use for harmless mitigations (AllButReserve).
func TestSafeguardsSplitBudgetAmongRequesters(t *testing.T) {
	safeguards := &inventory.Safeguards{OperatorShare: 10, SourceShare: 50}
	// Operators keep 10 %, rounded down. Of the rest, one detector gets half, or for harmless
	// mitigations all but a twentieth. That reserve is at least 1 unless nothing would be left.
	for _, row := range []struct{ limit, operators, oneSource, harmless int }{
		{10_000, 1000, 4500, 8550},
		{100, 10, 45, 86},
		{4, 0, 2, 3},
		{1, 0, 1, 1},
	} {
		operators := safeguards.Kept(row.limit)
		oneSource, _ := safeguards.ForSource(row.limit)
		harmless := safeguards.AllButReserve(row.limit, 1)
		if operators != row.operators || oneSource != row.oneSource || harmless != row.harmless {
			t.Errorf("limit %d: Kept = %d, ForSource = %d, AllButReserve = %d; want %d, %d, %d", row.limit, operators, oneSource, harmless, row.operators, row.oneSource, row.harmless)
		}
	}
}
