package replay_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/defence/export"
	"github.com/tidegate/tidegate/integration/defence/traffic"
	"github.com/tidegate/tidegate/internal/collector/replay"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

var (
	noon   = time.Date(2026, 3, 4, 12, 0, 0, 0, time.UTC)
	router = netip.MustParseAddr("192.0.2.1")
	victim = netip.MustParseAddr("10.0.7.7")
)

const (
	// These are seconds after noon.
	floodStart = 120
	floodEnd   = 140
	lastSecond = 300
)

// options returns replay options with the default policies, one router and the given number of
// customers. Customer c7, for example, has 10.0.7.0/24, which contains victim.
func options(t testing.TB, customers int) replay.Options {
	t.Helper()
	text, err := os.ReadFile("../../../cmd/tidegate/defaults/policies.yaml")
	if err != nil {
		t.Fatal(err)
	}
	text = append(text, `
---
{kind: Router, name: edge, address: 192.0.2.1, asn: 64500, group: edge, families: [ipv4], validation: ibgp-9117, profile: bird, max_prefix: 3000}
`...)
	for i := range customers {
		text = fmt.Appendf(text, "---\n{kind: Customer, id: c%d, official: [10.%d.%d.0/24], capacity: 1Gbps}\n", i, i/256, i%256)
	}
	documents, err := manifest.Parse("inventory.yaml", text)
	if err != nil {
		t.Fatal(err)
	}
	return replay.Options{Config: replay.Config{Documents: manifest.Protos(documents), Detect: detect.Config{Memory: 320 << 20}}}
}

type packet struct {
	at   time.Time
	data []byte
}

func randomSource(random *traffic.Random) netip.Addr {
	return netip.AddrFrom4([4]byte{byte(20 + random.Below(60)), byte(random.Below(256)), byte(random.Below(256)), 1})
}

// sflowPackets returns raw IP packets with sFlow datagrams. They describe five minutes of web
// traffic, with an NTP reflection of 1.9 Gbps from floodStart to floodEnd.
func sflowPackets(t testing.TB) (packets []packet) {
	t.Helper()
	encoder, err := export.New("sflow", router, 10_000)
	if err != nil {
		t.Fatal(err)
	}
	random := traffic.Seeded(1)
	for second := range lastSecond {
		var samples []traffic.Packet
		for range 5 {
			samples = append(samples, traffic.Packet{
				Source: randomSource(&random), Destination: victim, Protocol: traffic.TCP, Flags: traffic.ACK,
				SourcePort: uint16(30000 + random.Below(9000)), DestinationPort: 443, Length: 200,
			})
		}
		for len(samples) < 55 && floodStart <= second && second < floodEnd {
			samples = append(samples, traffic.Packet{
				Source: randomSource(&random), Destination: victim, Protocol: traffic.UDP,
				SourcePort: 123, DestinationPort: uint16(1024 + random.Below(60000)), Length: 468,
			})
		}
		at := noon.Add(time.Duration(second) * time.Second)
		encoder.Encode(at, samples, func(datagram []byte) { packets = append(packets, packet{at, inUDP(datagram)}) })
	}
	return packets
}

// inUDP prepends 28 bytes of IPv4 and UDP headers, for a datagram from router to the sFlow port.
func inUDP(payload []byte) []byte {
	b := binary.BigEndian.AppendUint16([]byte{0x45, 0}, uint16(28+len(payload)))
	b = append(b, 0, 0, 0, 0, 64, 17, 0, 0, 192, 0, 2, 1, 192, 0, 2, 2, 0x18, 0xc7, 0x18, 0xc7)
	b = binary.BigEndian.AppendUint16(b, uint16(8+len(payload)))
	return append(append(b, 0, 0), payload...)
}

func pcap(packets []packet) (b []byte) {
	const (
		magic   = 0xa1b2c3d4
		version = 4<<16 | 2
		rawIP   = 101
	)
	put := func(values ...uint32) {
		for _, v := range values {
			b = binary.LittleEndian.AppendUint32(b, v)
		}
	}
	put(magic, version, 0, 0, 65535, rawIP)
	for _, p := range packets {
		put(uint32(p.at.Unix()), 0, uint32(len(p.data)), uint32(len(p.data)))
		b = append(b, p.data...)
	}
	return b
}

