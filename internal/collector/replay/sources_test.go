package replay_test

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/collector/replay"
	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

func wantNote(t *testing.T, result *replay.Result, words string) {
	t.Helper()
	if !strings.Contains(strings.Join(result.Notes, "\n"), words) {
		t.Errorf("Notes = %q, want one containing %q", result.Notes, words)
	}
}

func replayEvents(t *testing.T, events []replay.Event) *replay.Result {
	t.Helper()
	read := func(_ context.Context, _ replay.Note, each func(*replay.Event) bool) {
		for i := range events {
			if !each(&events[i]) {
				return
			}
		}
	}
	var result replay.Result
	if err := replay.Run(t.Context(), options(t, 8), []replay.Source{{Read: read}}, &result); err != nil {
		t.Fatal(err)
	}
	return &result
}

// ipfixTemplates returns an IPFIX message with a flow template and a sampling rate.
func ipfixTemplates(at time.Time, rate uint32) []byte {
	return sim.IPFIX(at, 1, sim.Set(2, sim.Template(256, sim.FlowFields(false)...)),
		sim.Set(3, sim.Options(257, sim.Field{Element: 149, Length: 4}, sim.Field{Element: 34, Length: 4})),
		sim.Set(257, binary.BigEndian.AppendUint32([]byte{0, 0, 0, 1}, rate)))
}

// ipfixReflection returns an IPFIX message with 50 NTP responses. One message per second is 1.9
// Gbps at a sampling rate of 1:10,000.
func ipfixReflection(at time.Time) []byte {
	var records [][]byte
	for i := range uint32(50) {
		n := (uint32(at.Unix())*50 + i) * 2654435761
		records = append(records, sim.Record(sim.Flow{
			Source: sim.RemoteHost(n), Destination: victim, Protocol: 17, SourcePort: 123, DestinationPort: uint16(n >> 8), Packets: 1, Bytes: 468,
		}))
	}
	return sim.IPFIX(at, 1, sim.Set(256, records...))
}

// TestReplayUsesTemplatesFromBeforeThePeriod checks that IPFIX records are decoded with a template
// that was captured 29 minutes before the replayed period.
func TestReplayUsesTemplatesFromBeforeThePeriod(t *testing.T) {
	o := options(t, 8)
	o.Since = noon.Add(29 * time.Minute)
	result, err := replayFiles(t, o, pcap([]packet{{noon, inUDP(ipfixTemplates(noon, 1000))}}), pcap([]packet{{o.Since, inUDP(ipfixReflection(o.Since))}}))
	if err != nil || result.Flows != 50 || !result.From.Equal(o.Since) {
		t.Errorf("Run() = %+v, %v; want 50 flows and From equal to Since", result, err)
	}
}

// TestExportersWithOneAddressAreDistinguishedByPort checks that two exporters with the same address
// and different sampling rates are distinguished by their source ports. Without ports, the replay
// must note the conflict.
func TestExportersWithOneAddressAreDistinguishedByPort(t *testing.T) {
	var packets []packet
	var withoutPorts []replay.Event
	for second := range 20 {
		at := noon.Add(time.Duration(second) * time.Second)
		// The first and the third datagram share a port, so the flood is sampled at 1:10,000. The
		// other exporter's rate of 1:100 would make it appear 100 times smaller.
		for i, datagram := range [][]byte{ipfixTemplates(at, 10_000), ipfixTemplates(at, 100), ipfixReflection(at)} {
			data := inUDP(datagram)
			data[21] = byte(i % 2) // low byte of the UDP source port
			packets = append(packets, packet{at, data})
			withoutPorts = append(withoutPorts, replay.Event{At: at, From: netip.AddrPortFrom(router, 0), Datagram: datagram})
		}
	}
	result, err := replayFiles(t, options(t, 8), pcap(packets))
	if err != nil || len(result.Attacks) != 1 || result.Attacks[0].PeakBits < 1.5e9 {
		t.Errorf("Run() = %+v, %v; want one attack with a peak of at least 1.5 Gbps", result, err)
	}
	wantNote(t, replayEvents(t, withoutPorts), "share its address")
}

// TestReplayHandlesFlowsWithoutTimesAndFlags replays flows as ClickHouse stores them, without start
// and end times and, by default, without TCP flags. Fifty flows of 3.4 Gbps in total are exported
// twice, 10 s apart. The peak must not be overestimated, and notes must name the missing fields.
func TestReplayHandlesFlowsWithoutTimesAndFlags(t *testing.T) {
	var events []replay.Event
	for second := range 160 {
		for i := range 50 {
			f := decode.Flow{
				Exporter: router, Source: sim.RemoteHost(uint32(i) << 20), Destination: victim, Protocol: 6, SourcePort: 443,
				DestinationPort: uint16(40000 + i), Packets: 1, Bytes: 300, Rate: 1000, Unknown: missingfields.TCPFlags,
			}
			at := noon.Add(time.Duration(second) * time.Second)
			events = append(events, replay.Event{At: at, Flow: decode.Stored{Flow: f}})
			if second == 130 || second == 140 {
				f = decode.Flow{
					Exporter: router, Source: f.Source, Destination: victim, Protocol: 17, SourcePort: 5000, DestinationPort: 7777,
					Packets: 60, Bytes: 60 * 1400, Rate: 1000,
				}
				events = append(events, replay.Event{At: at, Flow: decode.Stored{Flow: f}})
			}
		}
	}
	result := replayEvents(t, events)
	if len(result.Attacks) != 1 || result.Attacks[0].PeakBits > 3.5e9 {
		t.Errorf("Attacks = %+v, want one with a peak of at most 3.5 Gbps", result.Attacks)
	}
	wantNote(t, result, "lack TCP flags")
	wantNote(t, result, "no usable start and end")
}

