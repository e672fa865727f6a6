package collector

import (
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/detect/shard"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// BenchmarkPath is for profiling. It passes 200,000 flows/s from their datagrams through the store
// and the detector, with the default memory and in simulated time. One iteration is one second, so
// -benchtime 60x fills the ring.
func BenchmarkPath(b *testing.B) {
	const customers, sampling, memory = 2000, 200, 320 << 20
	for _, row := range []struct {
		protocol string
		shards   uint32
	}{{"sflow", 1}, {"ipfix", 1}, {"ipfix", 4}} {
		b.Run(fmt.Sprintf("%s/shards=%d", row.protocol, row.shards), func(b *testing.B) {
			log := slog.New(slog.DiscardHandler)
			now := noon
			own := shard.Shard{Index: 1, Count: row.shards}
			detector := detect.New(detect.Config{Memory: memory, Shard: own, Settings: detect.Settings{Learn: 15 * time.Second}}, log)
			cfg := Config{Dir: b.TempDir(), Minutes: 30, Memory: memory, Tap: detector.AddAll, Calm: detector.CanDownsample}
			c, err := NewWithClock(cfg, log, func() time.Time { return now })
			if err != nil {
				b.Fatal(err)
			}
			detector.SetInventory(&pb.ListTargetsResponse{Targets: registerLedgerQueries(b, c, customers)})
			var datagrams []decode.Input
			backbone := sim.NewBackbone(customers, row.protocol == "ipfix", func(router int, datagram []byte) {
				datagrams = append(datagrams, decode.Input{From: netip.AddrPortFrom(sim.RouterAddress(router), 1), At: now, Data: datagram})
			})
			var used time.Duration
			for b.Loop() {
				datagrams = datagrams[:0]
				for range int(sim.BackbonePackets / sampling) {
					backbone.Export(now, sampling, backbone.RandomLegitimatePacket(now))
				}
				before := processorTime(b)
				for batch := range slices.Chunk(datagrams, batchSize) {
					c.receiveSequentially(0, batch, now)
					c.drainQueue()
				}
				now = now.Add(time.Second)
				detector.Tick(now)
				used += processorTime(b) - before
			}
			b.ReportMetric(float64(used)/float64(b.N)/(sim.BackbonePackets/sampling), "cpu-ns/flow")
		})
	}
}

// registerLedgerQueries registers hourly queries like those of the link ledger for n customers with
// one link each, and returns the customers.
func registerLedgerQueries(b *testing.B, c *Collector, n int) (customers []*pb.DetectionTarget) {
	var fromLinks, toLinks, toCustomers []flowspec.Match
	for i := range n {
		official := netip.PrefixFrom(sim.CustomerHost(i, 0), 24)
		p2p := netip.PrefixFrom(sim.CustomerHost(i, 252), 31)
		customers = append(customers, &pb.DetectionTarget{Customer: fmt.Sprint(i), Prefixes: []string{official.String()}, Links: []string{p2p.String()}})
		fromLinks = append(fromLinks, matchFrom(p2p.String()))
		toLinks = append(toLinks, matchTo(p2p.String()))
		toCustomers = append(toCustomers, matchTo(official.String()))
	}
	for _, q := range []flow.SumQuery{
		{Where: []flowspec.Match{matchFrom("0.0.0.0/0")}, By: []flow.Column{flow.Exporter, flow.Input}},
		{Where: fromLinks, By: []flow.Column{flow.Source, flow.Exporter, flow.Input, flow.Protocol}},
		{Where: toLinks, By: []flow.Column{flow.Destination, flow.Protocol, flow.SourceService, flow.DestinationService}},
		{Where: toLinks, By: []flow.Column{flow.Destination, flow.Protocol, flow.Exporter, flow.Output}},
		{Where: toCustomers, By: []flow.Column{flow.DestinationNet}},
	} {
		q.From = noon.Add(-time.Hour)
		q.To = noon
		_, _ = c.Sum(b.Context(), q) // only registers the query; there is no data yet
	}
	return customers
}
