package inventory_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy/inventory"
)

// TestConnectionCapacityMustBePlausible checks that a connection capacity is refused if ordinary
// traffic would exceed it, or if no firewall reaches it.
func TestConnectionCapacityMustBePlausible(t *testing.T) {
	// A value of true means refused. The valid range is 1000 to 1e9, and 0 means not set.
	for capacity, want := range map[int]bool{-1: true, 0: false, 20: true, 999: true, 1000: false, 1e9: false, 2e9: true} {
		c := &inventory.Customer{ID: "x", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}, ConnectionCapacity: capacity}
		violations := fmt.Sprint(c.Validate())
		if got := strings.Contains(violations, "connection_capacity"); got != want {
			t.Errorf("connection_capacity %d: violations = %s, want refused = %t", capacity, violations, want)
		}
	}
}
