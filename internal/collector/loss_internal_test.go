package collector

import (
	"encoding/binary"
	"log/slog"
	"math"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// receiveAfterDrops receives a datagram from a socket whose cumulative kernel drop count is drops.
func (b *testCollector) receiveAfterDrops(from netip.Addr, data []byte, drops int) {
	b.receiveBatch(0, []datagram{{netip.AddrPortFrom(from, 0), data, uint32(drops)}}, b.clock)
	b.drainQueue()
}

// TestSampleReportsLostDatagramShare checks Samples.Lost for each target and period, and that
// sequence gaps are logged once. Two exporters report traffic to one target each. One loses half of
// its datagrams for ten seconds, and later the kernel drops a fifth of all datagrams.
func TestSampleReportsLostDatagramShare(t *testing.T) {
	b, other, log := newTestCollector(t, t.TempDir(), noon), router.Next(), &strings.Builder{}
	b.sockets = []*socket{{}}
	b.log = slog.New(slog.NewTextHandler(log, nil))
	at := func(second int) time.Time { return noon.Add(time.Duration(second) * time.Second) }
	for i := range 400 {
		b.advanceTo(noon.Add(time.Duration(i) * time.Second / 10))
		for exporter, target := range map[netip.Addr]netip.Addr{router: server, other: web} {
			datagram := sim.V5(b.clock, 1, sim.Flow{Source: nthAddr(i), Destination: target, Packets: 1, Bytes: 100})
			if exporter == router {
				// The other exporter has no sequence numbers.
				binary.BigEndian.PutUint32(datagram[16:], uint32(1+i))
			}
			// Every second datagram of router is lost from second 10 to 20. The kernel's drops
			// begin at second 30.
			if exporter == other || i/100 != 1 || i%2 == 1 {
				b.receiveAfterDrops(exporter, datagram, max(i-300, 0)/2)
				b.receive(exporter, datagram) // a duplicate, as from a second relay
			}
		}
		b.runPeriodicChecks()
	}
	s := httptest.NewServer(b.handler(""))
	defer s.Close()
	for _, row := range []struct {
		name   string
		from   int
		target netip.Addr
		want   float64
	}{{"before", 0, server, 0}, {"gaps", 10, server, 0.5}, {"gaps of another exporter", 10, web, 0}, {"after", 20, server, 0}, {"drops", 30, web, 0.2}} {
		q := flow.SampleQuery{From: at(row.from), To: at(row.from + 9), Targets: []netip.Prefix{netip.PrefixFrom(row.target, 32)}, Limit: 10}
		if got, err := NewStore(s.URL, nil).Sample(t.Context(), q); err != nil || math.Abs(got.Lost-row.want) > 0.01 {
			t.Errorf("%s: Sample = %+v, %v; want Lost = %v", row.name, got, err, row.want)
		}
	}
	if strings.Count(log.String(), "have gaps") != 1 || !strings.Contains(log.String(), `otherwise too low" exporter=192.0.2.1`) {
		t.Errorf("want exactly one warning about gaps, for exporter 192.0.2.1; got log:\n%s", log)
	}
}
