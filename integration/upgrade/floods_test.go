package upgrade

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/policy/inventory"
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
	// learning is twice the collector's learning period, so that no sample is still pending.
	learning = 20 * time.Second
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

// floodBuilds lists the builds that have the folder floods: the first with a detector, the first
// with today's confidences, and the last release.
var floodBuilds = []build{{"de3fddbd", 4}, {"df2c70f9", 5}, {"c57adb1d", 8}}

// TestDetectedFloodsAreReadInFull opens nodes whose mitigations came from the built-in detector.
// The policy that requires a confidence of 0.9 must be marked only if it comes from level 4.
func TestDetectedFloodsAreReadInFull(t *testing.T) {
	for _, b := range floodBuilds {
		t.Run(b.commit, func(t *testing.T) {
			b.record(t, recordProtection)
			var marks raiseMarks
			if b.level == 4 {
				marks.legacyConfidence = []inventory.DocumentRef{{Kind: inventory.KindPolicy, Name: "strict"}}
			}
			stored := b.storedNode(t, "floods")
			c, _ := stored.lead(t, stored.open(t))
			stored.checkRecords(t, c, marks)
		})
	}
}

// victimInventory returns an inventory with an unreachable router, strictPolicies, and a customer
// for each stage and flood.
func victimInventory() []byte {
	out := []byte("{kind: Router, name: edge1, address: 127.0.0.11, port: 1790, asn: 65010, group: edge, " +
		"validation: disabled-by-import-policy, profile: bird, max_prefix: 3000}\n---\n")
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
	process := &node{t: n.t, dir: n.dir}
	process.start(program, "flows", "--detect", "--detect-config", "detect.yaml", "--data", "flows",
		"--listen", address, "--from", "127.0.0.1", "--answer", address, "--server", n.api, "--tls-dir", "data/pki/detector")
	agent, err := net.Dial("udp", address)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = agent.Close() })
	return &detectingCollector{stop: process.stop, program: program, agent: agent, random: rand.New(rand.NewPCG(1, 1))}
}

// export sends sFlow samples for the given duration. They contain the web traffic of all customers,
// and the floods to the victims of one stage.
func (c *detectingCollector) export(duration time.Duration, stage int, floods []harmfulFlood) { //nolint:unparam // The phases for learning and for floods happen to be equally long.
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
	for _, text := range n.rules(c.program) {
		rule, err := flowspec.ParseRule(text)
		must(n.t, err)
		matches = append(matches, rule.Match)
	}
	for i, f := range harmfulFloods() {
		if f.stream.MatchedShare(victim(stage, i, f.host), matches) >= 0.9 {
			names = append(names, f.name)
		}
	}
	return names
}
