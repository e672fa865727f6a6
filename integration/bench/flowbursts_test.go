package bench_test

import (
	wire "encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/capture"
)

// compareBursty sends the Monday morning traffic of integration/calm to tidegate's collector and to
// FastNetMon. The downloads in that traffic cause far more analyses in the detector, and more
// queries from the node, than steady traffic does. The measurement follows a warm-up of the same
// length.
func compareBursty(b *testing.B, customers, seconds int) {
	const (
		// The program integration/calm requires at least the detector's default learning time.
		shortest         = 2 * time.Minute
		flowsPerCustomer = 10 // approximate, per second
		sampleCountAt    = 24 // the offset in an sFlow datagram from an IPv4 agent
	)
	duration := time.Duration(seconds) * time.Second
	dir := b.TempDir()
	generate := exec.CommandContext(b.Context(), "go", "run", "../calm", "-save", dir, "-customers", fmt.Sprint(customers),
		"-origin", "9h50m", "-from", "10h", "-for", max(2*duration+time.Second, shortest).String())
	if out, err := generate.CombinedOutput(); err != nil {
		b.Fatalf("cannot generate the traffic: %v\n%s", err, out)
	}
	load := flowLoad{protocol: "sflow", rate: flowsPerCustomer * customers}
	inventory := string(must(os.ReadFile(filepath.Join(dir, "inventory-true.yaml"))))
	for _, customer := range regexp.MustCompile(`.*official: \[(.*?)\].*`).FindAllStringSubmatch(inventory, -1) {
		load.inventory = append(load.inventory, customer[0])
		load.networks = append(load.networks, netip.MustParsePrefix(customer[1]))
	}
	ours, theirs := load.startBothCollectors(b)
	c := &comparison{B: b, rivals: []*measuredCollector{ours, theirs}}

	conn := must(net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(ours.address.Addr(), 0))))
	defer conn.Close()
	exporter := capture.Reassembler{Each: func(d capture.Datagram) {
		c.datagrams++
		c.flows += int(wire.BigEndian.Uint32(d.Payload[sampleCountAt:]))
		for _, r := range c.rivals {
			must(conn.WriteToUDPAddrPort(d.Payload, r.address))
		}
	}}
	file := must(os.Open(filepath.Join(dir, "flows.pcap")))
	defer file.Close()
	recording := must(capture.NewReader(file))
	next := must(recording.Next())
	shift := time.Since(next.Time)
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	play := func() {
		for end := next.Time.Add(duration); next.Time.Before(end); <-ticker.C {
			for time.Since(next.Time) >= shift && next.Time.Before(end) {
				exporter.Add(&next)
				next = must(recording.Next())
			}
		}
	}
	play()
	c.measure(0, duration, play)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(ours.handled[0]/ours.cores[0]/(theirs.handled[0]/theirs.cores[0]), "x-fastnetmon")
	for _, r := range c.rivals {
		b.ReportMetric(peakMiB(b, r.pid), r.name+"-peak-MiB")
	}
}