// replayFiles replays files with the given contents, which it names file0, file1 and so on.
func replayFiles(t testing.TB, o replay.Options, files ...[]byte) (*replay.Result, error) {
	t.Helper()
	dir := t.TempDir()
	for i, data := range files {
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint("file", i)), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var result replay.Result
	sources, err := replay.FileSources(t.Context(), []string{dir, dir}, o.Since, o.Until, result.Note)
	if err != nil {
		t.Fatal(err)
	}
	return &result, replay.Run(t.Context(), o, sources, &result)
}

// TestReplayFindsFloodInImperfectCaptures checks that a replay finds and mitigates the same flood
// in captures that are compressed, split, duplicated, truncated or damaged, and adds a note about
// unusable input.
func TestReplayFindsFloodInImperfectCaptures(t *testing.T) {
	// Each second has 5 samples of web traffic, and the flood adds 50. Outside the flood, a lost
	// datagram therefore costs 5 flows.
	const all = 5*lastSecond + 50*(floodEnd-floodStart)
	packets := sflowPackets(t)
	whole := pcap(packets)
	changed := func(change func(p *packet)) []byte {
		copied := slices.Clone(packets)
		change(&copied[50])
		return pcap(copied)
	}
	var zipped bytes.Buffer
	zipper := gzip.NewWriter(&zipped)
	_, err := zipper.Write(whole)
	if err := errors.Join(err, zipper.Close()); err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		name  string
		files [][]byte
		flows uint64
		note  string // substring of the notes about the input; empty if there must be none
	}{
		{"whole", [][]byte{whole}, all, ""},
		{"gzip", [][]byte{zipped.Bytes()}, all, ""},
		{"rotated, in the wrong order", [][]byte{pcap(packets[130:]), pcap(packets[:130])}, all, ""},
		{"captured twice", [][]byte{whole, whole}, all, ""},
		{"truncated", [][]byte{whole[:len(whole)-10]}, all - 5, "file0"},
		{"a foreign file", [][]byte{whole, []byte("not a capture at all, but long enough")}, all, "file1"},
		{"a time in the future", [][]byte{changed(func(p *packet) { p.at = p.at.AddDate(9, 0, 0) })}, all - 5, "file0"},
		{"a damaged datagram", [][]byte{changed(func(p *packet) { p.data = inUDP(p.data[28:50]) })}, all - 5, router.String()},
	} {
		t.Run(row.name, func(t *testing.T) {
			result, err := replayFiles(t, options(t, 8), row.files...)
			if err != nil {
				t.Fatal(err)
			}
			most := row.flows
			if row.name == "captured twice" {
				// Duplicates are detected with a small hash table, which misses a few.
				most += all / 10
			}
			if unique := result.Flows - result.Duplicates; unique < row.flows || unique > most {
				t.Errorf("got %d unique flows, want %d to %d", unique, row.flows, most)
			}
			notes := slices.DeleteFunc(result.Notes, func(note string) bool { return strings.Contains(note, "customers") })
			if (len(notes) == 0) != (row.note == "") || !strings.Contains(strings.Join(notes, ""), row.note) {
				t.Errorf("notes %q, want one about %q", notes, row.note)
			}
			checkFlood(t, result)
		})
	}
}

// checkFlood checks that the only attack in result is the flood of sflowPackets, with about the
// right times and rate, and that one of its rules matches the flood.
func checkFlood(t *testing.T, result *replay.Result) {
	t.Helper()
	if len(result.Attacks) != 1 {
		t.Fatalf("%d attacks, want 1", len(result.Attacks))
	}
	a := result.Attacks[0]
	delay := a.Start.Sub(noon).Seconds() - floodStart
	endError := a.End.Sub(noon).Seconds() - floodEnd
	if a.Customer != "c7" || a.Verdict != "mitigated" || delay < 0 || delay > 10 || math.Abs(endError) > 30 {
		t.Errorf("attack = %+v, want customer c7, verdict mitigated, a start within 10 s after the flood's and an end within 30 s of it", a)
	}
	if a.PeakBits < 1e9 || a.PeakBits > 3e9 || a.Estimate == (replay.Estimate{}) {
		t.Errorf("PeakBits = %v, Estimate = %+v; want 1e9 to 3e9 and a non-zero estimate", a.PeakBits, a.Estimate)
	}
	flood := flowspec.Packet{Src: router, Dst: victim, Protocol: 17, HasPorts: true, SrcPort: 123, DstPort: 5000, Length: 468}
	checkRules(t, a.Rules, &flood)
}

