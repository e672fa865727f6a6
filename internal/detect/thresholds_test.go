package detect

import (
	"math"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// The numbers in this file pin the detection thresholds.

// TestHealthOfClassifiesSampleCountsAtEachThreshold checks the health that healthOf derives from
// the numbers of samples before and during an anomaly, on both sides of each threshold.
func TestHealthOfClassifiesSampleCountsAtEachThreshold(t *testing.T) {
	segments := func(n int) sampleWindow {
		return sampleWindow{slices.Repeat([]sample{{Protocol: 6, TCPFlags: 16, SrcPort: 443, DstPort: 50000, Weight: 1000, Count: 1, Length: 1500}}, n), 10}
	}
	// Each row holds the number of samples in 10 s before the anomaly and now, the age of the
	// anomaly in seconds, and the expected health.
	for name, tt := range map[string]struct {
		before, now int
		seconds     float64
		want        signature.Health
	}{
		"82 % are left":           {50000, 41000, 9, signature.Healthy},
		"76 % are left":           {50000, 38000, 9, signature.Impaired},
		"42 % are left":           {1000, 420, 9, signature.Impaired},
		"38 % are left":           {1000, 380, 9, signature.Collapsed},
		"half of a few samples":   {30, 15, 9, signature.Healthy},
		"half of some more":       {100, 50, 20, signature.Pending},
		"too early to tell":       {1000, 1000, 8, signature.Pending},
		"too few samples, so far": {10, 1, 15, signature.Pending},
		"too few samples":         {10, 1, 16, signature.Unmeasured},
		"the service is flooded":  {1000, 3000, 16, signature.Unmeasured},
	} {
		usual := compareWindows(segments(tt.before), segments(tt.now), func(*sample) bool { return true })
		if got := healthOf(usual, &congestion.Assessment{}, false, tt.seconds); got != tt.want {
			t.Errorf("%s: healthOf() = %d, want %d", name, got, tt.want)
		}
	}
}

// TestPortCountersRevealWrongLineSettings checks which setting two equal port readings contradict,
// and whether they disprove an overload. The stated capacity is 1,000 bit/s.
func TestPortCountersRevealWrongLineSettings(t *testing.T) {
	// In a row, sampled is the rate that flow samples show, and surging is 1 if the customer has
	// excess traffic.
	for name, tt := range map[string]struct {
		reading          congestion.Reading
		sampled, surging float64
		hasRoom          bool
		contradiction    signature.Contradiction
	}{
		"a shaper":                  {reading: congestion.Reading{Load: 500, Discards: 0.3}, surging: 1, contradiction: signature.CapacityTooHigh},
		"a slower port":             {reading: congestion.Reading{Speed: 100}, contradiction: signature.CapacityTooHigh},
		"about the capacity":        {reading: congestion.Reading{Load: 1090}},
		"more than the capacity":    {reading: congestion.Reading{Load: 1110}, hasRoom: true, contradiction: signature.CapacityTooLow},
		"flows show 1.4 times":      {reading: congestion.Reading{Speed: 1000, Load: 500}, sampled: 700},
		"flows show 1.6 times":      {congestion.Reading{Speed: 1000, Load: 500}, 800, 0, true, signature.WrongSamplingRate},
		"a shaper without discards": {reading: congestion.Reading{Speed: 10000, Load: 1000}, sampled: 3000, surging: 1},
	} {
		var p portState
		for range 2 {
			p.bits = tt.sampled
			p.seconds = 1
			p.surgingSeconds = tt.surging
			p.addReading(portReading{Reading: tt.reading})
		}
		if p.disprovesOverload(1000) != tt.hasRoom || p.contradiction(1000).kind != tt.contradiction {
			t.Errorf("%s: disprovesOverload = %v, contradiction = %+v; want %v and kind %q", name, p.disprovesOverload(1000), p.contradiction(1000), tt.hasRoom, tt.contradiction)
		}
	}
}

// TestHarmfulEffectsOfDiscardCountAsFault checks which observed effects of a discard count as a
// fault that turns it into a rate limit.
func TestHarmfulEffectsOfDiscardCountAsFault(t *testing.T) {
	collapsed := trend{remainingShare: 0.1, fallen: true}
	for name, tt := range map[string]struct {
		discardEffects
		harmful bool
	}{
		"one service has stalled":          {discardEffects{service: collapsed}, true},
		"one service has only slowed down": {discardEffects{service: trend{remainingShare: 0.5, fallen: true}}, false},
		"the router is not ready":          {discardEffects{service: collapsed, others: collapsed}, false},
		"a loss beside unwanted flood":     {discardEffects{service: collapsed, unwanted: true}, false},
		"the router drops too much":        {discardEffects{overreaches: true, unwanted: true}, true},
	} {
		if got := tt.fault(); (got != noFault) != tt.harmful {
			t.Errorf("%s: fault() = %q, want a fault: %t", name, got, tt.harmful)
		}
	}
}

// TestPerRouterLimitsAddUpToTotalLimit checks that the routers together pass the total limit,
// however unevenly the flood is spread over them.
func TestPerRouterLimitsAddUpToTotalLimit(t *testing.T) {
	for _, offered := range [][]float64{{5000}, {2000, 2000}, {5000, 20, 30}, {6400, 400, 400, 400, 400}} {
		r := AttackUpdate{RouterShare: fairRouterShare(offered, 1000)}
		limit, routers := r.limitAndRouters(1000)
		passed := 0.0
		for _, rate := range offered {
			passed += min(rate, limit/float64(routers))
		}
		if math.Abs(passed-1000) > 1 {
			t.Errorf("offered rates %v: the routers pass %.0f in total, want 1000", offered, passed)
		}
	}
}
