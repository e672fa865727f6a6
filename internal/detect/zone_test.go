package detect

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestOneTickRewritesAtMostHalfOfBaselines checks that one tick rewrites at most half of the
// baselines. Queries and the saved state keep the old baselines alive, so rewriting all of them at
// once would double their memory.
func TestOneTickRewritesAtMostHalfOfBaselines(t *testing.T) {
	all := manyCustomers()
	w := newSimulation(t, "learn: 10s")
	w.maxSamples = 100 * len(all)
	w.usual = nil
	w.SetCustomers(all)
	busy := sim.OfficeTraffic()[0]
	busy.PPS = 20_000
	seconds := map[*zone]float64{}
	for second := range 100 {
		for _, c := range all {
			w.send(netip.PrefixFrom(c.Prefixes[0].Addr(), 32), busy)
		}
		wantNoReports(t, w.play(1, host))
		rewritten := 0
		for _, z := range w.zones {
			if z.baseline.Seconds != seconds[z] {
				rewritten++
			}
			seconds[z] = z.baseline.Seconds
		}
		if second >= 20 && rewritten > len(all)/2 {
			t.Fatalf("second %d rewrote %d of %d baselines, want at most half", second, rewritten, len(all))
		}
	}
	for z, learned := range seconds {
		if learned < 100-4*pendingTime {
			t.Errorf("%s has learned %v s, want at least %v", z.prefix, learned, 100-4*pendingTime)
		}
	}
}
