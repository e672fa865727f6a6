package detector

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/lab/traffic"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// packets generates the given number of datagrams of an attack and returns their parsed packets.
func packets(t *testing.T, vector attack.Vector, to string, datagrams int) []traffic.Packet {
	t.Helper()
	f := traffic.Flow{Class: "attack", Vector: vector, PPS: 1, Duration: time.Second, Destinations: make([]traffic.Prefix, 1)}
	if err := f.Destinations[0].UnmarshalText([]byte(to)); err != nil {
		t.Fatal(err)
	}
	all, err := f.Packets(datagrams)
	if err != nil {
		t.Fatal(err)
	}
	var out []traffic.Packet
	for _, b := range all {
		p, ok := traffic.Parse(b)
		if !ok {
			t.Fatalf("traffic.Parse(% x) failed, want a packet", b)
		}
		out = append(out, p)
	}
	return out
}

func defaults(t *testing.T, c Config) Config {
	t.Helper()
	c, err := c.withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestMeterClassifiesEachVector checks that the detector classifies the generated packets of each
// vector, including fragments, as that vector.
func TestMeterClassifiesEachVector(t *testing.T) {
	for _, vector := range traffic.Vectors() {
		for _, to := range []string{"203.0.113.10", "2001:db8:a::10"} {
			t.Run(fmt.Sprint(vector, " ", to), func(t *testing.T) {
				m := newMeter(defaults(t, Config{}))
				now := time.Unix(1000, 0)
				m.detectAttackEvents(now)
				for _, p := range packets(t, vector, to, 300) {
					m.countPacket(&p)
				}
				want := vector
				if vector == attack.VectorCarpetBombing || vector == attack.VectorUnknown {
					// To a single address, these vectors are plain UDP floods.
					want = attack.VectorUDPFlood
				}
				var got []attack.Vector
				for _, c := range m.detectAttackEvents(now.Add(100 * time.Millisecond)) {
					got = append(got, c.vector)
				}
				if diff := cmp.Diff([]attack.Vector{want}, got); diff != "" {
					t.Errorf("detected vectors (-want +got):\n%s", diff)
				}
			})
		}
	}
}

// TestSignalNamesDominantDestinationPort checks that a signal names the destination port if the
// flood targets one service, even if other ports are in use too, and names none if the flood
// targets several ports.
func TestSignalNamesDominantDestinationPort(t *testing.T) {
	for _, row := range []struct {
		name string
		port func(packet int) uint16
		want string
	}{
		{"one port", func(int) uint16 { return 443 }, "443-443"},
		{"one port and a little other traffic", func(n int) uint16 { return []uint16{80, 443, 443, 443, 443, 443, 443, 443, 443, 443}[n%10] }, "443-443"},
		{"one port after mixed first packets", func(n int) uint16 {
			if n < 10 {
				return uint16(80 + n%2)
			}
			return 443
		}, "443-443"},
		{"two ports", func(n int) uint16 { return uint16(80 + n%2) }, ""},
		{"all ports", func(n int) uint16 { return uint16(1 + n*37) }, ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			cfg := defaults(t, Config{})
			m, now := newMeter(cfg), time.Unix(1000, 0)
			m.detectAttackEvents(now)
			for n, p := range packets(t, attack.VectorSYNFlood, "203.0.113.10", 300) {
				p.DstPort = row.port(n)
				m.countPacket(&p)
			}
			changes := m.detectAttackEvents(now.Add(100 * time.Millisecond))
			if len(changes) != 1 {
				t.Fatalf("detectAttackEvents() returned %d events, want 1", len(changes))
			}
			got := ""
			for _, r := range newReportQueue(cfg, nil, nil).buildSignal(&changes[0], now).GetDestinationPorts() {
				got += fmt.Sprintf("%d-%d", r.GetLow(), r.GetHigh())
			}
			if got != row.want {
				t.Errorf("destination ports of the signal = %q, want %q", got, row.want)
			}
		})
	}
}

// fakeCluster records the signals that it receives and answers each with the verdict "mitigated".
// While it is unreachable, Report blocks until its context ends.
type fakeCluster struct {
	mu          sync.Mutex // guards the fields below
	got         []string
	unreachable bool
}

