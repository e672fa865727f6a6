package flows_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gopacket/gopacket"
	"github.com/gopacket/gopacket/layers"
	"github.com/gopacket/gopacket/pcapgo"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/collector"
	"github.com/tidegate/tidegate/internal/collector/replay"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/flow/kafka"
	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// recordingStart is 1 ms before one of the collector's reads, which happen ten times a second, so
// that the test hardly has to wait.
var recordingStart = time.Date(2024, 3, 4, 12, 0, 0, 99e6, time.UTC)

// export is an IPFIX datagram with its time and its number of flows.
type export struct {
	at    time.Time
	data  []byte
	flows uint64
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// recording returns web traffic to the customers c0, c1 and c2, from a router that keeps the start
// times of flows as Junos does. From second 240 on, c0 gets NTP amplification, six long-lived flows
// to c1 grow to 3.4 Gbps, and six to c2 grow to a harmless 0.5 Gbps.
func recording() (exports []export) {
	const seconds, onset, activeTimeout = 280, 240, 5
	random := rand.New(rand.NewPCG(1, 2))
	fields := append(sim.FlowFields(false)[:10], sim.Field{Element: 152, Length: 8}, sim.Field{Element: 153, Length: 8})
	sequence := 0
	for second := range seconds {
		at := recordingStart.Add(time.Duration(second) * time.Second)
		var records [][]byte
		add := func(f sim.Flow, customer int, packets uint32, start time.Time) {
			f.Destination = sim.CustomerHost(customer, 1)
			f.Packets = packets
			f.Bytes *= packets
			record := sim.Record(f)
			// The timestamps replace the sampler ID.
			record = binary.BigEndian.AppendUint64(record[:len(record)-2], uint64(start.UnixMilli()))
			records = append(records, binary.BigEndian.AppendUint64(record, uint64(at.UnixMilli())))
		}
		for i := range 24 {
			web := sim.Flow{Source: sim.RemoteHost(random.Uint32()), Protocol: 6, TCPFlags: 16, SourcePort: 443, Bytes: []uint32{40, 1500}[i%2]}
			web.DestinationPort = uint16(32768 + random.IntN(28000))
			add(web, i%3, 1, at)
		}
		for i := 0; i < 100_000/rate && second >= onset; i++ {
			ntp := sim.Flow{Source: sim.RemoteHost(random.Uint32()), Protocol: 17, SourcePort: 123, DestinationPort: uint16(random.Uint32()), Bytes: 468}
			add(ntp, 0, 1, at)
		}
		for i := 0; i < 6 && second >= onset && second%activeTimeout == 0; i++ {
			old := sim.Flow{Source: sim.RemoteHost(uint32(i) << 24), Protocol: 17, SourcePort: 5000, DestinationPort: 7777, Bytes: 1400}
			add(old, 1, 50_000*activeTimeout/rate, recordingStart)
			add(old, 2, 7_000*activeTimeout/rate, recordingStart)
		}
		for some := range slices.Chunk(records, 28) {
			data := sim.IPFIX(at, 1, sim.Set(2, sim.Template(256, fields...)), sim.Set(256, some...))
			binary.BigEndian.PutUint32(data[8:], uint32(sequence))
			sequence += len(some)
			exports = append(exports, export{at, data, uint64(len(some))})
		}
	}
	return exports
}

func replayConfig(t *testing.T) (cfg replay.Config) {
	text, err := os.ReadFile("../../cmd/tidegate/defaults/policies.yaml")
	mustSucceed(t, err)
	text = append(text, "\n---\n{kind: Router, name: edge, address: 192.0.2.1, asn: 64500, group: edge, validation: ibgp-9117, profile: bird, max_prefix: 3000}"...)
	for i := range 3 {
		text = fmt.Appendf(text, "\n---\n{kind: Customer, id: c%d, official: [%s/24], capacity: 1Gbps}", i, sim.CustomerHost(i, 0))
	}
	documents, err := manifest.Parse("inventory.yaml", text)
	mustSucceed(t, err)
	cfg.Documents = manifest.Protos(documents)
	cfg.Detect = detect.Config{Memory: 32 << 20}
	cfg.Decode.Sampling = map[netip.Prefix]uint64{netip.MustParsePrefix("127.0.0.1/32"): rate}
	return cfg
}

// TestReplaySourcesMatchLiveCollector checks that the same datagrams cause the same mitigations
// when they arrive by UDP as when they are replayed from a capture, from the files of the nfcapd in
// PATH, or from Kafka.
func TestReplaySourcesMatchLiveCollector(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("nfcapd"); err != nil {
		routers.Missing(t, "nfdump")
	}
	// The recording has attacks on c0 and c1, and harmless growth at c2.
	exports := recording()
	want := mitigateThroughCollector(t, exports)
	if len(want) != 2 {
		t.Fatalf("the collector mitigates %v, want two attacks", want)
	}
	stored, shuffled := throughNfcapd(t, exports)
	files := func(path string, until time.Time) []replay.Source {
		sources, err := replay.FileSources(t.Context(), []string{path}, recordingStart, until, t.Errorf)
		mustSucceed(t, err)
		return sources
	}
	if n := len(files(stored, recordingStart.Add(-time.Hour))); n > 0 {
		t.Errorf("Files() for a period before the recording returned %d files, want 0", n)
	}
	for name, sources := range map[string][]replay.Source{
		"pcap":                 files(throughCapture(t, exports), time.Time{}),
		"nfcapd":               files(stored, time.Time{}),
		"nfdump, out of order": files(shuffled, time.Time{}),
		"Kafka":                throughKafka(t, exports),
	} {
		var result replay.Result
		mustSucceed(t, replay.Run(t.Context(), replay.Options{Config: replayConfig(t)}, sources, &result))
		got := slices.DeleteFunc(result.Attacks, func(a *replay.Attack) bool { return len(a.Rules) == 0 })
		if len(got) != len(want) || len(result.Notes) > 0 {
			t.Errorf("%s: got %d mitigated attacks and notes %q, want %d and no notes", name, len(got), result.Notes, len(want))
		}
		for _, a := range got {
			w := want[a.Targets[0]]
			// A replay also reports between the steps at which this test runs the collector's detector.
			sameStep := !a.Start.After(w.Start) && w.Start.Sub(a.Start) <= time.Second
			if a.Vector != w.Vector || !sameStep || math.Abs(a.PeakBits/w.PeakBits-1) > 0.05 || !slices.Equal(a.Rules, w.Rules) {
				t.Errorf("%s: got %+v, want %+v", name, a, w)
			}
		}
	}
}

// mitigateThroughCollector sends the datagrams to a collector's socket in simulated time, and
// returns the mitigated attacks by their targets.
func mitigateThroughCollector(t *testing.T, exports []export) map[string]replay.Attack {
	log := slog.New(slog.DiscardHandler)
	attacks := map[string]replay.Attack{}
	var pipeline *replay.Pipeline // Only the pipeline's detector and cluster are used.
	cfg := replayConfig(t)
	cfg.Judged = func(signal *pb.Signal, verdict *pb.Verdict) {
		for _, rule := range pipeline.Cluster.Mitigation(verdict.GetMitigation()).GetRules() {
			a, known := attacks[signal.GetTargets()[0]]
			if !known {
				a = replay.Attack{Vector: signal.GetVector(), Start: pipeline.Cluster.Now()}
			}
			if !slices.Contains(a.Rules, rule) {
				a.Rules = append(a.Rules, rule)
			}
			a.PeakBits = max(a.PeakBits, signal.GetBitsPerSecond())
			attacks[signal.GetTargets()[0]] = a
		}
	}
	pipeline, err := replay.NewPipeline(cfg, recordingStart, log)
	mustSucceed(t, err)
	var clock atomic.Pointer[time.Time]
	clock.Store(&recordingStart)
	c, err := collector.NewWithClock(collector.Config{
		Listen: []string{"127.0.0.1:0"}, Dir: t.TempDir(), Minutes: 30, Memory: 16 << 20, Sampling: cfg.Decode.Sampling,
		Tap: pipeline.Detector.AddAll, Calm: pipeline.Detector.CanDownsample,
	}, log, func() time.Time { return *clock.Load() })
	mustSucceed(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	done := make(chan error)
	go func() { done <- c.Run(ctx) }()
	defer func() {
		cancel()
		mustSucceed(t, <-done)
	}()
	conn, err := net.Dial("udp", c.Addresses()[0])
	mustSucceed(t, err)
	defer conn.Close()
	var sent uint64
	for i, e := range exports {
		clock.Store(&e.at)
		_, err := conn.Write(e.data)
		mustSucceed(t, err)
		sent += e.flows
		if i+1 < len(exports) && exports[i+1].at.Equal(e.at) {
			continue
		}
		mustSucceed(t, routers.Until(ctx, time.Millisecond, func(context.Context) error {
			if heard := c.Status().Exporters; len(heard) == 0 || heard[0].Flows < sent {
				return fmt.Errorf("the collector has not read %d flows", sent)
			}
			return nil
		}))
		mustSucceed(t, pipeline.Step(ctx, e.at.Truncate(time.Second).Add(time.Second)))
	}
	return attacks
}

// throughCapture writes the datagrams to a pcap file and returns its path.
func throughCapture(t *testing.T, exports []export) (path string) {
	file, err := os.Create(filepath.Join(t.TempDir(), "flows.pcap"))
	mustSucceed(t, err)
	defer file.Close()
	writer := pcapgo.NewWriter(file)
	mustSucceed(t, writer.WriteFileHeader(math.MaxUint16, layers.LinkTypeEthernet))
	for _, e := range exports {
		frame := sim.Frame(sim.Flow{Source: sim.RouterAddress(0), Destination: sim.RouterAddress(1), Protocol: 17, SourcePort: 50000}, len(e.data))
		// The UDP length field.
		binary.BigEndian.PutUint16(frame[len(frame)-4:], uint16(8+len(e.data)))
		frame = append(frame, e.data...)
		mustSucceed(t, writer.WritePacket(gopacket.CaptureInfo{Timestamp: e.at, CaptureLength: len(frame), Length: len(frame)}, frame))
	}
	return file.Name()
}

// throughNfcapd passes the datagrams to nfcapd. It returns the directory with the flows in the
// order of receipt, and a file with the same flows sorted by size.
func throughNfcapd(t *testing.T, exports []export) (stored, shuffled string) {
	var all [][]byte
	for _, e := range exports {
		all = append(all, e.data)
	}
	// nfcapd begins a new file each hour, and the flows must be in one.
	for range 2 {
		stored = filepath.Join(t.TempDir(), "router")
		capture(t, stored, append(all, sim.IPFIX(recordingStart, 1)), "-y")
		if files, _ := filepath.Glob(filepath.Join(stored, "nfcapd.*")); len(files) == 1 {
			break
		}
	}
	shuffled = filepath.Join(t.TempDir(), "shuffled")
	mustSucceed(t, exec.CommandContext(t.Context(), "nfdump", "-R", stored, "-O", "bytes", "-w", shuffled).Run())
	return stored, shuffled
}

// throughKafka writes the datagrams as akvorado's inlet does, to three partitions of a simulated
// broker.
func throughKafka(t *testing.T, exports []export) []replay.Source {
	const timeField, payloadField, sourceField, decoderField, netFlow = 1, 2, 3, 5, 1
	broker := kfake.MustCluster(kfake.NumBrokers(1), kfake.SeedTopics(3, "flows"))
	t.Cleanup(broker.Close)
	producer, err := kgo.NewClient(kgo.SeedBrokers(broker.ListenAddrs()...), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	mustSucceed(t, err)
	defer producer.Close()
	source := sim.RouterAddress(0).As16()
	var records []*kgo.Record
	for _, e := range exports {
		b := protowire.AppendVarint(protowire.AppendTag(nil, timeField, protowire.VarintType), uint64(e.at.Unix()))
		b = protowire.AppendBytes(protowire.AppendTag(b, payloadField, protowire.BytesType), e.data)
		b = protowire.AppendBytes(protowire.AppendTag(b, sourceField, protowire.BytesType), source[:])
		b = protowire.AppendVarint(protowire.AppendTag(b, decoderField, protowire.VarintType), netFlow)
		records = append(records, &kgo.Record{Topic: "flows", Value: b})
	}
	mustSucceed(t, producer.ProduceSync(t.Context(), records...).FirstErr())
	sources, err := replay.KafkaSources(t.Context(), &kafka.Config{Brokers: broker.ListenAddrs(), Topic: "flows"}, recordingStart)
	mustSucceed(t, err)
	return sources
}
