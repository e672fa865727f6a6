package impact_test

import (
	"testing"

	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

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
			t.Errorf("%+v, %v: want a capacity of %g", v, err, tc.want)
		}
	}
}
