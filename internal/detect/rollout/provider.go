package rollout

import (
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// providerFilterWarnings returns a warning for each provider's router if the applied documents add
// official prefixes. The import filter that `tidegate router setup` printed earlier rejects rules
// for new prefixes.
func providerFilterWarnings(s *policy.State, applied []inventory.Document) (out []string) {
	for r := range s.Routers() {
		if !r.Provider {
			continue
		}
		if added := newOfficialPrefixes(s, applied); len(added) > 0 {
			out = append(out, fmt.Sprintf("The provider's filter on %s may reject rules for %s; send the provider the new output of tidegate router setup %[1]s",
				r.Name, space.List(added)))
		}
	}
	return out
}

// newOfficialPrefixes returns the address space in the applied customers' official prefixes that is
// not yet an official prefix of any customer.
func newOfficialPrefixes(s *policy.State, applied []inventory.Document) []netip.Prefix {
	var before, after []netip.Prefix
	for _, d := range applied {
		if c, ok := d.(*inventory.Customer); ok {
			after = append(after, c.Official...)
		}
	}
	for c := range s.Customers() {
		before = append(before, c.Official...)
	}
	return space.Subtract(space.Fewest(after), space.Fewest(before))
}
