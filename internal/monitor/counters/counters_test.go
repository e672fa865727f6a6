package counters

import (
	"math"
	"testing"
	"time"
)

// TestLiveRatesNeedConsecutiveChangingSamples checks that addLiveSample computes rates from
// consecutive samples. There must be no rates for the first sample, after a counter reset, while
// the counters do not change, or for the first change after that.
func TestLiveRatesNeedConsecutiveChangingSamples(t *testing.T) {
	const bytes = 1_000_000 // 1 MB per second is 8 Mbit/s.
	var h series
	// The rows are successive samples. The counters matched and discarded are cumulative, in
	// megabytes.
	for _, row := range []struct {
		name               string
		seconds            time.Duration
		matched, discarded uint64
		bits, dropped      float64 // expected rates; bits is 0 if they are unknown
	}{
		{"the first report", 100, 50, 50, 0, 0},
		{"too soon after the previous report", 101, 60, 50, 0, 0},
		{"five seconds after the first report", 105, 60, 55, 16e6, 8e6},
		{"unchanged", 110, 60, 55, 0, 0},
		{"first change after a stall", 115, 70, 65, 0, 0},
		{"second change after a stall", 120, 75, 70, 8e6, 8e6},
		{"reset", 125, 5, 5, 0, 0},
		{"after the reset", 130, 10, 5, 8e6, 0},
	} {
		h.addLiveSample(sample{at: row.seconds * time.Second, bytes: row.matched * bytes, droppedBytes: row.discarded * bytes})
		if (h.rates == nil) != (row.bits == 0) || h.rates.GetBitsPerSecond() != row.bits || h.rates.GetDiscardedBitsPerSecond() != row.dropped {
			t.Errorf("%s: rates = %v, want %g bit/s, %g of them discarded (nil if both are 0)", row.name, h.rates, row.bits, row.dropped)
		}
	}
}

// TestCachedRatesAreAccurateOrUnknown checks addCachedSample for routers that refresh their
// counters every 1 to 90 seconds. A rate must be unknown or within 25 % of the real one. It must
// become known after a few refreshes, stay known while the traffic lasts, and be cleared after the
// traffic stops.
func TestCachedRatesAreAccurateOrUnknown(t *testing.T) {
	const poll, stop = 10, 600
	for refresh := 1; refresh <= 90; refresh++ {
		for phase := 0; phase < refresh; phase += 3 {
			var h series
			for now := 0; now <= stop+3*refresh+3*poll; now += poll {
				// The router counts one packet of 1,000 bytes per second until stop, and discards
				// 90 % of the bytes. It shows the count of its last refresh.
				counted := uint64(1e6 + min(stop, (now+phase)/refresh*refresh-phase))
				h.addCachedSample(sample{at: time.Duration(now) * time.Second, packets: counted, bytes: 1000 * counted, droppedPackets: counted, droppedBytes: 900 * counted})
				known, settled := h.rates != nil, now >= 4*poll+3*refresh+poll
				if now <= stop && known && (math.Abs(h.rates.GetBitsPerSecond()/8000-1) > 0.25 || math.Abs(h.rates.GetDiscardedBitsPerSecond()/h.rates.GetBitsPerSecond()-0.9) > 1e-9) ||
					now <= stop && settled && !known {
					t.Fatalf("refresh %d s, phase %d s: after %d s rates = %v, want 8000 bit/s ±25 %% with 90 %% discarded (nil allowed = %t)", refresh, phase, now, h.rates, !settled)
				}
			}
			if h.rates != nil {
				t.Fatalf("refresh %d s, phase %d s: after the traffic stopped rates = %v, want nil", refresh, phase, h.rates)
			}
		}
	}
}

// TestRatesBetweenEstimatesBytesFromPackets checks that ratesBetween uses the average packet size
// for packets whose bytes the router does not count. It must return nil if no bytes were counted at
// all.
func TestRatesBetweenEstimatesBytesFromPackets(t *testing.T) {
	// The field unsized is the number of packets without a byte count. The first two rows have 100
	// packets of 1,000 bytes in a second, of which 90 are discarded.
	for name, row := range map[string]struct {
		sample        sample
		bits, dropped float64
	}{
		"a policer without bytes":  {sample{packets: 100, bytes: 10_000, droppedPackets: 90, unsized: 90}, 800_000, 720_000},
		"no discarded bytes":       {sample{packets: 100, bytes: 100_000, droppedPackets: 90}, 800_000, 720_000},
		"no size to estimate from": {sample{packets: 90, droppedPackets: 90, unsized: 90}, 0, 0},
	} {
		row.sample.at = time.Second
		if got := ratesBetween(sample{}, row.sample); got.GetBitsPerSecond() != row.bits || got.GetDiscardedBitsPerSecond() != row.dropped || (got == nil) != (row.bits == 0) {
			t.Errorf("%s: ratesBetween() = %v, want %g bit/s, %g of them discarded (nil if both are 0)", name, got, row.bits, row.dropped)
		}
	}
}
