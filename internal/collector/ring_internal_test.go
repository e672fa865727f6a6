package collector

import (
	"errors"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// nthAddr returns the ith address of 10.0.0.0/8, wrapping around after the last one.
func nthAddr(i int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)})
}

func (b *testCollector) mustSum(q flow.SumQuery) *flow.SumResult {
	b.t.Helper()
	a, err := b.Sum(b.t.Context(), q)
	if err != nil {
		b.t.Fatal(err)
	}
	return a
}

// TestFullRingDownsamplesWithinStatedError adds ten times more flows than the ring can hold. The
// ring must keep all fields, and its estimates must stay within three standard errors, as computed
// from the sampling rate that the result states.
func TestFullRingDownsamplesWithinStatedError(t *testing.T) {
	b, r := newTestCollector(t, t.TempDir(), noon), rand.New(rand.NewPCG(1, 2))
	const flows, room = 200_000, 20_000
	b.ring = newRing(30, room*recordSize, b.ring.services, noon)
	for i := range flows {
		b.advanceTo(noon.Add(time.Duration(i) * time.Millisecond))
		f := decode.Flow{Exporter: router, Source: nthAddr(r.Int()), Destination: nthAddr(r.Int()), Protocol: 17, SourcePort: 11211, Packets: 1, Bytes: 1000, Rate: 10}
		if i%2 == 0 {
			f.Destination = server
		} else if i%100 == 1 {
			f.Destination = web
		}
		b.add(&f)
	}
	if kept := flows - b.ring.merged; kept > room {
		t.Errorf("ring holds %d records, want at most %d", kept, room)
	}
	exact := []flowspec.Component{flowspec.Ports(flowspec.SourcePort, flowspec.One(11211)), flowspec.Length(flowspec.One(1000))}
	// Each prefix is mapped to its share of the flows. The random destinations make up 49 % and lie
	// in 10.0.0.0/8. A flow stands for 10,000 bytes: 1000 at a sampling rate of 1:10.
	for prefix, share := range map[string]float64{"0.0.0.0/0": 1, "203.0.113.7/32": 0.5, "198.51.0.0/16": 0.01, "10.16.0.0/12": 0.49 / 16} {
		a := b.mustSum(flow.SumQuery{From: noon, To: noon.Add(5 * time.Minute), Where: []flowspec.Match{matchTo(prefix, exact...)}})
		want := share * flows * 10_000
		stated := math.Sqrt(float64(a.Rows[0].Rate) * 1500 / want)
		checkNear(t, prefix, float64(a.Rows[0].Bytes), want, min(3*stated, 0.3))
		if len(a.Unknown) > 0 || a.Rows[0].Rate <= 10 {
			t.Errorf("%s: Sum = %+v, want no unknown fields and a rate above 10", prefix, a)
		}
	}
}

// TestSampleKeepsLongFlowsBesideAFlood checks that, on request, the records of a spoofed flood do not
// displace those of long connections, and that the weights of both kinds add up to the true totals.
func TestSampleKeepsLongFlowsBesideAFlood(t *testing.T) {
	const limit = 100
	for _, tt := range []struct{ singles, longs, wantSingles, wantLongs int }{
		{singles: 5000, longs: 10, wantSingles: 90, wantLongs: 10},
		{singles: 10, longs: 5000, wantSingles: 10, wantLongs: 90},
		{singles: 5000, longs: 5000, wantSingles: 50, wantLongs: 50},
	} {
		b := newTestCollector(t, t.TempDir(), noon)
		for i := range tt.singles {
			b.add(&decode.Flow{Exporter: router, Source: nthAddr(i), Destination: server, Packets: 1, Bytes: 400, Rate: 10})
		}
		for i := range tt.longs {
			b.add(&decode.Flow{Exporter: router, Source: nthAddr(i), Destination: server, Packets: 50, Bytes: 75_000, Rate: 10})
		}
		b.advanceTo(noon.Add(time.Second))
		s := httptest.NewServer(b.handler(""))
		t.Cleanup(s.Close)
		store := NewStore(s.URL, nil)
		q := flow.SampleQuery{From: noon, To: b.clock, Targets: []netip.Prefix{netip.PrefixFrom(server, 32)}, Limit: limit}
		uniform, err := store.Sample(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}
		checkNear(t, "weight in a uniform sample", uniform.Records[0].Weight, float64(tt.singles+tt.longs)/limit, 1e-9)
		q.WithLongFlows = true
		got, err := store.Sample(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}
		records := map[uint64]int{}
		weights := map[uint64]float64{}
		for _, r := range got.Records {
			records[r.Packets]++
			weights[r.Packets] += r.Weight
		}
		if records[1] != tt.wantSingles || records[50] != tt.wantLongs {
			t.Errorf("%+v: records by number of packets = %v", tt, records)
		}
		checkNear(t, "weight of the single packets", weights[1], float64(tt.singles), 1e-9)
		checkNear(t, "weight of the long flows", weights[50], float64(tt.longs), 1e-9)
	}
}

