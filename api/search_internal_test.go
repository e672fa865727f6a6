package api

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/policy/inventory"
)

func searchCustomer() *inventory.Customer {
	return &inventory.Customer{
		ID: "esg", Name: "École Supérieure de Łódź, Straße", Tags: []string{"gold"}, Contacts: []string{"noc@esg.example", "+49 (30) 1234-5"},
		Official: []netip.Prefix{netip.MustParsePrefix("198.51.100.64/26"), netip.MustParsePrefix("198.18.0.0/15"), netip.MustParsePrefix("2001:db8:a0::/48")},
		Links:    []inventory.Link{{Prefix: netip.MustParsePrefix("192.0.2.4/31"), PE: "pe7", Interface: "xe-0/0/3"}},
	}
}

// TestSearchQueryMatches checks which search queries find a customer. Words match its ID, name,
// tags, contacts and link details, ignoring case and accents. Full or partial addresses match its
// prefixes.
func TestSearchQueryMatches(t *testing.T) {
	for query, want := range map[string]bool{
		"": true, "ESG": true, "ecole": true, "ÉCOLE lodz strasse": true, "e\u0301cole": true, "ecole paris": false, "gold": true,
		"noc@esg": true, "3012345": true, "+49 30": true, "xe-0/0/3": true, "pe7 xe-0/0/3": true, "xe-0/0/4": false,
		"198.51.100": true, "198.51.": true, "198.51.10": true, "198.51.101": false, "198.19.7": true, "198.19.*": true, "192.0.2": true,
		"198.51.100.70": true, "198.51.100.6": false, "198.51.100.0/25": true, "198.51.100.0/26": false, "192.0.2.5": true,
		"2001:db8": true, "2001:DB8:a": true, "2001:db8:a0:7": true, "2001:db8:b": false, "2001:db8:a0::1": true,
	} {
		if got := parseSearch(query).matches(searchCustomer()); got != want {
			t.Errorf("parseSearch(%q).matches() = %t, want %t", query, got, want)
		}
	}
}

// FuzzSearch checks that a search for a customer's name finds the customer, for any name.
func FuzzSearch(f *testing.F) {
	for _, seed := range []string{"École", "198.51.", "2001:db8:", "::/0", "İ ﬁ ẞ", "\xff"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, name string) {
		c := searchCustomer()
		c.Name = name
		if !parseSearch(name).matches(c) {
			t.Errorf("parseSearch(%q).matches(customer of that name) = false, want true", name)
		}
	})
}