func checkRules(t *testing.T, rules []string, flood *flowspec.Packet) {
	t.Helper()
	if !slices.ContainsFunc(rules, func(text string) bool {
		rule, err := flowspec.ParseRule(text)
		return err == nil && rule.Match.Matches(flood)
	}) {
		t.Errorf("got rules %q, want one that matches the flood packet %+v", rules, *flood)
	}
}

// TestRulesFromStoredFlowsTolerateFrameLength checks that the rules for a flood of stored 60-byte
// SYNs also match SYNs of 40 bytes. A flow store may count the link layer, and Ethernet pads a SYN
// of 40 bytes to a frame of 60.
func TestRulesFromStoredFlowsTolerateFrameLength(t *testing.T) {
	read := func(_ context.Context, _ replay.Note, each func(*replay.Event) bool) {
		for i := range 10 * 500 {
			f := decode.Flow{
				Exporter: router, Source: netip.AddrFrom4([4]byte{20, byte(i >> 8), byte(i), 1}), Destination: victim, Protocol: 6, TCPFlags: 2,
				SourcePort: uint16(1024 + i*7919%60000), DestinationPort: 443, Packets: 1, Bytes: 60, Rate: 1,
			}
			if !each(&replay.Event{At: noon.Add(time.Duration(i) * time.Second / 500), Flow: decode.Stored{Flow: f}}) {
				return
			}
		}
	}
	o := options(t, 8)
	o.Decode.Sampling = map[netip.Prefix]uint64{netip.PrefixFrom(router, 24): 8000}
	var result replay.Result
	if err := replay.Run(t.Context(), o, []replay.Source{{Start: noon, Size: 1, Read: read}}, &result); err != nil || len(result.Attacks) != 1 {
		t.Fatalf("Run() = %d attacks, %v; want 1 attack", len(result.Attacks), err)
	}
	syn := flowspec.Packet{Src: netip.MustParseAddr("20.4.0.1"), Dst: victim, Protocol: 6, HasPorts: true, SrcPort: 5000, DstPort: 443, TCPFlags: 2, Length: 40}
	checkRules(t, result.Attacks[0].Rules, &syn)
}

// TestSinceAndUntilLimitReplay checks that only the flows in the selected period are replayed, and
// that a period without flows yields ErrNoFlows.
func TestSinceAndUntilLimitReplay(t *testing.T) {
	o := options(t, 8)
	// These 100 seconds have 5 flows each, and end before the flood.
	o.Since = noon.Add(10 * time.Second)
	o.Until = noon.Add(110 * time.Second)
	result, err := replayFiles(t, o, pcap(sflowPackets(t)))
	if err != nil || result.Flows != 500 || len(result.Attacks) != 0 {
		t.Errorf("Run() = %+v, %v; want 500 flows and no attack", result, err)
	}
	o.Since = noon.Add(time.Hour)
	o.Until = time.Time{}
	if _, err := replayFiles(t, o, pcap(sflowPackets(t))); !errors.Is(err, replay.ErrNoFlows) {
		t.Errorf("Run(period without flows) = %v, want ErrNoFlows", err)
	}
}

// TestSavedBaselinesExcludeRunningAttack checks that the baselines saved by a replay let a new
// detector watch the customer immediately, and that they do not include the attack that was in
// progress.
func TestSavedBaselinesExcludeRunningAttack(t *testing.T) {
	o := options(t, 8)
	o.Until = noon.Add(floodEnd * time.Second)
	result, err := replayFiles(t, o, pcap(sflowPackets(t)))
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "baselines")
	fresh := detect.New(o.Detect, slog.New(slog.DiscardHandler))
	if err := errors.Join(result.Detector.SaveBaselines(file), fresh.Load(file)); err != nil {
		t.Fatal(err)
	}
	fresh.Add(noon.Add(time.Hour), &decode.Flow{Exporter: router, Source: router, Destination: victim, Packets: 1, Bytes: 100, Rate: 1})
	if reports := fresh.Tick(noon.Add(time.Hour)); len(reports) > 0 {
		t.Errorf("the new detector reports %+v, want no attacks", reports)
	}
	// The web traffic is 80 Mbps: 5 samples of 200 bytes per second, sampled at 1:10,000.
	if !slices.ContainsFunc(fresh.Status().Customers, func(c detect.CustomerStatus) bool {
		return c.ID == "c7" && c.State == detect.Watched && c.Usual.Bits > 40e6 && c.Usual.Bits < 120e6
	}) {
		t.Errorf("customers = %+v, want c7 watched with a baseline of 40 to 120 Mbps", fresh.Status().Customers)
	}
}