// TestStoreReturnsSamplesAndCoverageOverHTTP checks that Store.Sample returns a weighted sample of
// the requested size, and that Store.Coverage reports the export interval and the onset of a surge.
// It also checks the errors for a period without flows and for an older collector.
func TestStoreReturnsSamplesAndCoverageOverHTTP(t *testing.T) {
	b, victim := newTestCollector(t, t.TempDir(), noon.Add(-time.Minute)), netip.MustParseAddr("2001:db8:12::1")
	for i := range 1000 { // the rate rises a hundredfold after 85 seconds
		b.advanceTo(noon.Add(time.Duration(i) * time.Second / 10))
		for range 1 + 99*(i/850) {
			b.add(&decode.Flow{Exporter: router, Source: victim.Next(), Destination: victim, Packets: 1, Bytes: 100, Rate: 10, Duration: 2 * time.Second, FragmentKnown: true})
		}
		b.add(&decode.Flow{Exporter: router, Source: web, Destination: server, Packets: 1, Bytes: 100})
	}
	b.advanceTo(noon.Add(100 * time.Second))
	s := httptest.NewServer(b.handler(""))
	defer s.Close()
	store, targets := NewStore(s.URL, nil), []netip.Prefix{netip.MustParsePrefix("2001:db8::/40")}
	q := flow.SampleQuery{From: noon.Add(-time.Hour), To: noon.Add(time.Hour), Targets: targets, Limit: 100}
	got, err := store.Sample(t.Context(), q)
	if err != nil || len(got.Records) != 100 || !got.From.Equal(noon) || !got.To.Equal(b.clock) || !got.Records[0].FragmentKnown {
		t.Fatalf("Sample = %+v, %v; want 100 records with FragmentKnown, from %s to %s", got, err, noon, b.clock)
	}
	// The 100 records stand for 850 + 150 * 100 = 15,850 flows.
	checkNear(t, "weight", got.Records[0].Weight, 158.5, 1e-9)
	c, err := store.Coverage(t.Context(), targets)
	if err != nil || !c.Since.Equal(noon) || c.Interval != 2*time.Second || !c.Onset.Equal(noon.Add(85*time.Second)) {
		t.Errorf("Coverage = %+v, %v; want Since at noon, Interval 2s and Onset 85s after noon", c, err)
	}
	q.To = noon
	if _, err := store.Sample(t.Context(), q); !errors.Is(err, flow.ErrNoFlows) {
		t.Errorf("Sample before the first flow: error = %v, want %v", err, flow.ErrNoFlows)
	}
	old := httptest.NewServer(http.NotFoundHandler())
	defer old.Close()
	if _, err := NewStore(old.URL, nil).Coverage(t.Context(), targets); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("Coverage from a collector without the endpoint: error = %v, want %v", err, errors.ErrUnsupported)
	}
}

// BenchmarkEstimates feeds three minutes of IPFIX at 100,000 flows/s to a collector with the
// default memory, which is full after one minute. Half of the flows attack 100 hosts, and the
// others go to 20,000 random networks. It then queries each victim's packet count.
func BenchmarkEstimates(b *testing.B) {
	const rate, seconds, victims, perDatagram = 100_000, 180, 100, 25
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(960 << 20))
	for b.Loop() {
		c, r := &testCollector{t: b, clock: noon}, rand.New(rand.NewPCG(1, 2))
		cfg := Config{Dir: b.TempDir(), Minutes: 30, Memory: 640 << 20, Sampling: map[netip.Prefix]uint64{netip.PrefixFrom(router, 32): 1000}}
		var err error
		if c.Collector, err = NewWithClock(cfg, slog.New(slog.DiscardHandler), func() time.Time { return c.clock }); err != nil {
			b.Fatal(err)
		}
		c.receive(router, sim.IPFIX(noon, 1, sim.Set(2, sim.Template(256, sim.FlowFields(false)...))))
		used, records := processorTime(b), make([][]byte, perDatagram)
		for range rate * seconds / perDatagram {
			for i := range records {
				f := sim.Flow{Source: nthAddr(r.Int()), Destination: nthAddr(r.IntN(20_000 << 8)), Protocol: 6, Input: 1, Packets: 1, Bytes: uint32(40 + r.IntN(1460))}
				if r.IntN(2) == 0 {
					f.Destination, f.Protocol = nthAddr(r.IntN(victims)<<8), 17
				}
				records[i] = sim.Record(f)
			}
			c.clock = c.clock.Add(time.Second * perDatagram / rate)
			c.receive(router, sim.IPFIX(c.clock, 1, sim.Set(256, records...)))
		}
		b.ReportMetric(rate*seconds/(processorTime(b)-used).Seconds(), "flows/cpu-s")
		used, worst := processorTime(b), 0.0
		for i := range victims {
			a := c.mustSum(flow.SumQuery{From: noon, To: c.clock, Where: []flowspec.Match{matchTo(nthAddr(i<<8).String()+"/32", flowspec.Proto(17))}})
			worst = max(worst, math.Abs(float64(a.Rows[0].Packets)/(1000*rate*seconds/2/victims)-1))
		}
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		b.ReportMetric(float64((processorTime(b)-used).Milliseconds())/victims, "cpu-ms/query")
		b.ReportMetric(100*worst, "worst-error-%")
		b.ReportMetric(float64(m.Sys>>20), "peak-MiB")
	}
}

