//go:build slow

package compat

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// harmfulFlood is traffic that overloads a line of 1 Gbit/s, whether or not the inventory states
// that capacity. The exception is the entry named crowdControl, which is harmless.
type harmfulFlood struct {
	name     string
	host     byte
	capacity string
	stream   sim.Stream
}

const (
	serverHost = 10
	idleHost   = 101
	// upgradeStages counts the stages: the old build, the upgraded cluster, and the finalized
	// cluster. Each stage has its own victims.
	upgradeStages = 3
)

// These are the names of the floods for which the test has a fixed expected outcome.
const (
	strictFlood      = "UDP under a policy that asks for 0.9"
	strictReflection = "a reflection under a policy that asks for 0.9"
	crowdControl     = "a harmless crowd"
)

// strictPolicies mitigate attacks on customers with the tag "strict" only from a confidence of 0.9.
const strictPolicies = `{kind: Policy, name: strict, priority: 2, tags: [strict], require: clean_signature, min_confidence: 0.9, action: {discard: true}}
---
{kind: Policy, name: strict-rest, priority: 1, tags: [strict], mode: observe, action: {discard: true}}
---
`

func webTraffic() sim.Stream {
	return sim.Stream{PPS: 40e3, Protocol: 6, To: sim.Values{{443}}, Size: sim.Values{{52, 900}}, Flags: sim.Values{{16}}, Sources: 3000}
}

func harmfulFloods() []harmfulFlood {
	spoofed := sim.Stream{PPS: 400e3, Protocol: 17, Size: sim.Values{{100, 1400}}}
	oneLength := sim.Stream{PPS: 300e3, Protocol: 17, Size: sim.Values{{1100}}}
	gre := sim.Stream{PPS: 300e3, Protocol: 47, Size: sim.Values{{1000}}, Sources: 300}
	syn := sim.Stream{PPS: 1.6e6, Protocol: 6, To: sim.Values{{443}}, Size: sim.Values{{40}}, Flags: sim.Values{{2}}}
	return []harmfulFlood{
		{"UDP to an idle address", idleHost, "1Gbps", spoofed},
		{"GRE to an idle address", idleHost, "1Gbps", gre},
		{"UDP to a server", serverHost, "1Gbps", oneLength},
		{"GRE to a server", serverHost, "1Gbps", gre},
		{"SYNs to a server", serverHost, "1Gbps", syn},
		{"a reflection", serverHost, "1Gbps", sim.ReflectionFlood()},
		{"UDP to a server without a capacity", serverHost, "", oneLength},
		{"UDP to an idle address without a capacity", idleHost, "", spoofed},
		{strictFlood, serverHost, "1Gbps", oneLength},
		{strictReflection, serverHost, "1Gbps", sim.ReflectionFlood()},
		{crowdControl, serverHost, "1Gbps", webTraffic()},
	}
}

func victim(stage, flood int, host byte) netip.Prefix {
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(stage), byte(flood), host}), 32)
}

// TestUpgradeKeepsProtection upgrades a cluster that has the default policies of an earlier build.
// Each flood that the earlier build mitigated must still be mitigated, both before and after
// "cluster finalize". A policy that requires a confidence of 0.9 must keep the meaning that it had
// in the earlier build.
func TestUpgradeKeepsProtection(t *testing.T) {
	const (
		learning = 20 * time.Second // twice the collector's setting, so that no sample is still pending
		// inventoryDelay is longer than a collector needs to learn the cluster level.
		inventoryDelay = 17 * time.Second
	)
	now := currentBinary(t)
	for _, commit := range []string{Level4, Level5} {
		t.Run(commit, func(t *testing.T) {
			old := buildPrograms(t, commit).Tidegate
			n := startNode(t, old, t.TempDir(), "in-process")
			n.writeFile("inventory.yaml", append(victimInventory(t), n.mustRunCLI(old, "admin", "policy defaults")...))
			n.mustRunCLI(old, "admin", "apply -f inventory.yaml")
			c := n.startCollector(old)
			c.export(learning, 0, nil)
			before := c.mitigatedFloods(n, 0)
			t.Logf("%s mitigates %q", commit, before)
			if len(before) < len(harmfulFloods())/2 {
				t.Fatalf("the old build mitigates %d floods, want at least %d to compare with", len(before), len(harmfulFloods())/2)
			}
			// Level4 reported every flood with a confidence of 0.9, so the strict policy mitigated
			// strictFlood too. Since Level5, that threshold selects only unwanted traffic, such as
			// the reflection.
			checkStated := func(when string, mitigated []string) {
				for name, want := range map[string]bool{strictFlood: commit == Level4, strictReflection: true, crowdControl: false} {
					if got := slices.Contains(mitigated, name); got != want {
						t.Errorf("%s: flood %q mitigated = %t, want %t", when, name, got, want)
					}
				}
			}
			checkStated("before the upgrade", before)
			c.stop()
			n.stop()

			n = startNode(t, now, n.dir, "in-process")
			c = n.startCollector(now)
			compare := func(stage int, when string) {
				c.export(inventoryDelay, stage, nil)
				after := c.mitigatedFloods(n, stage)
				checkStated(when, after)
				for _, name := range before {
					if !slices.Contains(after, name) {
						t.Errorf("%s: flood %q is not mitigated, want it mitigated as before the upgrade", when, name)
					}
				}
			}
			compare(1, "before finalize")
			if code, _ := n.runCLI(now, "admin", "detector", "observe", "--all", "--reason", "too early"); code == 0 {
				t.Fatal("detector observe succeeded before finalize, want a non-zero exit code")
			}
			// Two floods in each of the three stages have a customer without a capacity, which
			// makes six.
			for _, command := range []string{"cluster status", "cluster finalize --reason upgraded"} {
				said := strings.Join(strings.Fields(string(n.mustRunCLI(now, "admin", command))), " ")
				named := strings.Contains(said, "Policy/strict") && strings.Contains(said, "without a capacity (6): c0-6")
				if !named || strings.Contains(said, "require: proposal") != (commit == Level4) {
					t.Errorf("%s printed %q, want it to name Policy/strict and the 6 customers without a capacity, and to advise 'require: proposal' only after %s",
						command, said, Level4)
				}
			}
			compare(2, "after finalize")
		})
	}
}

