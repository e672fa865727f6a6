package collector

import (
	"math/rand/v2"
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

// TestNormalPausesAreNotExportGaps checks that, once an exporter's timing has been learned, hardly
// any of its pauses count as gaps, whether it sends in batches or at random times.
func TestNormalPausesAreNotExportGaps(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	batchesEvery := func(interval time.Duration) func(int) time.Duration {
		return func(datagram int) time.Duration {
			if datagram%20 == 0 {
				return interval
			}
			return time.Millisecond
		}
	}
	for name, pauseBefore := range map[string]func(datagram int) time.Duration{
		"batches every 10 seconds": batchesEvery(10 * time.Second),
		"batches every minute":     batchesEvery(time.Minute),
		"random times":             func(int) time.Duration { return time.Duration(random.ExpFloat64() * float64(2*time.Second)) },
	} {
		const learning, datagrams = 100, 2000
		var timing exportTiming
		at := noon
		gaps := 0
		for i := range datagrams {
			at = at.Add(pauseBefore(i))
			timing.recordArrival(at)
			if i > learning && timing.gapEnd.Equal(at) {
				gaps++
			}
		}
		if gaps > datagrams/500 {
			t.Errorf("%s: %d of %d pauses count as gaps, want at most %d", name, gaps, datagrams, datagrams/500)
		}
	}
}
