package truth

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestMisleadingStatusIsReportedPastTimeLimit builds a timeline with each kind of false status.
// MisleadingStatuses must accept it exactly at the time limit and report it one second beyond.
func TestMisleadingStatusIsReportedPastTimeLimit(t *testing.T) {
	const delay = 3
	repeat := func(at Moment, seconds int) []Moment { return slices.Repeat([]Moment{at}, seconds) }
	// Each Moment is one second. The first three limits are 30, 60 and 40 seconds plus the delay,
	// and a page is misleading after an outage of at most 30 seconds.
	for fault, plant := range map[string]func(beyond int) []Moment{
		CalmWhileOffline: func(n int) []Moment { return repeat(Moment{Offline: true, Calm: true}, 30+delay+n) },
		CheckingTooLong:  func(n int) []Moment { return repeat(Moment{Well: true, Probed: true, Checking: true}, 60+delay+n) },
		HelpfulBlamed:    func(n int) []Moment { return repeat(Moment{Well: true, BlamesRule: true}, 40+delay+n) },
		PagedThoughBack: func(n int) []Moment {
			return append(repeat(Moment{Offline: true}, 31-n), Moment{Well: true, Paged: true})
		},
	} {
		for beyond, want := range [][]string{nil, {fault}} {
			planted := Timeline(plant(beyond))
			if diff := cmp.Diff(want, planted.MisleadingStatuses(Case{Delay: delay})); diff != "" {
				t.Errorf("%s, %d s beyond the limit: MisleadingStatuses() (-want +got):\n%s", fault, beyond, diff)
			}
		}
	}
}
