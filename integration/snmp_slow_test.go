//go:build slow

package integration_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
)

// snmpRouters defines an edge router whose interface "upstream" is the link to a provider.
const snmpRouters = `kind: Router
name: edge1-transit
address: 127.0.0.12
port: 1790
asn: 65001
carries: upstream
discard_ipv4: 192.0.2.66
max_prefix: 100
---
kind: Upstream
name: transit-a
asn: 64510
routers: [{router: edge1-transit, interface: upstream, snmp: "127.0.0.1:1161"}]
capacity: 10Mbps
tag: "65001:9001"
communities: ["65535:666"]
`

// TestUpstreamLoadIsReadBySNMP checks that nodes read the load of an upstream link from Debian's
// snmpd to within 3 %, with SNMPv2c and with SNMPv3.
func TestUpstreamLoadIsReadBySNMP(t *testing.T) {
	if _, err := exec.LookPath("snmpd"); err != nil {
		routers.Missing(t, "the Debian package snmpd")
	}
	s := newTrafficLab(t)
	dir := s.edge.Dir()
	agent, err := s.edge.Start("snmpd", "env", "SNMP_PERSISTENT_DIR="+dir, "snmpd", "-f", "-Lo", "-C", "-c", writeFile(t, s.edge, "snmpd.conf", snmpd), "-p", filepath.Join(dir, "snmpd.pid"))
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, s.edge, "community", "a-community\n")
	writeFile(t, s.edge, "password", "a long password\n")
	writeFile(t, s.edge, "privacy", "another password\n")
	documents := writeFile(t, s.edge, "documents.yaml", snmpRouters)
	nodes := map[string]*cli{}
	for i, how := range []string{"{community_secret: community}", "{user: tidegate, password_secret: password, privacy_secret: privacy}"} {
		name := fmt.Sprintf("n%d", i+1)
		api := fmt.Sprintf("127.0.0.1:%d", 7400+10*i)
		file := writeFile(t, s.edge, name+".yaml", fmt.Sprintf(
			"node: %s\ndata_dir: %[1]s\napi: %s\nhttp: 127.0.0.1:%d\nbgp: {asn: 65001, router_id: 192.0.2.251, local_address: 127.0.0.1}\nsecrets: {community: community, password: password, privacy: privacy}\nsnmp: %s\n",
			name, api, 7401+10*i, how))
		if _, err := s.edge.Start(name, binary, "serve", "--config", file); err != nil {
			t.Fatal(err)
		}
		nodes[how] = &cli{t: t, lab: s.edge, servers: []string{api}, tlsDir: filepath.Join(dir, name, "pki", "admin")}
		eventually(t, name+" accepts the documents", func(context.Context) error {
			if r := nodes[how].run("apply", "-f", documents, "--reason", "test"); r.Code != 0 {
				return errors.New(r.Stdout + r.Stderr)
			}
			return nil
		})
	}

	const packets, size = 1000, 1000 // packets per second, and payload bytes per packet
	out, done := s.dialFrom(s.visitor, "198.18.0.254:9"), make(chan struct{})
	go func() {
		defer close(done)
		for begin, sent := time.Now(), 0; t.Context().Err() == nil; time.Sleep(5 * time.Millisecond) {
			for ; sent < int(packets*time.Since(begin).Seconds()); sent++ {
				// Errors are expected, because nothing listens at the destination.
				_, _ = out.Write(make([]byte, size))
			}
		}
	}()
	t.Cleanup(func() { <-done })
	// The expected bit rate includes the UDP, IP and Ethernet headers, and also the preamble and
	// inter-frame gap, which interface counters omit.
	const want = 8 * packets * (size + 8 + 20 + 14 + 20)
	for how, c := range nodes {
		eventually(t, "the load is read with snmp: "+how, func(context.Context) error {
			if err := agent.Check(); err != nil {
				return err
			}
			var list struct {
				Upstreams []struct {
					BitsPerSecond   float64 `json:"bits_per_second"`
					Source, Caution string
				}
			}
			c.readJSON(&list, "upstream", "list")
			if u := list.Upstreams[0]; u.Source != "router" || math.Abs(u.BitsPerSecond/want-1) > 0.03 {
				return fmt.Errorf("upstream list shows %+v, want source router and %d bit/s within 3%%", u, want)
			}
			return nil
		})
		if text := c.mustRun("upstream", "list"); !strings.Contains(text, "by router") {
			t.Errorf("%v: upstream list printed\n%s\nwant it to contain \"by router\"", how, text)
		}
	}
}