// TestConcatenatedCapturesCauseNoFalseAttack checks that two captures of the same period,
// concatenated into one file, are not mistaken for a burst of traffic. A note must recommend
// reordercap.
func TestConcatenatedCapturesCauseNoFalseAttack(t *testing.T) {
	calm := sflowPackets(t)[:floodStart-1]
	other := slices.Clone(calm)
	for i := range other {
		other[i].data = slices.Clone(other[i].data)
		other[i].data[28+11]++ // change the sFlow agent address
	}
	result, err := replayFiles(t, options(t, 8), pcap(append(calm, other...)))
	if err != nil || len(result.Attacks) > 0 {
		t.Errorf("Run() = %+v, %v; want no attacks", result, err)
	}
	wantNote(t, result, "reordercap")
}

// TestUnknownCustomerInSettingsIsNoted checks that a replay adds a note if the detector's settings
// name a customer that is not in the inventory.
func TestUnknownCustomerInSettingsIsNoted(t *testing.T) {
	o := options(t, 8)
	var err error
	o.Detect.Settings, err = detect.ParseSettings("detect.yaml", []byte("customers: [{id: mistyped}]"))
	if err != nil {
		t.Fatal(err)
	}
	result, _ := replayFiles(t, o, pcap(sflowPackets(t)[:3]))
	wantNote(t, result, "mistyped")
}

// TestFileSourcesFollowsSymlinksOnce checks that FileSources finds a capture once despite duplicate
// and looping symbolic links, and records a note about a dangling link.
func TestFileSourcesFollowsSymlinksOnce(t *testing.T) {
	top := t.TempDir()
	elsewhere := t.TempDir()
	if err := os.WriteFile(filepath.Join(elsewhere, "flows"), pcap(sflowPackets(t)[:3]), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, target := range map[string]string{"router": elsewhere, "again": elsewhere, "loop": top, "dangling": "nowhere"} {
		if err := os.Symlink(target, filepath.Join(top, name)); err != nil {
			t.Fatal(err)
		}
	}
	var result replay.Result
	sources, err := replay.FileSources(t.Context(), []string{top}, time.Time{}, time.Time{}, result.Note)
	if err != nil || len(sources) != 1 || len(result.Notes) != 1 {
		t.Errorf("FileSources() = %d sources, notes %q, error %v; want one source and one note", len(sources), result.Notes, err)
	}
}

// TestFloodIsDetectedInDownsampledTraffic replays 16,000 flows per second, so that the victim's
// downloads are downsampled. A flood of 3.4 Gbps that imitates them must still be detected in time
// and at its true rate.
func TestFloodIsDetectedInDownsampledTraffic(t *testing.T) {
	const seconds, onset, calmFlows, floodFlows = 34, 24, 16_000, 3000
	for name, kind := range map[string]decode.Flow{"ACK": {Protocol: 6, TCPFlags: 16}, "QUIC": {Protocol: 17}} {
		read := func(_ context.Context, _ replay.Note, each func(*replay.Event) bool) {
			random := rand.New(rand.NewPCG(1, 2))
			for second := range seconds {
				// The factor second/onset is 0 before the flood and 1 during it. The calm flows are
				// spread over 64 customers, and the flood goes to victim.
				for i := range calmFlows + floodFlows*(second/onset) {
					f := decode.Flow{
						Exporter: router, Source: sim.RemoteHost(random.Uint32()), Destination: victim, Protocol: kind.Protocol,
						TCPFlags: kind.TCPFlags, SourcePort: 443, DestinationPort: uint16(32768 + i), Packets: 1, Bytes: 1400, Rate: 100,
					}
					if i < calmFlows {
						f.Destination = netip.AddrFrom4([4]byte{10, 0, byte(i % 64), 7})
					}
					each(&replay.Event{At: noon.Add(time.Duration(second) * time.Second), Flow: decode.Stored{Flow: f}})
				}
			}
		}
		o := options(t, 64)
		o.Detect.Settings.Learn = 10 * time.Second
		var result replay.Result
		if err := replay.Run(t.Context(), o, []replay.Source{{Read: read}}, &result); err != nil || len(result.Attacks) != 1 {
			t.Fatalf("%s: Run() = %d attacks, %v; want 1 attack", name, len(result.Attacks), err)
		}
		a := result.Attacks[0]
		kept := result.Detector.Status().Exporters[0].Samples
		if kept > result.Flows*2/3 || len(a.Rules) == 0 || a.Start.Sub(noon).Seconds() > onset+5 || a.PeakBits < 3e9 || a.PeakBits > 3.7e9 {
			t.Errorf("%s: kept %d of %d flows, attack = %+v; want at most 2/3 kept, and rules, a start within 5 s and a peak of 3 to 3.7 Gbps", name, kept, result.Flows, a)
		}
	}
}
