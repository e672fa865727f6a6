package rollout

import (
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// providerCautions warns of new address space. The import filter that router setup has printed for a provider rejects rules for it.
func providerCautions(s *policy.State, applied []inventory.Document) (out []string) {
	for r := range s.Routers() {
		if !r.Provider {
			continue
		}
		if added := addedSpace(s, applied); len(added) > 0 {
			out = append(out, fmt.Sprintf("The provider's filter on %s may reject rules for %s; send it the new output of tidegate router setup %[1]s",
				r.Name, space.List(added)))
		}
	}
	return out
}

// addedSpace returns the official prefixes of the documents that no customer has yet.
func addedSpace(s *policy.State, applied []inventory.Document) []netip.Prefix {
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
