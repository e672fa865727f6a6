package collector

import (
	"math"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// samplingPoint is a simulated observation point.
type samplingPoint struct {
	router byte
	rate   uint64
	egress bool
	domain uint32
	sees   func(source, second int) bool // nil if the point sees all traffic
}

func (b *testCollector) advanceTo(at time.Time) {
	b.clock = at
	b.advanceStoreClock(at)
}

// checkNear reports an error if got differs from want by more than the relative tolerance.
func checkNear(t *testing.T, what string, got, want, tolerance float64) {
	t.Helper()
	if !(math.Abs(got/want-1) <= tolerance) {
		t.Errorf("%s: got %.4g, want %.4g", what, got, want)
	}
}

// TestTrafficSampledTwiceCountsOnce checks that totals count traffic once even if several
// observation points sample it, and that the result then names duplicates. The traffic has 200,000
// packets per second, which each point samples independently. A tenth belongs to 30 long flows, and
// the rest has spoofed sources.
func TestTrafficSampledTwiceCountsOnce(t *testing.T) {
	const pps, seconds, long = 200_000, 90, 30
	// A point with third(n) sees a third of the sources, and one with early sees only the first 40
	// of the 90 seconds.
	third := func(n int) func(int, int) bool { return func(source, _ int) bool { return source%3 == n } }
	early := func(_, second int) bool { return second < 40 }
	edge, pe := samplingPoint{router: 1, rate: 1000}, samplingPoint{router: 9, rate: 2000}
	edges := []samplingPoint{{router: 1, rate: 1000, sees: third(0)}, {router: 2, rate: 500, sees: third(1)}, {router: 3, rate: 2000, sees: third(2)}}
	for _, row := range []struct {
		name     string
		points   []samplingPoint
		warns    bool
		ownViews float64 // expected sum by interface, as a multiple of the traffic
	}{
		{"split over edges", edges, false, 1},
		{"edge and PE", []samplingPoint{edge, pe}, true, 2},
		{"edge, core and PE", []samplingPoint{edge, {router: 5, rate: 1000}, pe}, true, 3},
		{"three edges and a PE", append([]samplingPoint{pe}, edges...), true, 2},
		{"ingress and egress", []samplingPoint{edge, {router: 1, rate: 1000, egress: true}}, true, 1},
		{"egress only", []samplingPoint{{router: 1, rate: 1000, egress: true}}, false, 1},
		{"two monitors", []samplingPoint{edge, {router: 1, rate: 1000, domain: 2}}, true, 1},
		{"an exporter stops", []samplingPoint{{router: 1, rate: 1000, sees: early}, pe}, true, 1.44},
		{"the edge filters", []samplingPoint{{router: 9, rate: 1000, sees: func(s, at int) bool { return s < long || early(s, at) }}, edge}, true, 1.5},
		{"rerouted", []samplingPoint{{router: 1, rate: 1000, sees: early}, {router: 2, rate: 1000, sees: func(s, at int) bool { return !early(s, at) }}}, true, 1},
	} {
		t.Run(row.name, func(t *testing.T) {
			b, r, tapped := newTestCollector(t, t.TempDir(), noon), rand.New(rand.NewPCG(1, 2)), 0.0
			b.cfg.Tap = eachFlow(func(_ time.Time, f *decode.Flow) { tapped += float64(f.Packets * f.Rate) })
			for tick := range 10 * seconds {
				b.advanceTo(noon.Add(time.Duration(tick) * time.Second / 10))
				for _, p := range row.points {
					for left := pps/10/float64(p.rate) - r.ExpFloat64(); left > 0; left -= r.ExpFloat64() {
						source := r.IntN(1 << 22)
						if r.IntN(10) == 0 {
							source %= long
						}
						if p.sees == nil || p.sees(source, tick/10) {
							b.add(&decode.Flow{
								Exporter: netip.AddrFrom4([4]byte{192, 0, 2, p.router}), Source: nthAddr(source), Destination: server,
								Protocol: 17, Input: 1, Packets: 1, Bytes: 500, Rate: p.rate, Egress: p.egress, Domain: p.domain,
							})
						}
					}
				}
			}
			q := flow.SumQuery{From: noon, To: noon.Add(seconds * time.Second)}
			a := b.mustSum(q)
			checkNear(t, "total", float64(a.Rows[0].Packets), pps*seconds, 0.05)
			checkNear(t, "packets passed to Config.Tap", tapped, float64(a.Rows[0].Packets), 0)
			if len(a.Duplicates) > 0 != row.warns {
				t.Errorf("Duplicates = %v, want non-empty = %t", a.Duplicates, row.warns)
			}
			q.By = []flow.Column{flow.Input}
			checkNear(t, "by interface", float64(b.mustSum(q).Rows[0].Packets), row.ownViews*pps*seconds, 0.05)
		})
	}
}

// TestLongFlowFromTwoRoutersCountsOnce checks that the bytes of one long flow are counted once if
// two routers export it at alternating times.
func TestLongFlowFromTwoRoutersCountsOnce(t *testing.T) {
	b := newTestCollector(t, t.TempDir(), noon)
	for i := range 20 { // two routers export alternately, each with a one-minute timeout
		b.advanceTo(noon.Add(time.Duration(i) * 30 * time.Second))
		b.add(&decode.Flow{Exporter: nthAddr(i % 2), Source: web, Destination: server, Packets: uint64(600 + i%3), Bytes: 600_000, Rate: 1000, Duration: time.Minute})
	}
	// One router's ten records add up to 10 * 600,000 bytes at a sampling rate of 1:1000.
	checkNear(t, "bytes", float64(b.mustSum(flow.SumQuery{From: noon, To: noon.Add(10 * time.Minute)}).Rows[0].Bytes), 6e9, 0)
}

// TestRepeatedDatagramCountsOnce checks that a datagram that arrives twice with the same sequence
// number is counted once.
func TestRepeatedDatagramCountsOnce(t *testing.T) {
	b := newTestCollector(t, t.TempDir(), noon)
	datagram := sim.V5(noon, 10, sim.Flow{Source: web, Destination: server, Packets: 1, Bytes: 100})
	for _, sequence := range []byte{1, 1, 2, 2, 3} {
		// Octet 19 is the last of the sequence number. There are three distinct datagrams, each
		// with one packet at a sampling rate of 1:10.
		datagram[19] = sequence
		b.receive(router, datagram)
	}
	checkNear(t, "packets", float64(b.mustSum(flow.SumQuery{From: noon, To: noon.Add(time.Minute)}).Rows[0].Packets), 30, 0)
}

// TestDeduplicatorIsBounded checks that the deduplicator's maps stay within their size limits after
// flows to many networks and from many interfaces.
func TestDeduplicatorIsBounded(t *testing.T) {
	d := newDeduplicator(0)
	for i := range 20_000 {
		f := &decode.Flow{Source: web, Destination: nthAddr(i / 2 << 8), Input: uint32(i), Packets: 5, Rate: 1}
		var k flowKey
		k.set(f, 0)
		d.classifyDuplicate(&k, f, 0, noon, false)
	}
	for i := range 20_000 {
		f := &decode.Flow{Source: server, Destination: nthAddr(i / 2 << 8), Packets: 5, Rate: 1}
		var k flowKey
		k.set(f, 0)
		d.classifyDuplicate(&k, f, 0, noon, false)
	}
	if len(d.recurring) > len(d.flows) || len(d.networks) > len(d.flows)/3 || len(d.ingressSeen) > len(d.flows)/4 {
		t.Errorf("got %d recurring entries, %d networks and %d interfaces; want at most %d, %d and %d", len(d.recurring), len(d.networks), len(d.ingressSeen), len(d.flows), len(d.flows)/3, len(d.flows)/4)
	}
}
