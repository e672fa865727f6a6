package integration_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/integration/harness"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// watchedNetwork is a cluster of three nodes, each with a flow collector and a web UI, and one
// simulated router. The router receives their rules and exports sFlow to all collectors. Everything
// runs in this process's network namespace, so that a browser can reach it.
type watchedNetwork struct {
	*cluster
	hosts map[*member]*watchedHost

	mu      sync.Mutex // guards streams
	streams map[string]targetTraffic
}

// watchedHost holds the URLs and the collector of one node.
type watchedHost struct {
	desk, rest    string // URLs
	flows, answer string // where the collector receives flows and answers queries
	collector     *routers.Process
}

// targetTraffic is simulated traffic to one address. Only its sFlow samples are sent.
type targetTraffic struct {
	target  string
	streams []sim.Stream
}

// watchedRouter is the router's name, which customers must not see.
const watchedRouter = "edge-north"

// startWatchedNetwork starts the nodes and the router, and applies the default policies and the
// given documents. It starts no collector.
func startWatchedNetwork(t *testing.T, documents string) *watchedNetwork {
	t.Helper()
	return startWatchedCluster(&cluster{t: t, lab: newLab(t, routers.NewLocal)}, documents)
}

// startWatchedCluster is like startWatchedNetwork, but uses c, which may have extra configuration
// and must have no members yet.
func startWatchedCluster(c *cluster, documents string) *watchedNetwork {
	t := c.t
	t.Helper()
	n := &watchedNetwork{cluster: c, hosts: map[*member]*watchedHost{}, streams: map[string]targetTraffic{}}
	for i := range byte(3) {
		m := newMember(i + 1)
		port := func() string { return harness.FreePort(t, m.address) }
		m.api = port()
		m.http = port()
		m.raft = port()
		desk := port()
		rest := port()
		host := &watchedHost{desk: "https://" + desk, rest: "https://" + rest, flows: freePort(t), answer: port()}
		m.extraConfig = fmt.Sprintf("desk: {listen: %q}\nrest: {listen: %q}\nflows: {collector: {url: %q}}\n", desk, rest, "https://"+host.answer)
		n.members = append(n.members, m)
		n.hosts[m] = host
	}
	n.startNodes("in-process")
	var err error
	n.witness, err = receiver.NewRouter(receiver.Config{ASN: 65010, ExtendedMessages: true})
	if err != nil {
		t.Fatal(err)
	}
	runWitness(t, n.witness)
	admin := n.as("admin")
	router := fmt.Sprintf(routerDocument, watchedRouter, "127.0.0.1", n.witness.Addr().Port(), 65010)
	admin.mustRun("apply", "-f", n.write("defaults.yaml", admin.mustRun("policy", "defaults")))
	admin.mustRun("apply", "-f", n.write("documents.yaml", documents+router))
	return n
}

// startCollectors starts the collectors and the simulated sFlow export to them.
func (n *watchedNetwork) startCollectors() {
	n.t.Helper()
	config := n.write("detect.yaml", "learn: 15s\n")
	var collectors []net.Conn
	for _, m := range n.members {
		host := n.hosts[m]
		var err error
		host.collector, err = n.lab.Start("flows-"+m.id, binary, "flows", "--detect", "--detect-config", config, "--name", m.id,
			"--server", strings.Join(n.as("detector").servers, ","), "--tls-dir", "detector", "--data", m.id+"/flows",
			"--listen", host.flows, "--answer", host.answer, "--answer-tls", m.id+"/tls")
		if err != nil {
			n.t.Fatal(err)
		}
		c, err := net.Dial("udp", host.flows)
		if err != nil {
			n.t.Fatal(err)
		}
		n.t.Cleanup(func() { c.Close() })
		collectors = append(collectors, c)
	}
	var exporter sync.WaitGroup
	exporter.Go(func() { n.export(n.t.Context(), collectors) })
	n.t.Cleanup(exporter.Wait)
}

// send starts or replaces the simulated traffic with the given name. Without streams, it stops that
// traffic.
func (n *watchedNetwork) send(name, target string, streams ...sim.Stream) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.streams[name] = targetTraffic{target, streams}
}

// export sends sFlow samples of the traffic until ctx ends. It models a router that samples packets
// before it applies rules.
func (n *watchedNetwork) export(ctx context.Context, collectors []net.Conn) {
	const (
		rate        = 1000
		perDatagram = 10
		headers     = 20 // the IPv4 header, which Frame adds to the payload
	)
	random := rand.New(rand.NewPCG(1, 2))
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	datagram := sim.SFlow{Agent: netip.MustParseAddr("127.0.0.1")}
	sequence := 0
	began := time.Now()
	for last := began; ctx.Err() == nil; {
		now := <-tick.C
		n.mu.Lock()
		all := slices.Collect(maps.Values(n.streams))
		n.mu.Unlock()
		var samples []sim.FlowSample
		for _, one := range all {
			for _, r := range sim.Sample(random, netip.MustParsePrefix(one.target+"/32"), rate, now.Sub(last).Seconds(), one.streams...) {
				f := sim.Flow{
					Source: r.Source, Destination: r.Destination, Protocol: r.Protocol, TCPFlags: r.TCPFlags,
					SourcePort: r.SourcePort, DestinationPort: r.DestinationPort,
				}
				frame := sim.Frame(f, 0)
				transport := len(frame) - ethernetHeader - headers
				sequence++
				samples = append(samples, sim.FlowSample{
					Sequence: sequence, Rate: rate, Pool: sequence * rate, Input: 7, Output: 9,
					Header: sim.Frame(f, int(r.Bytes)-headers-transport), Length: int(r.Bytes) + ethernetHeader,
				})
			}
		}
		for part := range slices.Chunk(samples, perDatagram) {
			datagram.Sequence++
			datagram.Uptime = now.Sub(began)
			datagram.Samples = part
			for _, c := range collectors {
				_, _ = c.Write(datagram.Bytes()) // a collector may be down
			}
		}
		last = now
	}
}

// ethernetHeader is the length of an untagged frame's header.
const ethernetHeader = 14

// on returns a command line client for role that uses only m as its server.
func (n *watchedNetwork) on(m *member, role string) *cli {
	c := n.as(role)
	c.servers = []string{m.api}
	return c
}

// rulesTo returns the router's rules for a target.
func (n *watchedNetwork) rulesTo(target string) []string {
	n.t.Helper()
	table, err := witnessRouter{n.witness}.Table(n.t.Context())
	if err != nil {
		n.t.Fatal(err)
	}
	var out []string
	for _, seen := range table {
		if to, ok := seen.Rule.Match.Destination(); !ok || to.Contains(netip.MustParseAddr(target)) {
			out = append(out, seen.Rule.String())
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// waitRules waits until the text of the router's rules for target passes checkWords with the given
// words. If no words are given, it waits until there is no rule for target.
func (n *watchedNetwork) waitRules(target string, words ...string) {
	n.t.Helper()
	eventually(n.t, "the router has the expected rules for "+target, func(context.Context) error {
		rules := strings.Join(n.rulesTo(target), "\n")
		if len(words) == 0 && rules != "" {
			return fmt.Errorf("rules for %s = %s, want none", target, rules)
		}
		return checkWords(rules, words...)
	})
}

// checkWords returns an error unless text contains each of the given words. A word with the prefix
// "!" must instead be absent.
func checkWords(text string, words ...string) error {
	for _, w := range words {
		if word, not := strings.CutPrefix(w, "!"); strings.Contains(text, word) == not {
			return fmt.Errorf("want %q in:\n%s", w, text)
		}
	}
	return nil
}
