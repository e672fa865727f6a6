package judge

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestUntruths plants each false status for the longest time that is allowed, and for one second more.
func TestUntruths(t *testing.T) {
	const delay = 3
	repeat := func(at moment, seconds int) []moment { return slices.Repeat([]moment{at}, seconds) }
	for fault, plant := range map[string]func(beyond int) []moment{
		CalmWhileOffline: func(n int) []moment { return repeat(moment{offline: true, calm: true}, 30+delay+n) },
		CheckingTooLong:  func(n int) []moment { return repeat(moment{well: true, probed: true, checking: true}, 60+delay+n) },
		HelpfulBlamed:    func(n int) []moment { return repeat(moment{well: true, blamesRule: true}, 40+delay+n) },
		PagedThoughBack: func(n int) []moment {
			return append(repeat(moment{offline: true}, 31-n), moment{well: true, paged: true})
		},
	} {
		for beyond, want := range [][]string{nil, {fault}} {
			planted := timeline{moments: plant(beyond)}
			if diff := cmp.Diff(want, planted.untruths(delay, false)); diff != "" {
				t.Errorf("%s, %d s beyond the limit (-want +got):\n%s", fault, beyond, diff)
			}
		}
	}
}