// TestReplaySkipsLongGapInCapture checks that a gap of one year between packets is not simulated
// second by second, and that the flows on both sides of it are replayed.
func TestReplaySkipsLongGapInCapture(t *testing.T) {
	packets := sflowPackets(t)[:20]
	for i := 10; i < len(packets); i++ {
		packets[i].at = packets[i].at.AddDate(1, 0, 0)
	}
	o := options(t, 1)
	seconds := 0
	o.Progress = func(*replay.Result, float64) { seconds++ }
	result, err := replayFiles(t, o, pcap(packets))
	if err != nil || result.Flows != 100 || seconds > 1000 {
		t.Errorf("Run() = %d flows in %d progress steps, %v; want 100 flows in at most 1000 steps", result.Flows, seconds, err)
	}
}

// FuzzCapture checks that replaying an arbitrary file returns an error if and only if it yields no
// flows.
func FuzzCapture(f *testing.F) {
	f.Add(pcap(sflowPackets(f)[:3]))
	o := options(f, 1)
	f.Fuzz(func(t *testing.T, data []byte) {
		result, err := replayFiles(t, o, data)
		if (err == nil) != (result.Flows > 0) {
			t.Errorf("Run() = %d flows, error %v; want an error exactly if there are no flows", result.Flows, err)
		}
	})
}

// BenchmarkDay replays an hour of sFlow at 5,000 flows/s to 1,000 customers, and reports how long a
// day would take. The time includes generating the datagrams.
func BenchmarkDay(b *testing.B) { benchmarkReplay(b, 3600, 5000, 1000) }

// BenchmarkPeriod shows that a day costs the same in a short and in a long replay. The baselines
// are full after 20 minutes.
func BenchmarkPeriod(b *testing.B) {
	for _, hours := range []int{1, 10} {
		b.Run(fmt.Sprint(hours, "h"), func(b *testing.B) { benchmarkReplay(b, 3600*hours, 1000, 200) })
	}
}

func benchmarkReplay(b *testing.B, seconds, flowsPerSecond, customers int) {
	read := func(_ context.Context, _ replay.Note, each func(*replay.Event) bool) {
		encoder, _ := export.New("sflow", router, 1000)
		random := traffic.Seeded(1)
		samples := make([]traffic.Packet, flowsPerSecond)
		var event replay.Event
		for second := range seconds {
			for i := range samples {
				customer := random.Below(customers)
				samples[i] = traffic.Packet{
					Source: randomSource(&random), Destination: netip.AddrFrom4([4]byte{10, byte(customer / 256), byte(customer), byte(random.Below(8))}),
					Protocol: traffic.TCP, Flags: traffic.ACK, SourcePort: 443, DestinationPort: uint16(32768 + random.Below(28000)),
					Length: uint16(52 + random.Below(1448)),
				}
			}
			at := noon.Add(time.Duration(second) * time.Second)
			encoder.Encode(at, samples, func(datagram []byte) {
				event = replay.Event{At: at, From: netip.AddrPortFrom(router, 0), Datagram: datagram}
				each(&event)
			})
		}
	}
	o := options(b, customers)
	var result replay.Result
	for b.Loop() {
		result = replay.Result{}
		if err := replay.Run(b.Context(), o, []replay.Source{{Read: read}}, &result); err != nil {
			b.Fatal(err)
		}
	}
	runtime.GC()
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	b.ReportMetric(b.Elapsed().Minutes()/float64(b.N)*traffic.Day/float64(seconds), "min/day")
	b.ReportMetric(float64(memory.HeapAlloc>>20), "MiB-live")
	if result.Flows != uint64(seconds*flowsPerSecond) || len(result.Attacks) > 0 {
		b.Errorf("got %d flows and %d attacks, want %d and 0", result.Flows, len(result.Attacks), seconds*flowsPerSecond)
	}
}
