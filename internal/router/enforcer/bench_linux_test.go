package enforcer_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/enforcer"
	"github.com/tidegate/tidegate/internal/router/enforcer/enforcertest"
)

const (
	benchRounds = 400
	// Packets per round; few, so that many rounds run undisturbed by other processes.
	benchBatch   = 1000
	minRateRatio = 0.6  // relative to the rate with one rule
	benchFrames  = 4096 // number of distinct packets
)

// discardRules returns rules that discard UDP to the given number of destinations. The argument
// each is the number of rules per destination, which differ in the source port.
func discardRules(b *testing.B, destinations, each int) flowspec.RuleSet {
	b.Helper()
	var rules []flowspec.Rule
	for d := range destinations {
		dst := netip.PrefixFrom(netip.AddrFrom4([4]byte{203, byte(d >> 16), byte(d >> 8), byte(d)}), 32)
		for p := range each {
			m, err := flowspec.NewMatch(flowspec.IPv4, flowspec.Destination(dst), flowspec.Proto(17), flowspec.Ports(flowspec.SourcePort, flowspec.One(uint64(1000+p))))
			if err != nil {
				b.Fatal(err)
			}
			rules = append(rules, flowspec.Rule{Match: m, Actions: []flowspec.Action{flowspec.Discard()}})
		}
	}
	set, err := flowspec.NewRuleSet(rules)
	if err != nil {
		b.Fatal(err)
	}
	return set
}

// matchingFrames returns benchFrames Ethernet frames with packets for randomly chosen rules of set.
func matchingFrames(set flowspec.RuleSet) [][]byte {
	r := rand.New(rand.NewPCG(1, 1))
	var out [][]byte
	for range benchFrames {
		p := enforcertest.RandomPacket(r, set)
		p.Length, p.Fragment = 60, 0
		out = append(out, ethernetFrame(enforcertest.EncodePacket(&p, 0)))
	}
	return out
}

// flood sends count frames to the named router interface, starting at index from, and returns the
// elapsed time. The time includes the router's processing, because a veth pair delivers packets
// synchronously in the sender's context.
func (c *testbed) flood(name string, frames [][]byte, from, count int) (time.Duration, error) {
	var took time.Duration
	err := c.world.Namespace().Do(func() error {
		start := time.Now()
		for i := range count {
			if _, err := unix.Write(c.send[name], frames[(from+i)%len(frames)]); err != nil {
				return err
			}
		}
		took = time.Since(start)
		return nil
	})
	return took, err
}

// tenthPercentile sorts the durations and returns their 10th percentile, which estimates the
// duration of a round when nothing else runs.
func tenthPercentile(turns []time.Duration) time.Duration {
	slices.Sort(turns)
	return turns[len(turns)/10]
}

