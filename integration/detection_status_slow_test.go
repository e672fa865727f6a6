//go:build slow

package integration_test

import (
	"context"
	"fmt"
	"os/exec"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidegate/tidegate/integration/routers"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestDetectorStatusShowsPmacctExporters checks that "detector status" shows the state, protocol
// and sampling rate of pmacct's real sFlow and IPFIX exports.
func TestDetectorStatusShowsPmacctExporters(t *testing.T) {
	if _, err := exec.LookPath("pmacctd"); err != nil {
		routers.Missing(t, "the Debian package pmacct")
	}
	s := newTrafficLab(t)
	n := s.startNode()
	s.run(s.edge, "ip addr add 10.9.0.7/32 dev lo")
	s.run(s.edge, "ip addr add 10.9.0.8/32 dev lo")
	_, err := s.edge.Start("flows", binary, "flows", "--detect", "--name", "edge", "--server", n.api, "--tls-dir", n.as("detector").tlsDir,
		"--listen", "10.9.0.7:4739,10.9.0.8:6343", "--from", "10.9.0.0/24", "--sampling", "10.9.0.7=1", "--data", s.edge.Dir()+"/flows")
	if err != nil {
		t.Fatal(err)
	}
	config := writeFile(t, s.edge, "pmacctd.conf", `daemonize: false
pcap_interface: upstream
aggregate: src_host, dst_host, src_port, dst_port, proto, tos, tcpflags
plugins: nfprobe[ipfix], sfprobe[sflow]
nfprobe_receiver[ipfix]: 10.9.0.7:4739
nfprobe_version[ipfix]: 10
nfprobe_timeouts[ipfix]: udp=1:general=1:maxlife=2:expint=1
sfprobe_receiver[sflow]: 10.9.0.8:6343
sfprobe_agentip[sflow]: 10.9.0.8
sampling_rate[sflow]: 10
`)
	if _, err := s.edge.Start("pmacct", "pmacctd", "-f", config); err != nil {
		t.Fatal(err)
	}

	type exporter struct {
		Address, State, Protocol, Origin string
		Rate                             uint32
		Flows, ForCustomers              bool
	}
	// The collector is told the sampling rate of the IPFIX exporter, whereas sFlow carries its own.
	want := []exporter{
		{"10.9.0.7", "ok", "IPFIX", "configured", 1, true, true},
		{"10.9.0.8", "ok", "sFlow v5", "exported", 10, true, true},
	}
	out := s.dialFrom(s.visitor, "203.0.113.20:53")
	pace := time.NewTicker(time.Millisecond)
	defer pace.Stop()
	eventually(t, "the status shows both exporters", func(context.Context) error {
		for range 500 {
			<-pace.C
			// Errors are expected, because nothing listens at the destination.
			_, _ = out.Write(make([]byte, 1000))
		}
		status := &pb.GetDetectionResponse{}
		if err := protojson.Unmarshal([]byte(n.as("admin").mustRun("detector", "status", "-o", "json")), status); err != nil {
			return err
		}
		if status.GetSummary().GetState() != "ok" || status.GetLearning() == 0 {
			return fmt.Errorf("got the status %v, want state ok and a customer in the learning phase", status)
		}
		var got []exporter
		for _, e := range status.GetCollectors()[0].GetExporters() {
			got = append(got, exporter{
				e.GetAddress(), e.GetState(), e.GetProtocol(), e.GetSamplingOrigin(), e.GetMaxSamplingRate(),
				e.GetFlowsPerSecond() > 0, e.GetCustomerShare() > 0,
			})
		}
		if diff := cmp.Diff(want, got); diff != "" {
			return fmt.Errorf("exporters (-want +got):\n%s", diff)
		}
		return nil
	})
	t.Log("\n" + n.as("admin").mustRun("detector", "status", "-o", "wide"))
}