// TestSampleReturnsForwardingStatusAndSilentExporters checks that Sample returns each record's
// forwarding status, and lists an exporter as silent only if it recently reported traffic to the
// target and then stopped.
func TestSampleReturnsForwardingStatusAndSilentExporters(t *testing.T) {
	b, other := newTestCollector(t, t.TempDir(), noon), router.Next()
	b.sendV5(100, sim.Flow{Source: web, Destination: server, Packets: 1, Bytes: 100})
	for _, row := range []struct{ minute, silent int }{{1, 0}, {2, 1}, {11, 0}} {
		// The exporter is not silent yet after 1 minute, is silent after 2, and is no longer listed
		// after 11.
		b.runUntil(noon.Add(time.Duration(row.minute) * time.Minute))
		at := b.clock
		b.add(&decode.Flow{Exporter: other, Source: web, Destination: server, Packets: 1, Bytes: 100, Rate: 10, Dropped: true})
		b.advanceTo(at.Add(time.Second))
		q := flow.SampleQuery{From: at, To: b.clock, Targets: []netip.Prefix{netip.PrefixFrom(server, 32)}, Limit: 10}
		if got, err := b.Sample(t.Context(), q); err != nil || len(got.Silent) != row.silent || len(got.Records) != 1 || got.Records[0].Status != flow.Dropped {
			t.Errorf("at %v: Sample = %+v, %v; want one dropped record and %d silent exporters", at, got, err, row.silent)
		}
		q.Targets[0] = netip.PrefixFrom(link, 32)
		if got, err := b.Sample(t.Context(), q); err != nil || len(got.Silent) != 0 {
			t.Errorf("minute %d: Sample for another target = %+v, %v; want no silent exporters", row.minute, got, err)
		}
	}
}

// TestRingQueryYieldsOnlyRecordsWithinPrefix checks that a ring query for a prefix smaller than a
// /24 or /48 yields no records to the other hosts of that network, and that queries yield all
// records within their prefixes.
func TestRingQueryYieldsOnlyRecordsWithinPrefix(t *testing.T) {
	r := newRing(30, 1<<20, newServicePortSet(), noon)
	for _, first := range []string{"192.0.2.0", "198.51.100.0", "2001:db8::"} {
		host := netip.MustParseAddr(first)
		for range 256 {
			r.add([]record{{flowKey: flowKey{destination: host.As16()}}})
			host = host.Next()
		}
	}
	// Each prefix is mapped to the number of its records. Every query also asks for a whole /24,
	// which adds 256.
	for text, want := range map[string]int{"192.0.2.254/31": 2, "192.0.2.128/25": 128, "192.0.2.0/23": 256, "2001:db8::6/127": 2, "2001:db8::/64": 256} {
		own := netip.MustParsePrefix(text)
		whole := netip.MustParsePrefix("198.51.100.0/24")
		got := 0
		for one := range r.viewBetween(noon, noon.Add(time.Second)).candidateRecords([]netip.Prefix{own, whole}) {
			if to := keyAddress(one.destination); !own.Contains(to) && !whole.Contains(to) {
				t.Errorf("query for %s: got a record to %s, want only records within the queried prefixes", own, to)
			}
			got++
		}
		if got != want+256 {
			t.Errorf("%s and %s: %d records, want %d", own, whole, got, want+256)
		}
	}
}
