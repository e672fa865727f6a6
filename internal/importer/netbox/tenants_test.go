package netbox

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestTenantsWithOneSlugStayApart checks that two tenants with the same slug keep their own
// prefixes, capacities and AS numbers, and that a selector for one neither imports the other nor
// changes its customer ID.
func TestTenantsWithOneSlugStayApart(t *testing.T) {
	library := func(number int) fields { return fields{"id": number, "name": "Library", "slug": "library"} }
	f := newFakeNetBox(t, map[string][]map[string]any{
		"tenancy/tenants": {
			{"name": "Library", "slug": "library", "group": slugRef("north"), "custom_fields": fields{"capacity_mbps": 10000}},
			{"name": "Library", "slug": "library", "group": slugRef("south"), "custom_fields": fields{"capacity_mbps": 100}},
		},
		"ipam/prefixes": {
			{"prefix": "203.0.113.0/25", "tenant": library(1), "status": statusField("active")},
			{"prefix": "198.51.100.0/25", "tenant": library(2), "status": statusField("active")},
		},
		"ipam/ip-addresses": {{"address": "203.0.113.9/32", "tenant": library(1)}},
		"ipam/asns":         {{"asn": 65010, "tenant": library(2)}},
	})
	for _, tt := range []struct {
		name   string
		choice Choice
		want   []string
	}{
		{"both", Choice{}, []string{"library-1 [203.0.113.0/25] 10Gbps [import-nb]", "library-2 [198.51.100.0/25] 100Mbps [as65010 import-nb]"}},
		{"one group", Choice{Customers: []Selector{{"group": "north"}}}, []string{"library-1 [203.0.113.0/25] 10Gbps [import-nb]"}},
	} {
		c, err := Read(t.Context(), f.client(t, strings.TrimPrefix(f.token, "Token ")), "nb", tt.choice)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, d := range c.Documents(nil).Documents {
			n := d.GetCustomer()
			got = append(got, fmt.Sprintf("%s %v %s %v", n.GetId(), n.GetOfficial(), n.GetCapacity(), n.GetTags()))
		}
		if diff := cmp.Diff(tt.want, got); diff != "" || len(c.Errors) > 0 {
			t.Errorf("%s: errors %v; customers (-want +got):\n%s", tt.name, c.Errors, diff)
		}
	}
}
