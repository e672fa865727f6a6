package detect

import "testing"

// TestRouterEntriesPerAttackDependOnTableUsage checks how many entries of a router's table one
// attack may use, depending on how full the table is.
func TestRouterEntriesPerAttackDependOnTableUsage(t *testing.T) {
	const size = 300
	// The columns are the entries that all attacks request, those that this attack requests, the
	// number of attacks, and the entries that this attack may use.
	for _, tc := range []struct {
		name                     string
		used, own, attacks, want int
	}{
		{"the first attack may use the whole table", 0, 0, 0, 300},
		{"a single attack may grow to the whole table", 10, 10, 1, 300},
		{"a new attack gets the free entries", 280, 0, 10, 20},
		{"running attacks share the free entries", 200, 20, 10, 30},
		{"a table that is just full changes nothing", 300, 36, 10, 36},
		{"in an overfull table, a large attack shrinks", 301, 36, 10, 30},
		{"in an overfull table, a small attack does not grow", 301, 6, 10, 6},
	} {
		if got := tableAllowance(size, tc.used, tc.own, tc.attacks); got != tc.want {
			t.Errorf("%s: %d entries, want %d", tc.name, got, tc.want)
		}
	}
}