func (c *fakeCluster) Report(ctx context.Context, signals ...*pb.Signal) ([]*pb.Verdict, error) {
	c.mu.Lock()
	away := c.unreachable
	c.mu.Unlock()
	if away {
		<-ctx.Done()
		return nil, fmt.Errorf("%w: nobody", ctx.Err())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []*pb.Verdict
	for _, s := range signals {
		c.got = append(c.got, fmt.Sprintf("%s %d %s %s %.0f", strings.TrimPrefix(s.GetKind().String(), "SIGNAL_KIND_"), s.GetSeq(), s.GetVector(), strings.Join(s.GetTargets(), ","), s.GetPacketsPerSecond()))
		out = append(out, &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_MITIGATED, Code: "mitigated"})
	}
	return out, nil
}

func (c *fakeCluster) popSignals() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := c.got
	c.got = nil
	return out
}

func (c *fakeCluster) setUnreachable(away bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unreachable = away
}

// TestReportQueueSendsStartUpdateAndEnd checks that an attack is reported when it starts, while it
// lasts and when it ends. A cluster that was unreachable must receive only the latest state.
func TestReportQueueSendsStartUpdateAndEnd(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cfg := defaults(t, Config{Inside: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}})
		var c fakeCluster
		var out bytes.Buffer
		m, q := newMeter(cfg), newReportQueue(cfg, &c, &out)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- q.run(ctx) }()
		attack, elsewhere := packets(t, attack.VectorSYNFlood, "203.0.113.10", 1)[0], packets(t, attack.VectorSYNFlood, "198.51.100.1", 1)[0]
		// pass advances the time by d. Every 10 ms, it counts the given number of packets for each
		// of the two destinations.
		pass := func(d time.Duration, each int) {
			for range d / evaluationInterval {
				for range each {
					m.countPacket(&attack)
					m.countPacket(&elsewhere)
				}
				q.enqueue(m.detectAttackEvents(time.Now()))
				time.Sleep(evaluationInterval)
			}
			synctest.Wait()
		}
		// expect checks the signals since its last call. Each is written as its kind, sequence
		// number, vector, target and packet rate.
		expect := func(what string, want ...string) {
			t.Helper()
			if diff := cmp.Diff(want, c.popSignals()); diff != "" {
				t.Errorf("%s: reported signals (-want +got):\n%s", what, diff)
			}
		}
		// Five packets in 10 ms are 500 packets per second, and 50 are 5,000. The destination
		// elsewhere is outside cfg.Inside, and must never be reported.
		pass(time.Second, 5)
		expect("below the threshold")
		pass(time.Second, 50)
		expect("at the start", "START 1 syn_flood 203.0.113.10 1153")
		pass(10*time.Second, 50)
		expect("during the attack", "UPDATE 2 syn_flood 203.0.113.10 5000")
		pass(4*time.Second, 0)
		expect("a pause")
		pass(time.Second, 50)
		pass(6*time.Second, 0)
		expect("after the end", "END 3   0")
		c.setUnreachable(true)
		pass(13*time.Second, 50)
		c.setUnreachable(false)
		pass(3*time.Second, 50)
		expect("after an attack began while the cluster was unreachable", "START 8 syn_flood 203.0.113.10 5000")
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		var first LogRecord
		if err := json.NewDecoder(&out).Decode(&first); err != nil || first.Kind != "start" || first.Verdict != "mitigated" || first.Target != "203.0.113.10" {
			t.Errorf("first log record = %+v, %v; want kind start, verdict mitigated and target 203.0.113.10", first, err)
		}
	})
}

// TestLabDetectorConfigRejectsInvalidValues checks that an out-of-range duration, threshold or
// confidence causes an error that names the setting and its value.
func TestLabDetectorConfigRejectsInvalidValues(t *testing.T) {
	for want, cfg := range map[string]Config{
		"window 1ms": {Window: time.Millisecond}, "quiet -1s": {Quiet: -time.Second}, "threshold 0.5": {Threshold: 0.5}, "confidence 2": {Confidence: 2},
	} {
		if _, err := cfg.withDefaults(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("withDefaults(%+v) error = %v, want one containing %q", cfg, err, want)
		}
	}
}
