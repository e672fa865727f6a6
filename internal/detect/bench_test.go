package detect

import (
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// BenchmarkDetect feeds 100,000 flows/s from random sources to random addresses of 20,000
// customers: two minutes of learning, then a minute in which 100 attacks make up 30 % of the flows.
// A tenth of the attacks are inseparable from the baseline traffic. Run it with -cpu 1.
func BenchmarkDetect(b *testing.B) {
	const flows, attacks, calm, seconds = 100_000, 100, 120, 180
	all := make([]Customer, 20_000)
	for i := range all {
		all[i] = Customer{ID: strconv.Itoa(i), Capacity: 5e8, Prefixes: []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(i >> 8), byte(i)}), 24)}}
	}
	office := sim.OfficeTraffic()
	usual, floods := []sim.Stream{office[0].LookalikeFlood(0), office[4].LookalikeFlood(0)}, []sim.Stream{sim.ReflectionFlood(), sim.TCPResetFlood()}
	for b.Loop() {
		d, r := New(Config{Memory: 320 << 20}, slog.New(slog.DiscardHandler)), rand.New(rand.NewPCG(1, 1))
		d.SetCustomers(all)
		batch, found, delay := make([]decode.Flow, flows), map[string]bool{}, 0
		var busy [2]time.Duration
		for second := range seconds {
			for i := range batch {
				s, victim := &usual[i%2], r.IntN(len(all))
				if second >= calm && i < flows*3/10 {
					if victim = i % attacks; victim%10 != 0 {
						s = &floods[i%2]
					}
				}
				batch[i] = *flowOf(s.RandomPacket(r, all[victim].Prefixes[0], 1000))
			}
			start, now := time.Now(), time.Unix(int64(second), 0)
			for i := range batch {
				d.Add(now, &batch[i])
			}
			for _, report := range d.Tick(now) {
				if !found[report.Customer] {
					found[report.Customer], delay = true, second-calm+1
				}
			}
			busy[second/calm] += time.Since(start)
		}
		if len(found) != attacks {
			b.Errorf("%d attacks reported, want %d", len(found), attacks)
		}
		var memory runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&memory)
		runtime.KeepAlive(d)
		b.ReportMetric(busy[0].Seconds()/calm, "cores-calm")
		b.ReportMetric(busy[1].Seconds()/(seconds-calm), "cores-attacked")
		b.ReportMetric(float64(delay), "s-to-last-report")
		b.ReportMetric(float64(memory.HeapAlloc>>20), "MiB-live")
	}
}
