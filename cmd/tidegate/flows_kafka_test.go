package main

import (
	"encoding/json"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tidegate/tidegate/internal/lab/sim"
)

// rawFlow returns the Kafka message in which akvorado's inlet forwards a NetFlow datagram.
func rawFlow(at time.Time, from netip.Addr, datagram []byte) []byte {
	source := from.As16()
	b := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), uint64(at.Unix()))
	b = protowire.AppendBytes(protowire.AppendTag(b, 2, protowire.BytesType), datagram)
	b = protowire.AppendBytes(protowire.AppendTag(b, 3, protowire.BytesType), source[:])
	return protowire.AppendVarint(protowire.AppendTag(b, 5, protowire.VarintType), 1)
}

// TestFlowsReplayFromKafka checks that flows replay reads only the flows between --since and
// --until, from all partitions. The topic has one flow per second, and the range is 50 seconds
// long.
func TestFlowsReplayFromKafka(t *testing.T) {
	const partitions = 4
	brokers := kfake.MustCluster(kfake.NumBrokers(2), kfake.SeedTopics(partitions, "flows-v5"))
	defer brokers.Close()
	inlet, err := kgo.NewClient(kgo.SeedBrokers(brokers.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		t.Fatal(err)
	}
	defer inlet.Close()
	start := time.Date(2025, 3, 4, 12, 0, 0, 0, time.UTC)
	var records []*kgo.Record
	for i := range 100 {
		at := start.Add(time.Duration(i) * time.Second)
		datagram := sim.V5(at, 1000, sim.Flow{
			Source: netip.MustParseAddr("198.51.100.1"), Destination: netip.MustParseAddr("203.0.113.9"),
			Protocol: 17, SourcePort: uint16(2000 + i), DestinationPort: 443, Packets: 1, Bytes: 100,
		})
		value := rawFlow(at, netip.MustParseAddr("192.0.2.1"), datagram)
		records = append(records, &kgo.Record{Topic: "flows-v5", Partition: int32(i % partitions), Timestamp: at, Value: value})
	}
	if err := inlet.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	inventory := filepath.Join(t.TempDir(), "inventory.yaml")
	if err := os.WriteFile(inventory, []byte(massInventory), 0o600); err != nil {
		t.Fatal(err)
	}
	code, stdout, stderr := (&shell{t: t}).run("", "", "flows", "replay", "--kafka", brokers.ListenAddrs()[0], "--inventory", inventory,
		"--since", "2025-03-04T12:00:30Z", "--until", "2025-03-04T12:01:20Z", "-o", "json")
	var result struct{ Flows int }
	if err := json.Unmarshal([]byte(stdout), &result); err != nil || code != 0 || result.Flows != 50 {
		t.Errorf("flows replay: exit code %d, stdout %q, stderr %q; want 0 and 50 flows", code, stdout, stderr)
	}
}
