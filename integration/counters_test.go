//go:build slow

package integration_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	gnmi "github.com/openconfig/gnmi/proto/gnmi"
	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/integration/routers"
)

// countersNode configures a node that polls one edge router twice: as edge1 by SNMP, and as xr1 by
// gNMI. Nothing listens at the address of dead1, and xr2 has the wrong password.
const countersNode = `node: n1
data_dir: n1
bgp: {asn: 65001, router_id: 192.0.2.251, local_address: 127.0.0.1}
secrets: {password: password, privacy: privacy}
snmp: {user: tidegate, password_secret: password, privacy_secret: privacy}
gnmi: {user: tidegate, password_secret: password, plaintext: true}
log: {level: debug}
counters:
  interval: 2s
  routers:
    - {name: edge1, reader: junos-snmp, address: "127.0.0.1:1161"}
    - {name: xr1, via: edge1, reader: iosxr-gnmi, address: 127.0.0.1}
    - {name: xr2, via: edge1, reader: iosxr-gnmi, address: 127.0.0.1, vrf: blue, gnmi: {user: tidegate, password_secret: privacy, plaintext: true}}
    - {name: dead1, via: edge1, reader: junos-snmp, address: "127.0.0.1:1162"}
`

const countersDocuments = `kind: Customer
id: uni-a
official: [203.0.113.0/24]
---
kind: Router
name: edge1
address: 127.0.0.1
port: 1790
asn: 65010
group: edge
families: [ipv4]
validation: disabled-by-import-policy
profile: gobgp
max_prefix: 3000
`

