package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// exportFlows sends the same sFlow to each address until the test ends: 8 Mbit/s of web traffic to
// 203.0.113.10 and, while flooding is true, 2 Gbit/s of DNS responses.
func exportFlows(t *testing.T, flooding *atomic.Bool, addresses ...string) {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		defer conn.Close()
		ticks := time.NewTicker(100 * time.Millisecond)
		defer ticks.Stop()
		for n := 0; t.Context().Err() == nil; n++ {
			<-ticks.C
			d := sim.SFlow{Agent: netip.MustParseAddr("127.0.0.1"), Sequence: n, Uptime: time.Duration(n) * 100 * time.Millisecond}
			for i := range 20 {
				f := sim.Flow{
					Source: netip.AddrFrom4([4]byte{198, 18, byte(n), byte(i)}), Destination: netip.MustParseAddr("203.0.113.10"),
					Protocol: 6, TCPFlags: 0x10, SourcePort: uint16(20_000 + i + n%1000*20), DestinationPort: 443,
				}
				rate, payload := 50, 200
				if i >= 10 && !flooding.Load() {
					break
				}
				if i >= 10 {
					f.Protocol, f.SourcePort, f.DestinationPort = 17, 53, f.SourcePort
					rate, payload = 2000, 1200
				}
				header := sim.Frame(f, payload)
				d.Samples = append(d.Samples, sim.FlowSample{Source: 1 + i/10, Rate: rate, Input: 1 + i/10, Header: header, Length: len(header) + payload})
			}
			for _, address := range addresses {
				// Sending to a dead collector is the purpose of the test.
				_, _ = conn.WriteTo(d.Bytes(), net.UDPAddrFromAddrPort(netip.MustParseAddrPort(address)))
			}
		}
	}()
}

// TestNodeQueriesSecondCollector kills the only collector in the node's config file. The customer's
// traffic, suggestions, estimates and the harm check must then come from the other collector, whose
// address the node does not know. Both use TLS, as after `tidegate init`.
func TestNodeQueriesSecondCollector(t *testing.T) {
	t.Parallel()
	configured := freePort(t)
	s := startSingleWith(t, func(*single) string { return fmt.Sprintf("flows: {collector: {url: %q}}\n", "https://"+configured) })
	admin := s.as("admin")
	withCapacity := strings.Replace(inventory, "name: University A\n", "name: University A\ncapacity: 1Gbps\n", 1)
	admin.mustRun("apply", "-f", writeFile(t, s.lab, "capacity.yaml", withCapacity), "--reason", "the harm check needs it")
	var collectors []*routers.Process
	var listen []string
	for i, answer := range []string{configured, "127.0.0.1:0"} {
		name := fmt.Sprint("flows", i)
		listen = append(listen, freePort(t))
		p, err := s.lab.Start(name, binary, "flows", "--detect", "--observe", "--name", name, "--listen", listen[i], "--from", "127.0.0.1",
			"--answer", answer, "--answer-tls", s.as("node").tlsDir, "--server", s.api, "--tls-dir", s.as("detector").tlsDir,
			"--data", filepath.Join(s.lab.Dir(), name), "--detect-config", writeFile(t, s.lab, "detect.yaml", "learn: 10s\n"))
		if err != nil {
			t.Fatal(err)
		}
		collectors = append(collectors, p)
	}
	var flooding atomic.Bool
	exportFlows(t, &flooding, listen...)
	expect := func(want string, args ...string) {
		t.Helper()
		eventually(t, fmt.Sprintf("%v prints %q", args, want), func(context.Context) error {
			if text := oneLine(admin.run(args...)); !strings.Contains(text, want) {
				time.Sleep(time.Second) // Each attempt starts a process.
				return errors.New(text)
			}
			return nil
		})
	}
	expect("2 of 2 collectors working", "detector", "status")
	expect("uni-a watched", "detector", "status")
	collectors[0].Kill()

	// The flood begins after the first collector's death, so no answer about it can be a cached one.
	flooding.Store(true)
	expect("sport 53", "mitigation", "suggest", "203.0.113.10")
	expect("udp/53 replies", "customer", "traffic", "uni-a")
	eventually(t, "the attack has an estimate and a result of the harm check", func(context.Context) error {
		var list struct {
			Attacks []struct {
				Effect struct {
					Bits float64 `json:"attack_bits_per_second"`
				}
			}
			Harmed    []any
			Unchecked string
		}
		text := admin.mustRun("attack", "list", "-o", "json")
		if err := json.Unmarshal([]byte(text), &list); err != nil {
			return err
		}
		estimated := len(list.Attacks) > 0 && list.Attacks[0].Effect.Bits > 1e9
		if !estimated || len(list.Harmed) == 0 || list.Unchecked != "" {
			time.Sleep(time.Second)
			return errors.New(text)
		}
		return nil
	})
}
