//go:build slow

package controller

import (
	"slices"
	"testing"
	"time"
)

// TestPropertyLeaderKills kills 5,500 leaders, 100 in each cluster. No acknowledged write may be
// lost, no surviving node may stop announcing a rule, and writes must resume within the time that
// the timing profile promises. The test uses virtual time, so machine load does not affect it.
func TestPropertyLeaderKills(t *testing.T) {
	// most is the longest permitted time from a kill to the next completed write.
	for _, row := range []struct {
		profile  string
		most     time.Duration
		clusters int
	}{
		{TimingDefault, 1500 * time.Millisecond, 5},
		{TimingLAN, 800 * time.Millisecond, 50},
	} {
		t.Run(row.profile, func(t *testing.T) {
			var gaps []time.Duration
			acked, unknown, absent := 0, 0, 0
			for range row.clusters {
				k := killLeaders(t, row.profile, 100)
				gaps = append(gaps, k.gaps...)
				acked, unknown, absent = acked+len(k.acked), unknown+k.unknown, absent+k.absent
			}
			slices.Sort(gaps)
			p := func(percent int) time.Duration { return gaps[(len(gaps)-1)*percent/100].Round(time.Millisecond) }
			t.Logf("%d leader kills: %d writes acknowledged, %d not known; %d rules absent; write gap p50 %s, p99 %s, longest %s",
				len(gaps), acked, unknown, absent, p(50), p(99), p(100))
			if p(100) > row.most {
				t.Errorf("longest write gap = %s, want at most %s", p(100), row.most)
			}
		})
	}
}