// TestRuleCountersPolledBySNMPAndGNMI sends real packets through the lab's edge router, and checks
// that a node reads the rules' counters from Debian's snmpd and from a gNMI server. A router that
// cannot be polled must be reported as unknown, and no output may contain a password.
func TestRuleCountersPolledBySNMPAndGNMI(t *testing.T) {
	if _, err := exec.LookPath("snmpd"); err != nil {
		routers.Missing(t, "the Debian package snmpd")
	}
	s := newTrafficLab(t)
	start := func(name string, argv ...string) *routers.Process {
		p, err := s.edge.Start(name, argv...)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir := s.edge.Dir()
	socket := filepath.Join(dir, "edge.sock")
	start("edge1", binary, "lab", "edge", "--config", writeFile(t, s.edge, "edge1.yaml", "listen: 127.0.0.1:1790\nasn: 65010\nrouter_id: 192.0.2.11\ninterfaces: [upstream]\nsocket: "+socket+"\n"))
	conf := writeFile(t, s.edge, "snmpd.conf", fmt.Sprintf("%spass_persist .1.3.6.1.4.1.2636.3.5.2 %s %s %s\n", snmpd, self, passPersistArgument, socket))
	agent := start("snmpd", "env", "SNMP_PERSISTENT_DIR="+filepath.Join(dir, "snmp"), "snmpd", "-f", "-Lo", "-C", "-c", conf, "-p", filepath.Join(dir, "snmpd.pid"))
	var l net.Listener
	if err := s.edge.Namespace().Do(func() (err error) { l, err = net.Listen("tcp", "127.0.0.1:57400"); return err }); err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer()
	gnmi.RegisterGNMIServer(g, &iosxrAgent{socket: socket, password: "a long password"})
	go func() { _ = g.Serve(l) }() // returns when g is stopped
	t.Cleanup(g.Stop)

	writeFile(t, s.edge, "password", "a long password\n")
	writeFile(t, s.edge, "privacy", "another password\n")
	config := writeFile(t, s.edge, "n1.yaml", countersNode)
	node := start("n1", binary, "serve", "--config", config)
	c := &cli{t: t, lab: s.edge, servers: []string{"127.0.0.1:7400"}, tlsDir: filepath.Join(dir, "n1", "pki", "admin")}
	documents := writeFile(t, s.edge, "documents.yaml", countersDocuments)
	eventually(t, "the node accepts the documents", func(context.Context) error {
		if r := c.run("apply", "-f", documents, "--reason", "test"); r.Code != 0 {
			return errors.Join(errors.New(r.Stdout+r.Stderr), node.Check())
		}
		return nil
	})
	// These become M1 to M4, for 203.0.113.10 to 203.0.113.13. Only the first two get traffic.
	for host, args := range [][]string{
		{"proto udp dport >=1024", "--discard"}, {"proto udp", "--rate", "1Mbps"}, {"proto udp", "--discard"}, {"proto udp dport 5000", "--discard"},
	} {
		c.mustRun(append([]string{"mitigation", "start", "--target", fmt.Sprint("203.0.113.", 10+host), "--reason", "test", "--at-once", "--match"}, args...)...)
	}

	// Each host gets this many packets per second with this payload size, which makes 4 Mbit/s
	// including the IP and UDP headers.
	const packets, size = 500, 972
	out, done := []net.Conn{s.dialFrom(s.visitor, "203.0.113.10:5000"), s.dialFrom(s.visitor, "203.0.113.11:5000")}, make(chan struct{})
	go func() {
		defer close(done)
		for begin, sent := time.Now(), 0; t.Context().Err() == nil; time.Sleep(5 * time.Millisecond) {
			for ; sent < int(2*packets*time.Since(begin).Seconds()); sent++ {
				if _, err := out[sent%2].Write(make([]byte, size)); err != nil {
					// Retry, because the error reports an ICMP message about an earlier packet.
					_, _ = out[sent%2].Write(make([]byte, size))
				}
			}
		}
	}()
	t.Cleanup(func() { <-done })

	// evidence waits until each router reports the given states for the four rules. A percentage is
	// the discarded share of the traffic, rounded to a multiple of 25.
	evidence := func(want map[string]string) {
		t.Helper()
		eventually(t, "the rules show the expected counter states", func(context.Context) error {
			var list struct {
				Rules []struct {
					Evidence []struct {
						Router, State string
						Rates         *struct {
							Bits      float64 `json:"bits_per_second"`
							Discarded float64 `json:"discarded_bits_per_second"`
						}
					}
				}
			}
			c.readJSON(&list, "rules")
			got := map[string]string{}
			for _, r := range list.Rules {
				for _, e := range r.Evidence {
					if got[e.Router] += " " + e.State; e.Rates != nil {
						got[e.Router] += fmt.Sprintf(":%.0fM:%.0f%%", e.Rates.Bits/1e6, 25*math.Round(4*e.Rates.Discarded/e.Rates.Bits))
					}
				}
			}
			if diff := cmp.Diff(want, got); diff != "" {
				return fmt.Errorf("counter states by router (-want +got):\n%s%s", diff, c.mustRun("router", "counters"))
			}
			return nil
		})
	}
	// M1 discards all of its 4 Mbit/s, and the limit of 1 Mbit/s in M2 discards 75%. M3 and M4
	// match no packets. The state of M4 on edge1 is unknown, because its Junos counter name is
	// truncated.
	const counted, unknown = " hitting:4M:100% hitting:4M:75% accepted", " unknown unknown unknown unknown"
	evidence(map[string]string{"edge1": counted + " unknown", "xr1": counted + " accepted", "xr2": unknown, "dead1": unknown})

	said := ""
	for _, row := range []struct{ command, want string }{
		{"router counters", "no SNMP agent at 127.0.0.1:1162"},
		{"router counters", "refuses the gNMI user"},
		{"peers", "Cannot poll the counters of 2 routers"},
		{"cluster status", "Cannot poll the counters of 2 routers"},
		{"mitigation show M1 -o wide", "xr1 enforces 1 of 1 rule"},
		{"mitigation show M4 -o wide", "edge1: unknown whether it enforces 1 rule"},
		{"router record edge1 --config " + config, `"203.0.113.12,*,proto=17": dst 203.0.113.12/32 proto udp: matched 0 packets`},
		{"router record xr1 --config " + config, "dst 203.0.113.13/32 proto udp dport 5000: matched 0 packets"},
		{"router record xr2 --config " + config, "refuses the gNMI user"},
		{"check --config " + config, "untested on hardware"},
	} {
		r := c.run(strings.Fields(row.command)...)
		t.Logf("tidegate %s\n%s%s", row.command, r.Stdout, r.Stderr)
		if said += r.Stdout + r.Stderr; !strings.Contains(r.Stdout, row.want) {
			t.Errorf("tidegate %s printed %q, want it to contain %q", row.command, r.Stdout, row.want)
		}
	}
	if said += strings.Join(node.Tail(1000), "\n"); !strings.Contains(said, "cannot poll counters") || strings.Contains(said, "long password") || strings.Contains(said, "another password") {
		t.Errorf("want \"cannot poll counters\" and no password in the node's log and the commands' output, got:\n%s", said)
	}

	// Without snmpd, edge1 becomes unknown, while xr1 is still polled by gNMI.
	if _, err := agent.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	evidence(map[string]string{"edge1": unknown, "xr1": counted + " accepted", "xr2": unknown, "dead1": unknown})
}
