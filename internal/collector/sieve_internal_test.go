package collector

import (
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/collector/downsample"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

// TestDownsamplingPreservesTotals checks that downsampling calm traffic preserves the packet totals
// of the tap and the ring, and that hourly counts still include a single packet to another host.
func TestDownsamplingPreservesTotals(t *testing.T) {
	const seconds, rate, sampling = 12, 20_000, 100
	for name, row := range map[string]struct {
		twiceFrom int // the second from which another router also samples the traffic
		tolerance float64
	}{"one router": {seconds, 0}, "a second one in series": {8, 0.02}} {
		b := newTestCollector(t, t.TempDir(), noon)
		b.in.downsampler = downsample.New(func(netip.Prefix) bool { return true }, 1)
		var tapped, packets float64
		b.cfg.Tap = eachFlow(func(_ time.Time, f *decode.Flow) {
			tapped++
			packets += float64(f.Rate)
		})
		hour := flow.SumQuery{From: noon, To: noon.Add(time.Hour), Where: []flowspec.Match{matchTo("203.0.113.0/24")}, By: []flow.Column{flow.Destination}}
		_, _ = b.Sum(t.Context(), hour) // registers the hourly query
		random := rand.New(rand.NewPCG(1, 2))
		for i := range seconds * rate {
			b.clock = noon.Add(time.Duration(i) * time.Second / rate)
			f := decode.Flow{
				Exporter: router, Source: nthAddr(random.IntN(5000)), Destination: server, Protocol: 6, TCPFlags: 16, SourcePort: 443,
				Packets: 1, Bytes: 1500, Rate: sampling,
			}
			if i == 7*rate { // the only packet to a link
				f.Destination = server.Next()
			}
			b.add(&f)
			if i/rate >= row.twiceFrom {
				f.Exporter = router.Next()
				f.Source = nthAddr(random.IntN(5000))
				b.add(&f)
			}
		}
		checkNear(t, name+", detector", packets, seconds*rate*sampling, row.tolerance+1e-4)
		recent := b.mustSum(flow.SumQuery{From: noon, To: noon.Add(time.Minute)}).Rows[0]
		checkNear(t, name+", ring", float64(recent.Packets), packets, 0.02)
		if tapped > seconds*rate/2 || recent.Rate <= sampling {
			t.Errorf("%s: kept %.0f flows at a stated rate of %d, want at most %d flows and a rate above %d", name, tapped, recent.Rate, seconds*rate/2, sampling)
		}
		b.runUntil(hour.To.Add(time.Minute))
		rows := b.mustSum(hour).Rows
		checkNear(t, name+", hour", float64(rows[0].Samples), seconds*rate-1, row.tolerance)
		if len(rows) != 2 || rows[1].Packets != sampling {
			t.Errorf("%s: hourly rows = %+v, want 2 rows, the second with %d packets", name, rows, sampling)
		}
	}
}

// TestQueryIndexMatchesLinearSearch checks, for random prefixes and addresses, that the index finds
// the same hourly queries as a linear search of their prefixes.
func TestQueryIndexMatchesLinearSearch(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	// Draw addresses from two ranges that map to the same cache slots.
	anyAddress := func() netip.Addr { return nthAddr(random.IntN(2)<<23 | random.IntN(1<<13)) }
	// Sources are spread over 64 blocks of the size /16, of which the prefixes cover a part.
	anySource := func() netip.Addr { return nthAddr(random.IntN(1 << 22)) }
	all := map[uint32]*hourlyQuery{}
	for id := range uint32(maxHourlyQueries) {
		all[id] = &hourlyQuery{Shape: queryShape{Of: flowspec.DestinationPrefix}, Prefixes: map[netip.Prefix]registration{}}
		if id%4 == 0 {
			all[id].Shape.Of = flowspec.SourcePrefix
			all[id].Prefixes[netip.PrefixFrom(anySource(), 13+int(id/4)).Masked()] = registration{}
			continue
		}
		for range 8 {
			all[id].Prefixes[netip.PrefixFrom(anyAddress(), 22+random.IntN(11)).Masked()] = registration{}
		}
	}
	x := newQueryIndex(all)
	for range 30_000 {
		addresses := map[flowspec.ComponentType]netip.Addr{flowspec.SourcePrefix: anySource(), flowspec.DestinationPrefix: anyAddress()}
		var want querySet
		for i, q := range x.queries {
			for p := range q.Prefixes {
				if p.Contains(addresses[q.Shape.Of]) {
					want |= 1 << i
				}
			}
		}
		k := &flowKey{source: addresses[flowspec.SourcePrefix].As16(), destination: addresses[flowspec.DestinationPrefix].As16()}
		if got := x.queriesForSource(k) | x.queriesForDestination(k); got != want {
			t.Fatalf("queries for %v = %b, want %b", addresses, got, want)
		}
	}
}

// TestSumReportsTimeBeforeFirstFlowAsMissing checks that SumResult.Missing covers the time from the
// start of the query until the collector's first flow.
func TestSumReportsTimeBeforeFirstFlowAsMissing(t *testing.T) {
	b := newTestCollector(t, t.TempDir(), noon)
	b.advanceTo(noon.Add(8 * time.Second))
	b.add(&decode.Flow{Exporter: router, Source: web, Destination: server, Packets: 1, Bytes: 100, Rate: 1})
	if got := b.mustSum(flow.SumQuery{From: noon, To: noon.Add(10 * time.Second)}).Missing; got != 8*time.Second {
		t.Errorf("Missing = %s, want 8s", got)
	}
}
