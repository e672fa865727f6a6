package impact_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// TestSharedCircuitBoundsTheCapacity checks that a victim's capacity is the smaller of the
// customer's own capacity and that of its shared circuit, or whichever of them is stated.
func TestSharedCircuitBoundsTheCapacity(t *testing.T) {
	circuit := inventory.Circuit{Name: "ring", Capacity: 1e9 / 8}
	for _, tc := range []struct {
		customer inventory.Customer
		want     float64
	}{
		{inventory.Customer{Capacity: 10e9 / 8}, 10e9},
		{inventory.Customer{Circuit: circuit}, 1e9},
		{inventory.Customer{Capacity: 10e9 / 8, Circuit: circuit}, 1e9},
		{inventory.Customer{Capacity: 1e8 / 8, Circuit: circuit}, 1e8},
	} {
		tc.customer.ID = "uni-a"
		tc.customer.Official = official
		s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: at(0)}, []policy.Change{&policy.PutDocument{Document: &tc.customer}})
		if err != nil {
			t.Fatal(err)
		}
		v, err := impact.VictimOf(s, host)
		if err != nil || v.Capacity != tc.want {
			t.Errorf("VictimOf() = %+v, %v; want a capacity of %g", v, err, tc.want)
		}
	}
}

// TestVictimIgnoresNestedCustomerTraffic checks that traffic to a nested customer counts for that
// customer's victim, but not for a victim that covers the parent's whole prefix.
func TestVictimIgnoresNestedCustomerTraffic(t *testing.T) {
	nested := netip.MustParsePrefix("203.0.113.192/26")
	s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: at(0)}, []policy.Change{
		&policy.PutDocument{Document: &inventory.Customer{ID: "uni-a", Official: official}},
		&policy.PutDocument{Document: &inventory.Customer{ID: "clinic", Official: []netip.Prefix{nested}, Within: "uni-a"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	toClinic := []flow.Record{{Destination: nested.Addr(), Packets: 1, Bytes: 100, Rate: 1, Weight: 1}}
	for target, want := range map[netip.Prefix]int{official[0]: 0, nested: 1} {
		v, err := impact.VictimOf(s, []netip.Prefix{target})
		if err != nil {
			t.Fatal(err)
		}
		if w, err := v.Window(toClinic, time.Second); err != nil || len(w.Samples) != want {
			t.Errorf("the window for target %s has %d samples of the nested customer, want %d; error: %v", target, len(w.Samples), want, err)
		}
	}
}
