package flow_test

import (
	"testing"

	"github.com/tidegate/tidegate/internal/flow"
)

// TestPlaceOfEquatesAbbreviatedInterfaceNames checks that PlaceOf treats abbreviated and full names
// of one router interface as equal, and keeps different interfaces apart.
func TestPlaceOfEquatesAbbreviatedInterfaceNames(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name, a, b string
		same       bool
	}{
		{"long and short", "GigabitEthernet0/0/1", "Gi0/0/1", true},
		{"free names", "to-provider1", "to-core1", false},
		{"free names without a hyphen", "transit0", "trunk0", false},
		{"a free name and a type", "telia1", "Te1", false},
		{"partly abbreviated", "Eth1/1", "Ethernet1/1", true},
		{"a unit of Junos", "ae20.0", "ae20", true},
		{"Linux, on board and in a slot", "eno1", "ens1", false},
		{"Linux, in a slot and on a bus", "ens3", "enp3", false},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			if a, b := flow.PlaceOf("edge1", row.a), flow.PlaceOf("EDGE1.example.net", row.b); (a == b) != row.same {
				t.Errorf("PlaceOf(%q) = %v, PlaceOf(%q) = %v; want equal = %t", row.a, a, row.b, b, row.same)
			}
		})
	}
}
