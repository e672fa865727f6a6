package downsample_test

import (
	"math"
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/collector/downsample"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

type testSampler struct {
	*downsample.Sampler
	now  time.Time
	calm bool
}

func newTestSampler() *testSampler {
	r := &testSampler{now: time.Unix(1e9, 0), calm: true}
	r.Sampler = downsample.New(func(netip.Prefix) bool { return r.calm }, 1)
	return r
}

// download returns one sampled packet of an HTTPS download to the destination.
func download(destination string) decode.Flow {
	return decode.Flow{Destination: netip.MustParseAddr(destination), Protocol: 6, TCPFlags: 16, SourcePort: 443, Packets: 1, Bytes: 1500, Rate: 100}
}

// feed sends rate copies of f and otherRate unrelated flows in each of the given seconds. It
// returns the number of copies that are kept, and the sum of their weights.
func (r *testSampler) feed(seconds int, f decode.Flow, rate, otherRate int) (kept, weight float64) {
	for range seconds {
		r.now = r.now.Add(time.Second)
		r.Advance(r.now)
		for range otherRate {
			r.StratumOf(&decode.Flow{})
		}
		for range rate {
			w := float64(r.Weigh(r.StratumOf(&f), f.Rate))
			kept += min(w, 1)
			weight += w
		}
	}
	return kept, weight
}

// TestSamplerDownsamplesOnlyBusyWebTraffic checks how many flows per second are kept for each kind
// of traffic and load, and that their weights add up to the number of flows sent.
func TestSamplerDownsamplesOnlyBusyWebTraffic(t *testing.T) {
	const seconds, busy = 20, 20_000
	// The last three columns are in flows per second: those of the row's kind that are sent, the
	// collector's other flows, and the expected number that is kept.
	for name, row := range map[string]struct {
		change           func(*decode.Flow)
		rate, load, kept int
	}{
		"a large customer":           {nil, 1601, busy, 100},
		"IPv6":                       {func(f *decode.Flow) { *f = download("2001:db8::1") }, 1601, busy, 100},
		"a medium one":               {nil, 60, busy, 12},
		"a small one":                {nil, 15, busy, 15},
		"an idle collector":          {nil, 1600, 0, 1600},
		"handshakes":                 {func(f *decode.Flow) { f.TCPFlags = 18 }, 1600, busy, 1600},
		"another service":            {func(f *decode.Flow) { f.SourcePort = 22 }, 1600, busy, 1600},
		"records of several packets": {func(f *decode.Flow) { f.Packets = 2 }, 1600, busy, 1600},
		"an unknown rate":            {func(f *decode.Flow) { f.Rate = 0 }, 1600, busy, 1600},
		"dropped by the router":      {func(f *decode.Flow) { f.Dropped = true }, 1600, busy, 1600},
	} {
		f := download("203.0.113.7")
		if row.change != nil {
			row.change(&f)
		}
		r := newTestSampler()
		// The first 20 s let the Sampler measure the load. Only the second 20 s count for kept.
		_, earlier := r.feed(seconds, f, row.rate, row.load)
		kept, weight := r.feed(seconds, f, row.rate, row.load)
		if math.Abs(kept/seconds-float64(row.kept)) > 1 || math.Abs(earlier+weight-float64(2*seconds*row.rate)) >= 16 {
			t.Errorf("%s: kept %.1f flows per second with a total weight of %.0f, want about %d and %d", name, kept/seconds, earlier+weight, row.kept, 2*seconds*row.rate)
		}
	}
}

// TestSamplerKeepsSurges checks that the Sampler keeps most flows when the flow rate or the
// sampling rate rises tenfold, and keeps all flows to a network that the detector does not consider
// calm.
func TestSamplerKeepsSurges(t *testing.T) {
	r := newTestSampler()
	f := download("203.0.113.7")
	r.feed(20, f, 200, 20_000)
	// The flow rate rises tenfold.
	if kept, _ := r.feed(1, f, 2000, 20_000); kept < 1600 {
		t.Errorf("kept %.0f flows in the first second of a surge from 200 to 2000, want at least 1600", kept)
	}
	// After a return to the usual flow rate, the sampling rate rises tenfold.
	r.feed(40, f, 200, 20_000)
	f.Rate *= 10
	if kept, _ := r.feed(1, f, 200, 20_000); kept < 150 {
		t.Errorf("kept %.0f of 200 flows after the sampling rate rose tenfold, want at least 150", kept)
	}
	r.calm = false
	if kept, _ := r.feed(20, f, 2000, 20_000); kept != 40_000 {
		t.Errorf("kept %.0f flows while the network is not calm, want all 40000", kept)
	}
}
