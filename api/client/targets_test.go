package client_test

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/policy"
	inv "github.com/tidegate/tidegate/policy/inventory"
)

// TestTargetsJoinsPages checks that Targets merges several pages of customers into one response,
// and keeps the routers and protected prefixes of the first page.
func TestTargetsJoinsPages(t *testing.T) {
	l, c := startLab(t, unusedAddress(t))
	before, err := c.Targets(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var changes []policy.Change
	for i := range api.MaxPage + 1 {
		changes = append(changes, &policy.PutDocument{Document: &inv.Customer{
			ID: inv.CustomerID(fmt.Sprintf("zz%05d", i)), Capacity: 1e9 / 8,
			Official: []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(i >> 8), byte(i)}), 24)},
		}})
	}
	if err := l.fake.Put(changes...); err != nil {
		t.Fatal(err)
	}
	after, err := c.Targets(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	added := after.GetTargets()[len(before.GetTargets()):]
	if len(added) != len(changes) || added[1].GetCapacityBitsPerSecond() != 1e9 || added[1].GetPrefixes()[0] != "10.0.1.0/24" {
		t.Errorf("got %d new targets, want %d; the second is %v, want 10.0.1.0/24 with 1 Gbps", len(added), len(changes), added[1])
	}
	if len(after.GetProtected()) == 0 || len(after.GetRouters()) != len(before.GetRouters()) || after.GetNextPageToken() != "" {
		t.Errorf("got protected %v and routers %v, want those of the first page and no page token", after.GetProtected(), after.GetRouters())
	}
}
