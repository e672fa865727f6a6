//go:build slow

package integration_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// flowExporter is a real flow exporter with its own source address.
type flowExporter struct {
	name    string
	address string
	rate    uint64 // its sampling rate
	argv    []string
}

// TestCollectorCountsPacketsOfRealExporters has softflowd and pmacct export the same packets as
// NetFlow v5, NetFlow v9, IPFIX and sFlow, with and without sampling. The collector's total for
// each exporter must be close to the number sent. The test then checks that the collector loses no
// flow at 5,000 datagrams per second.
func TestCollectorCountsPacketsOfRealExporters(t *testing.T) {
	for _, name := range []string{"softflowd", "pmacctd"} {
		if _, err := exec.LookPath(name); err != nil {
			routers.Missing(t, "the Debian packages softflowd and pmacct ("+name+" is not in PATH)")
		}
	}
	s := newTrafficLab(t)
	soft := func(i int, more ...string) []string {
		return append([]string{
			"softflowd", "-d", "-i", "upstream", "-t", "maxlife=2", "-t", "udp=1", "-t", "general=1", "-t", "expint=1", "-n", fmt.Sprintf("10.9.0.%d:2055", i),
			"-p", fmt.Sprintf("%s/soft%d.pid", s.edge.Dir(), i), "-c", fmt.Sprintf("%s/soft%d.ctl", s.edge.Dir(), i),
		}, more...)
	}
	pmacct := writeFile(t, s.edge, "pmacctd.conf", `daemonize: false
pcap_interface: upstream
aggregate: src_host, dst_host, src_port, dst_port, proto, tos, tcpflags
plugins: nfprobe[v9], nfprobe[ipfix], sfprobe[sflow]
nfprobe_receiver[v9]: 10.9.0.6:2055
nfprobe_version[v9]: 9
nfprobe_timeouts[v9]: udp=1:general=1:maxlife=2:expint=1
nfprobe_receiver[ipfix]: 10.9.0.7:2055
nfprobe_version[ipfix]: 10
nfprobe_timeouts[ipfix]: udp=1:general=1:maxlife=2:expint=1
sfprobe_receiver[sflow]: 10.9.0.8:2055
sfprobe_agentip[sflow]: 10.9.0.8
sampling_rate[sflow]: 10
`)
	exporters := []flowExporter{
		{"softflowd, NetFlow v5", "10.9.0.1", 1, soft(1, "-v", "5")},
		{"softflowd, NetFlow v9", "10.9.0.2", 1, soft(2, "-v", "9")},
		{"softflowd, IPFIX", "10.9.0.3", 1, soft(3, "-v", "10")},
		{"softflowd, IPFIX, 1:10", "10.9.0.4", 10, soft(4, "-v", "10", "-s", "10")},
		{"pmacctd, NetFlow v9", "10.9.0.6", 1, []string{"pmacctd", "-f", pmacct}},
		{"pmacctd, IPFIX", "10.9.0.7", 1, nil},
		{"pmacctd, sFlow, 1:10", "10.9.0.8", 10, nil},
	}
	var listen, rates []string
	for _, e := range exporters {
		s.run(s.edge, "ip addr add "+e.address+"/32 dev lo")
		listen = append(listen, e.address+":2055")
		if e.rate == 1 { // these exporters do not declare that they are unsampled
			rates = append(rates, e.address+"=1")
		}
	}
	collector, err := s.edge.Start("flows", binary, "flows", "--listen", strings.Join(listen, ","), "--from", "10.9.0.0/24",
		"--sampling", strings.Join(rates, ","), "--data", s.edge.Dir()+"/flows")
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "the collector responds", func(context.Context) error {
		if r := s.command(s.edge, "curl", "-sf", "http://127.0.0.1:7490/livez"); r.Code != 0 {
			return fmt.Errorf("exit code %d", r.Code)
		}
		return collector.Check()
	})
	for i, e := range exporters {
		if e.argv == nil {
			continue
		}
		if _, err := s.edge.Start(fmt.Sprintf("exporter%d", i), e.argv...); err != nil {
			t.Fatal(err)
		}
	}

	from := time.Now().UTC().Truncate(time.Minute).Add(time.Minute)
	// The collector's data is incomplete for the minute in which it started.
	time.Sleep(time.Until(from))

	// Some exporters hold back the end of a burst until more packets follow, so the checks below
	// keep sending.
	where := []flowspec.Match{{Family: flowspec.IPv4, Components: []flowspec.Component{
		flowspec.Destination(netip.MustParsePrefix("198.18.0.254/32")), flowspec.Proto(17), flowspec.Ports(flowspec.DestinationPort, flowspec.One(53)),
	}}}
	seen := func() map[string]flow.Row {
		out := map[string]flow.Row{}
		q := flow.SumQuery{From: from, To: time.Now().Add(time.Minute), Where: where, By: []flow.Column{flow.Exporter}}
		for _, r := range s.queryCollector(q).Rows {
			out[r.Exporter] = r
		}
		return out
	}
	out := s.dialFrom(s.visitor, "198.18.0.254:53")
	sent := uint64(0)
	send := func(n int) {
		for range n {
			if _, err := out.Write(make([]byte, 1000)); err == nil || strings.Contains(err.Error(), "refused") {
				// "refused" is the ICMP response to an earlier packet.
				sent++
			}
			time.Sleep(time.Millisecond)
		}
	}
	eventually(t, "all exporters have reported flows", func(context.Context) error {
		send(100)
		if got := seen(); len(got) < len(exporters) {
			return fmt.Errorf("got flows from %d exporters, want %d: %+v", len(got), len(exporters), got)
		}
		return nil
	})
	before, base := seen(), sent
	send(5000)
	for _, e := range exporters {
		eventually(t, e.name+" has reported all packets", func(context.Context) error {
			send(50)
			r := seen()[e.address]
			got, want := float64(r.Packets-before[e.address].Packets), float64(sent-base)
			// A packet has 1000 bytes of payload and 28 bytes of IP and UDP headers.
			if r.Rate != e.rate || r.Bytes != r.Packets*1028 || got < 0.8*want || got > 1.25*want {
				return fmt.Errorf("got %.0f packets in %+v, want 0.8 to 1.25 times %.0f, with rate %d and 1028 bytes per packet", got, r, want, e.rate)
			}
			return nil
		})
	}

	// Send 5,000 datagrams per second, each with 25 flows.
	flow := sim.Flow{Source: netip.MustParseAddr("198.51.100.1"), Destination: netip.MustParseAddr("203.0.113.1"), Protocol: 17, Packets: 1, Bytes: 100}
	var list []sim.Flow
	for i := range 25 {
		flow.SourcePort = uint16(i)
		list = append(list, flow)
	}
	full := s.dialFrom(s.edge, "10.9.0.1:2055")
	datagram, began := sim.V5(time.Now(), 1, list...), time.Now()
	const all = 15_000
	for i := range all {
		if _, err := full.Write(datagram); err != nil {
			t.Fatal(err)
		}
		if ahead := time.Duration(i)*time.Second/5000 - time.Since(began); ahead > 10*time.Millisecond {
			time.Sleep(ahead)
		}
	}
	t.Logf("%d datagrams in %s", all, time.Since(began))
	where[0].Components = []flowspec.Component{flowspec.Destination(netip.MustParsePrefix("203.0.113.1/32"))}
	eventually(t, "the collector has stored every flow of every datagram", func(context.Context) error {
		if got := seen()["10.9.0.1"].Packets; got != all*25 {
			return fmt.Errorf("got %d flows, want %d: %s", got, all*25, s.command(s.edge, "curl", "-s", "http://127.0.0.1:7490/metrics").Stdout)
		}
		return nil
	})
}

// queryCollector sends q to the collector on the edge machine and returns the result.
func (s *trafficLab) queryCollector(q flow.SumQuery) flow.SumResult {
	s.t.Helper()
	b, err := json.Marshal(q)
	if err != nil {
		s.t.Fatal(err)
	}
	var a flow.SumResult
	r := s.command(s.edge, "curl", "-s", "--data-binary", string(b), "http://127.0.0.1:7490/v1/flows")
	if strings.Contains(r.Stdout, `"no_flows"`) {
		return a
	}
	if err := json.Unmarshal([]byte(r.Stdout), &a); err != nil || a.Rows == nil {
		s.t.Fatalf("the collector responded %q (error %v), want JSON with rows", r.Stdout, err)
	}
	return a
}