// BenchmarkEdge checks that 10,000 rules discard packets at no less than 0.6 times the rate of one
// rule, whether they are for one host or for thousands. Both rule sets are loaded at once, on
// separate interfaces, and are measured alternately, so that other load on the machine affects
// both.
//
// The rate is that at which one CPU receives and discards packets. A veth pair does this in the
// sender's context, so the rate includes the sender's work, as it would include that of a NIC
// driver. The cost without the sender is reported as ns-one and ns-many. It is higher for many
// rules even if only one is evaluated: a single rule stays in the CPU cache, but most of thousands
// of randomly matched rules do not.
func BenchmarkEdge(b *testing.B) {
	for _, shape := range []struct{ destinations, each int }{{1, 10000}, {1000, 10}, {10000, 1}} {
		b.Run(fmt.Sprintf("%dx%d", shape.destinations, shape.each), func(b *testing.B) {
			c := newTestbed(b)
			sets := map[string]flowspec.RuleSet{"in": discardRules(b, 1, 1), "beside": discardRules(b, shape.destinations, shape.each)}
			frames := map[string][][]byte{}
			for name, set := range sets {
				frames[name] = matchingFrames(set)
				table, plan := enforcer.NewTable("tidegate_"+name, []string{name}), enforcer.Compile(set, nil)
				start := time.Now()
				inRouter(b, c, func() error { _, err := table.Program(&plan); return err })
				if name == "beside" {
					b.ReportMetric(float64(time.Since(start).Milliseconds()), "ms-to-load")
				}
			}
			// A frame for another MAC address is dropped on arrival, so it measures the sender
			// alone.
			other := slices.Clone(frames["in"][0])
			binary.BigEndian.PutUint16(other[4:], 0xffff)
			var alone, one, many []time.Duration
			for n := range benchRounds {
				for _, turn := range []struct {
					name   string
					frames [][]byte
					to     *[]time.Duration
				}{{"in", [][]byte{other}, &alone}, {"in", frames["in"], &one}, {"beside", frames["beside"], &many}} {
					took, err := c.flood(turn.name, turn.frames, n*benchBatch, benchBatch)
					if err != nil {
						b.Fatal(err)
					}
					*turn.to = append(*turn.to, took)
				}
			}
			a, o, m := tenthPercentile(alone), tenthPercentile(one), tenthPercentile(many)
			ratio := float64(o) / float64(m)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(float64(a)/benchBatch, "ns-sender")
			b.ReportMetric(float64(o-a)/benchBatch, "ns-one")
			b.ReportMetric(float64(m-a)/benchBatch, "ns-many")
			b.ReportMetric(1e6*benchBatch/float64(o.Nanoseconds()), "kpps-one-rule")
			b.ReportMetric(1e6*benchBatch/float64(m.Nanoseconds()), "kpps-10000-rules")
			b.ReportMetric(ratio, "ratio")
			if ratio < minRateRatio {
				b.Errorf("10,000 rules discard at %.2f times the rate of one rule, want at least %.2f", ratio, minRateRatio)
			}
		})
	}
}

// BenchmarkHandWritten compares the per-packet cost of the service's table with that of one
// hand-written nftables rule. The two are measured alternately, and both include the sender's work.
func BenchmarkHandWritten(b *testing.B) {
	const maxRatio = 1.3
	const batch = 200 // fits a time slice on a busy machine
	dropped := flowspec.Packet{
		Src: netip.MustParseAddr("198.51.100.7"), Dst: netip.MustParseAddr("203.0.0.0"), Protocol: 17, HasPorts: true, SrcPort: 1000, Length: 60,
	}
	fragment := dropped
	fragment.Fragment = flowspec.FirstFragment
	forwarded := dropped
	forwarded.Dst = netip.MustParseAddr("203.1.0.0")
	for name, p := range map[string]flowspec.Packet{"dropped": dropped, "fragment": fragment, "forwarded": forwarded} {
		b.Run(name, func(b *testing.B) {
			ours := newTestbed(b)
			ours.enforce(b, discardRules(b, 2000, 1), time.Hour)
			theirs := newTestbed(b)
			theirs.loadRuleset(b, "table inet t { chain c { type filter hook prerouting priority -450; ip daddr 203.0.0.0 udp sport 1000 counter drop; }; }\n")
			turns := map[*testbed][]time.Duration{}
			for _, c := range slices.Repeat([]*testbed{ours, theirs}, benchRounds) {
				took, err := c.flood("in", [][]byte{ethernetFrame(enforcertest.EncodePacket(&p, 0))}, 0, batch)
				must(b, err)
				turns[c] = append(turns[c], took)
			}
			ratio := float64(tenthPercentile(turns[ours])) / float64(tenthPercentile(turns[theirs]))
			b.ReportMetric(float64(tenthPercentile(turns[ours]))/batch, "ns/op")
			b.ReportMetric(ratio, "ratio")
			if ratio > maxRatio {
				b.Errorf("a packet costs %.2f times as much as with a hand-written rule, want at most %.1f", ratio, maxRatio)
			}
		})
	}
}
