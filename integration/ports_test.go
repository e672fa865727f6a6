package integration_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidegate/tidegate/integration/routers"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const portsNode = `node: n1
data_dir: n1
api: 127.0.0.1:7400
bgp: {asn: 65001, router_id: 192.0.2.251, local_address: 127.0.0.1}
secrets: {community: community}
snmp: {community_secret: community}
`

// portsCustomers has two customers that refer to the same interface, by sFlow and by SNMP, and one
// that refers to an interface that does not exist.
const portsCustomers = `{kind: Customer, id: by-sflow, official: [203.0.113.0/24], ports: [{sflow: 127.0.0.8, interface: 7}]}
---
{kind: Customer, id: by-snmp, official: [198.51.100.0/25], ports: [{snmp: "127.0.0.1:1161", interface: customer}]}
---
{kind: Customer, id: mistyped, official: [198.51.100.128/25], ports: [{sflow: 127.0.0.8, interface: 8}]}
`

const portsPmacct = `daemonize: false
pcap_interface: customer
pcap_filter: udp
plugins: sfprobe[port]
sfprobe_receiver: 127.0.0.1:6343
sfprobe_agentip: 127.0.0.8
sfprobe_direction[port]: out
sfprobe_ifindex[port]: 7
sfprobe_ifspeed[port]: 100000000
`

// TestPortLoadIsDerivedFromSFlowAndSNMPCounters checks that a node derives the load of a customer's
// port from pmacct's sFlow counter samples and from Debian's snmpd, and that it reports a port
// without samples.
func TestPortLoadIsDerivedFromSFlowAndSNMPCounters(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"snmpd", "pmacctd"} {
		if _, err := exec.LookPath(program); err != nil {
			routers.Missing(t, program)
		}
	}
	s := newTrafficLab(t)
	dir := s.edge.Dir()
	start := func(name string, argv ...string) {
		if _, err := s.edge.Start(name, argv...); err != nil {
			t.Fatal(err)
		}
	}
	start("snmpd", "env", "SNMP_PERSISTENT_DIR="+filepath.Join(dir, "snmp"), "snmpd", "-f", "-Lo", "-C", "-c", writeFile(t, s.edge, "snmpd.conf", snmpd))
	writeFile(t, s.edge, "community", "a-community\n")
	start("n1", binary, "serve", "--config", writeFile(t, s.edge, "n1.yaml", portsNode))
	admin := &cli{t: t, lab: s.edge, servers: []string{"127.0.0.1:7400"}, tlsDir: filepath.Join(dir, "n1", "pki", "admin")}
	documents := writeFile(t, s.edge, "documents.yaml", portsCustomers)
	eventually(t, "the node accepts the documents", func(context.Context) error {
		if r := admin.run("apply", "-f", documents, "--reason", "test"); r.Code != 0 {
			return errors.New(r.Stdout + r.Stderr)
		}
		return nil
	})
	start("flows", binary, "flows", "--detect", "--server", "127.0.0.1:7400", "--tls-dir", filepath.Join(dir, "n1", "pki", "detector"),
		"--listen", "127.0.0.1:6343", "--data", filepath.Join(dir, "flows"))
	start("pmacct", "pmacctd", "-f", writeFile(t, s.edge, "pmacctd.conf", portsPmacct))

	// Packets per second, and payload bytes per packet.
	const packets, size = 200, 1000
	// With UDP, IP and Ethernet headers, preamble and inter-frame gap.
	const want = 8 * packets * (size + 8 + 20 + 14 + 20)
	out := s.dialFrom(s.visitor, "203.0.113.20:9")
	began := time.Now()
	var sender sync.WaitGroup
	t.Cleanup(sender.Wait)
	sender.Go(func() {
		for sent := 0; t.Context().Err() == nil; time.Sleep(10 * time.Millisecond) {
			for ; sent < int(packets*time.Since(began).Seconds()); sent++ {
				// Errors are expected, because nothing listens at the destination.
				_, _ = out.Write(make([]byte, size))
			}
		}
	})
	if !testing.Short() {
		// The SNMP poller's window grows to 55 s. The load must still be right after that.
		time.Sleep(75 * time.Second)
	}

	// The first rates may include time before the traffic began, so wait for later counters.
	ctx, cancel := context.WithTimeout(t.Context(), 3*waitTimeout)
	defer cancel()
	err := routers.Until(ctx, time.Second, func(context.Context) error {
		status := &pb.GetDetectionResponse{}
		if err := protojson.Unmarshal([]byte(admin.mustRun("detector", "status", "-o", "json")), status); err != nil {
			return err
		}
		loads := map[string]*pb.PortLoad{}
		for _, c := range status.GetCustomers() {
			loads[c.GetCustomer()] = c.GetPort()
		}
		// Both customers refer to the same veth interface. Its speed is 100 Mbit/s according to
		// portsPmacct, and 10 Gbit/s according to the kernel, which snmpd reads.
		for customer, speed := range map[string]float64{"by-sflow": 100e6, "by-snmp": 10e9} {
			load := loads[customer]
			if math.Abs(load.GetBitsPerSecond()/want-1) > 0.1 || load.GetSpeedBitsPerSecond() != speed || load.DiscardShare == nil {
				return fmt.Errorf("port load of %s = %v, want %d bit/s within 10%%, a speed of %g bit/s and a discard share", customer, load, want, speed)
			}
		}
		const warning = `mistyped: 127.0.0.8 has sent no counter samples for interface "8"`
		if text := oneLine(admin.run("detector", "status")); !strings.Contains(text, warning) || !strings.Contains(text, "PORT LOAD") {
			return fmt.Errorf("detector status printed %q, want a PORT LOAD column and the warning %q", text, warning)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