// victimInventory returns an inventory with an unreachable router, strictPolicies, and a customer
// for each stage and flood.
func victimInventory(t *testing.T) []byte {
	t.Helper()
	_, port, _ := strings.Cut(freePort(t), ":")
	out := fmt.Appendf(nil, "{kind: Router, name: edge1, address: 127.0.0.11, port: %s, asn: 65010, group: edge, "+
		"validation: disabled-by-import-policy, profile: bird, max_prefix: 3000}\n---\n", port)
	for stage := range upgradeStages {
		for i, f := range harmfulFloods() {
			tag := ""
			if f.name == strictFlood || f.name == strictReflection {
				tag = "strict"
			}
			out = fmt.Appendf(out, "{kind: Customer, id: c%d-%d, official: [%s/24], capacity: %q, tags: [%s]}\n---\n",
				stage, i, victim(stage, i, 0).Addr(), f.capacity, tag)
		}
	}
	return append(out, strictPolicies...)
}

// detectingCollector is a running "tidegate flows --detect", together with the sFlow agent that
// feeds it.
type detectingCollector struct {
	stop    func()
	program string
	agent   net.Conn
	random  *rand.Rand
}

func (n *node) startCollector(program string) *detectingCollector {
	n.t.Helper()
	n.writeFile("detect.yaml", []byte("learn: 10s\n"))
	address := freePort(n.t)
	process := &node{t: n.t, cmd: exec.Command(program, "flows", "--detect", "--detect-config", "detect.yaml", "--data", "flows",
		"--listen", address, "--from", "127.0.0.1", "--answer", address, "--server", n.api, "--tls-dir", "data/pki/detector")}
	var log bytes.Buffer
	process.cmd.Dir = n.dir
	process.cmd.Stderr = &log
	if err := process.cmd.Start(); err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() {
		process.stop()
		if n.t.Failed() {
			n.t.Logf("%s flows:\n%s", program, log.String())
		}
	})
	agent, err := net.Dial("udp", address)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = agent.Close() })
	return &detectingCollector{stop: process.stop, program: program, agent: agent, random: rand.New(rand.NewPCG(1, 1))}
}

// export sends sFlow samples for the given duration. They contain the web traffic of all customers,
// and the floods to the victims of one stage.
func (c *detectingCollector) export(duration time.Duration, stage int, floods []harmfulFlood) {
	const step = 100 * time.Millisecond
	web := webTraffic()
	began := time.Now()
	for sent := step; sent <= duration; sent += step {
		time.Sleep(time.Until(began.Add(sent)))
		for i := range harmfulFloods() {
			for s := range upgradeStages {
				c.send(victim(s, i, serverHost), web, step)
			}
		}
		for i, f := range floods {
			c.send(victim(stage, i, f.host), f.stream, step)
		}
	}
}

func (c *detectingCollector) send(target netip.Prefix, stream sim.Stream, span time.Duration) {
	const (
		samplingRate    = 2000
		ethernetHeader  = 14
		samplesPerBatch = 10 // This many samples fit into one unfragmented datagram.
	)
	for records := range slices.Chunk(sim.Sample(c.random, target, samplingRate, span.Seconds(), stream), samplesPerBatch) {
		datagram := sim.SFlow{Agent: netip.MustParseAddr("127.0.0.1")}
		for _, r := range records {
			f := sim.Flow{
				Source: r.Source, Destination: r.Destination, Protocol: r.Protocol, TCPFlags: r.TCPFlags,
				SourcePort: r.SourcePort, DestinationPort: r.DestinationPort,
			}
			length := ethernetHeader + int(r.Bytes)
			header := sim.Frame(f, length-len(sim.Frame(f, 0)))
			datagram.Samples = append(datagram.Samples, sim.FlowSample{Rate: samplingRate, Input: 1, Header: header, Length: length})
		}
		_, _ = c.agent.Write(datagram.Bytes()) // Writes fail while the collector is starting.
	}
}

// mitigatedFloods floods the victims of a stage. It returns the name of each flood of which the
// resulting rules match at least 90%.
func (c *detectingCollector) mitigatedFloods(n *node, stage int) (names []string) {
	n.t.Helper()
	const flooding = 20 * time.Second
	c.export(flooding, stage, harmfulFloods())
	var matches []flowspec.Match
	for _, r := range readJSON[struct{ Rules []struct{ Rule string } }](n, c.program, "rules").Rules {
		rule, err := flowspec.ParseRule(r.Rule)
		if err != nil {
			n.t.Fatal(err)
		}
		matches = append(matches, rule.Match)
	}
	for i, f := range harmfulFloods() {
		if f.stream.MatchedShare(victim(stage, i, f.host), matches) >= 0.9 {
			names = append(names, f.name)
		}
	}
	return names
}
