package detect

import "testing"

func TestAllowance(t *testing.T) {
	const size = 300
	for _, tc := range []struct {
		name                     string
		used, own, attacks, want int
	}{
		{"the first attack may take all", 0, 0, 0, 300},
		{"a lone attack may grow into all", 10, 10, 1, 300},
		{"a new attack takes what is free", 280, 0, 10, 20},
		{"running attacks share what is free", 200, 20, 10, 30},
		{"a table that is just full changes nothing", 300, 36, 10, 36},
		{"beyond that, a costly rule gives way", 301, 36, 10, 30},
		{"and a cheap one does not grow", 301, 6, 10, 6},
	} {
		if got := tableAllowance(size, tc.used, tc.own, tc.attacks); got != tc.want {
			t.Errorf("%s: %d entries, want %d", tc.name, got, tc.want)
		}
	}
}
