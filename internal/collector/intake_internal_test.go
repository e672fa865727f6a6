package collector

import (
	"context"
	"encoding/binary"
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestKernelDropsAreCorrected checks that packet counts are scaled up for datagrams that the kernel
// dropped. The kernel drops three of four datagrams from an exporter without sequence numbers. A
// second exporter's sequence numbers show no loss, so its counts must stay unchanged.
func TestKernelDropsAreCorrected(t *testing.T) {
	b := newTestCollector(t, t.TempDir(), noon)
	b.sockets = []*socket{{}}
	packets := map[netip.Addr]float64{}
	b.cfg.Tap = eachFlow(func(at time.Time, f *decode.Flow) {
		if !at.Before(noon.Add(2 * time.Second)) {
			packets[f.Destination] += float64(f.Packets * f.Rate)
		}
	})
	// For 10 s, 100 datagrams a second arrive from the first exporter, each after three drops. The
	// second exporter sends five a second, with a sequence number in octets 16 to 19.
	for i := range 1000 {
		b.advanceTo(noon.Add(time.Duration(i) * 10 * time.Millisecond))
		b.receiveAfterDrops(router, sim.V5(b.clock, 100, sim.Flow{Source: nthAddr(i), Destination: server, Packets: 1, Bytes: 100}), 3*i)
		if i%20 == 0 {
			numbered := sim.V5(b.clock, 100, sim.Flow{Source: nthAddr(i), Destination: web, Packets: 1, Bytes: 100})
			binary.BigEndian.PutUint32(numbered[16:], uint32(1+i/20))
			b.receiveAfterDrops(router.Next(), numbered, 3*i)
		}
	}
	// The tap counts the last 8 s, with 800 and 40 datagrams at a sampling rate of 1:100. Each
	// datagram of the first exporter stands for four.
	checkNear(t, "packets of the exporter with loss", packets[server], 4*800*100, 0.1)
	checkNear(t, "packets of the exporter without loss", packets[web], 40*100, 0)
	s := b.Status()
	checkNear(t, "flows a second", s.Exporters[0].FlowsPerSecond, 100, 0.01)
	checkNear(t, "share of lost datagrams", s.Lost, 0.74, 0.02)
	if !s.Exporters[0].Corrected || !s.Shedding {
		t.Errorf("Status() = %+v, want Shedding, and Corrected for the first exporter", s)
	}
}

// TestShedderKeepsFlowsToQuietHosts checks that an overloaded collector downsamples a flood without
// biasing its packet count, but keeps all flows to a neighbouring host and a flow with many
// packets.
func TestShedderKeepsFlowsToQuietHosts(t *testing.T) {
	var s shedder
	s.markOverloaded(noon)
	kept := map[netip.Addr]float64{}
	packets := map[netip.Addr]float64{}
	for i := range 500_000 {
		f := decode.Flow{Destination: server, Packets: 1, Rate: 1000}
		if i%10_000 == 0 {
			// A total of 50 of the flows go to the neighbouring host.
			f.Destination = server.Next()
		}
		if s.shouldKeep(noon, &f) {
			kept[f.Destination]++
			packets[f.Destination] += float64(f.Rate)
		}
	}
	checkNear(t, "estimated flood packets", packets[server], 500e6, 0.2) // six standard errors
	checkNear(t, "kept flows to the neighbouring host", kept[server.Next()], 50, 0)
	transfer := decode.Flow{Destination: server, Packets: 5000, Rate: 1000}
	if kept[server] > 10_000 || !s.shouldKeep(noon, &transfer) || transfer.Rate != 1000 {
		t.Errorf("kept %v flows of the flood, transfer has rate %d; want at most 10000 flows, and the transfer kept with rate 1000", kept[server], transfer.Rate)
	}
}

// TestShedderDownsamplesCarpetBombing checks that a flood with one flow per host of a network is
// also downsampled, without biasing its packet count.
func TestShedderDownsamplesCarpetBombing(t *testing.T) {
	var s shedder
	s.markOverloaded(noon)
	var kept, packets float64
	host := netip.MustParseAddr("2001:db8::")
	for range 500_000 {
		host = host.Next()
		f := decode.Flow{Destination: host, Packets: 1, Rate: 1000}
		if s.shouldKeep(noon, &f) {
			kept++
			packets += float64(f.Rate)
		}
	}
	checkNear(t, "estimated flood packets", packets, 500e6, 0.1)
	if kept > 30_000 {
		t.Errorf("kept %v of 500000 flows, want at most 30000", kept)
	}
}

// TestFlowsReachDetectionWhileStoreIsLocked checks that flows reach Config.Tap, and thus detection,
// while a query or checkpoint holds the store's lock, and that they are stored afterwards.
func TestFlowsReachDetectionWhileStoreIsLocked(t *testing.T) {
	const datagrams = 50
	tapped := make(chan struct{}, datagrams)
	cfg := Config{Listen: []string{"127.0.0.1:0"}, Dir: t.TempDir(), Minutes: 30, Memory: 16 << 20}
	cfg.Tap = eachFlow(func(time.Time, *decode.Flow) { tapped <- struct{}{} })
	c, err := New(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	sender, err := net.Dial("udp", c.Addresses()[0])
	if err != nil {
		t.Fatal(err)
	}
	defer sender.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	done := make(chan error)
	c.mu.Lock()
	go func() { done <- c.Run(ctx) }()
	for i := range datagrams {
		if _, err := sender.Write(sim.V5(time.Now(), 1, sim.Flow{Source: nthAddr(i), Destination: server, Packets: 1, Bytes: 100})); err != nil {
			t.Fatal(err)
		}
		select {
		case <-tapped:
		case <-ctx.Done():
			t.Fatalf("datagram %d did not reach the tap while the store was locked", i)
		}
	}
	c.mu.Unlock()
	cancel()
	if err := <-done; err != nil || len(c.ring.segments[0].records) != datagrams {
		t.Errorf("got %d stored flows and Run error %v, want %d and nil", len(c.ring.segments[0].records), err, datagrams)
	}
}
