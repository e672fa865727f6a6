package collector

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestSampleReportsShortExportGap checks that an exporter that sends every second is listed as
// silent a few seconds after it stops, and for as long as the sampled period includes the gap.
func TestSampleReportsShortExportGap(t *testing.T) {
	const gapStart, gapEnd, period = 30, 45, 20 // seconds
	b := newTestCollector(t, t.TempDir(), noon)
	for second := range 80 {
		b.advanceTo(noon.Add(time.Duration(second) * time.Second))
		if second <= gapStart || second >= gapEnd {
			b.sendV5(100, sim.Flow{Source: nthAddr(second), Destination: server, Packets: 1, Bytes: 100})
		}
		if second < period {
			continue
		}
		q := flow.SampleQuery{From: b.clock.Add(-period * time.Second), To: b.clock, Targets: []netip.Prefix{netip.PrefixFrom(server, 32)}, Limit: 10}
		got, err := b.Sample(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}
		want := second > gapStart+3 && second < gapEnd+period-1
		if silent := len(got.Silent) > 0; silent != want {
			t.Errorf("second %d, with a gap from %d to %d: Silent = %q, want an exporter listed = %t", second, gapStart, gapEnd, got.Silent, want)
		}
	}
}
