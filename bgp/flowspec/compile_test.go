package flowspec

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"
)

// randomActions returns up to two random actions. Half of the time it also appends continue.
func randomActions(r *rand.Rand) []Action {
	all := []Action{actContinue, actSample, actSampleContinue, actRate1000, actRate10, actRate5pps, actDiscard, actRate0pps, actRedirectVRF, actRedirectIP, actCopyA, actCopyB, actMark8, actMark0}
	var out []Action
	for range r.IntN(3) {
		out = append(out, all[r.IntN(len(all))])
	}
	if r.IntN(2) == 0 {
		out = append(out, actContinue)
	}
	return out
}

// randomRuleSet returns a set of up to n random rules. Many of them overlap, because they share a
// few destinations and most have only two or three components.
func randomRuleSet(t testing.TB, r *rand.Rand, n int) RuleSet {
	t.Helper()
	var destinations []Component
	for range 1 + r.IntN(6) {
		destinations = append(destinations, randomComponent(r, IPv4, DestinationPrefix), randomComponent(r, IPv6, DestinationPrefix))
	}
	var rules []Rule
	seen := make(map[Key]bool)
	for range n {
		m := Match{Family: Family(1 + r.IntN(2))}
		if r.IntN(8) > 0 {
			if r.IntN(4) > 0 {
				m.Components = append(m.Components, destinations[2*r.IntN(len(destinations)/2)+int(m.Family)-1])
			} else {
				m.Components = append(m.Components, randomComponent(r, m.Family, DestinationPrefix))
			}
		}
		wide := 3 + r.IntN(12)
		for k := SourcePrefix; k.In(m.Family) || k == FlowLabel; k++ {
			if k.In(m.Family) && r.IntN(wide) == 0 {
				m.Components = append(m.Components, randomComponent(r, m.Family, k))
			}
		}
		if len(m.Components) == 0 || seen[m.Key()] {
			continue
		}
		seen[m.Key()] = true
		rules = append(rules, Rule{Match: m, Actions: randomActions(r)})
	}
	return setOf(t, rules...)
}

// checkCompiledOutcome checks that c gives the same outcome for p as the reference implementation,
// RuleSet.Evaluate. It returns the number of rules that were applied.
func checkCompiledOutcome(t testing.TB, c *Compiled, p *Packet, o *Outcome) int {
	t.Helper()
	want := c.RuleSet().Evaluate(p)
	c.Evaluate(p, o)
	if !o.Equal(want) {
		for i, r := range c.RuleSet().All() {
			t.Logf("%d: %v matches: %t", i, r.Match, r.Match.Matches(p))
		}
		t.Fatalf("Compiled.Evaluate(%+v):\ngot  %+v\nwant %+v", *p, *o, want)
	}
	return len(want.Rules)
}

// TestCompiledAgreesWithRuleSetOnInvalidPackets compares Compiled.Evaluate with RuleSet.Evaluate on
// packets that no router would see: packets without addresses, with mixed address families, or with
// values that do not fit their header fields.
func TestCompiledAgreesWithRuleSetOnInvalidPackets(t *testing.T) {
	r := newRand(22)
	a4, a6 := netip.MustParseAddr("203.0.113.7"), netip.MustParseAddr("2001:db8::7")
	// These rules match at and beyond the maximum of each field. They are compiled twice: all of
	// them, and only the first maxSequentialRules.
	edges := setOf(
		t, ruleOf(t, "ipv6 len 65535 dscp 63", actContinue), ruleOf(t, "ipv6 len >65535", actContinue), ruleOf(t, "ipv6 len >=65535 dscp >63", actContinue),
		ruleOf(t, "ipv6 label 1048575", actContinue), ruleOf(t, "ipv6 label >1048575", actContinue), ruleOf(t, "ipv6 tcp-flags !0x800", actContinue),
	)
	for _, c := range []*Compiled{edges.Compile(), setOf(t, edges.rules[:maxSequentialRules]...).Compile()} {
		for _, n := range []uint32{0, 65534, 65535, 65536, 65537, 1<<20 - 1, 1 << 20, 1<<32 - 1} {
			for _, dscp := range []uint8{62, 63, 64, 255} {
				p := Packet{Src: a6, Dst: a6, Protocol: protoTCP, HasPorts: true, TCPFlags: uint16(n), Length: n, FlowLabel: n, DSCP: dscp}
				checkCompiledOutcome(t, c, &p, new(Outcome))
			}
		}
	}
	for range 300 {
		c := randomRuleSet(t, r, 40).Compile()
		var o Outcome
		for _, src := range []netip.Addr{{}, a4, a6} {
			for _, dst := range []netip.Addr{{}, a4, a6, netip.MustParseAddr("255.255.255.255"), netip.MustParseAddr("::"), netip.MustParseAddr("ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff")} {
				p := Packet{
					Src: src, Dst: dst, Protocol: []uint8{1, 6, 17, 58}[r.IntN(4)], HasPorts: r.IntN(4) > 0, TCPFlags: uint16(r.Uint32()),
					Length: r.Uint32(), DSCP: uint8(r.Uint32()), Fragment: uint8(r.Uint32()), FlowLabel: r.Uint32(),
				}
				checkCompiledOutcome(t, c, &p, &o)
			}
		}
	}
}

// A workload is a realistic rule set with packets to evaluate against it.
type workload struct {
	name    string
	set     RuleSet
	packets []Packet
}

// benchmarkWorkloads returns the workloads for the benchmarks. Each has 1,000 rules and 4,096
// packets, most of which go to a destination that has rules.
func benchmarkWorkloads(t testing.TB) []workload {
	t.Helper()
	r := newRand(23)
	discard, limit := []Action{actDiscard}, []Action{{Type: TrafficRateBytes, Rate: 1e6}}
	build := func(name string, rule func(i int) (Family, []Component), packet func(p *Packet)) workload {
		m := workload{name: name}
		var rules []Rule
		for i := range 1000 {
			f, comps := rule(i)
			actions := discard
			if i%3 == 0 {
				actions = limit
			}
			rules = append(rules, Rule{Match: must(t, f, comps...), Actions: actions})
		}
		s, err := NewRuleSet(rules)
		if err != nil {
			t.Fatal(err)
		}
		m.set = s
		for range 4096 {
			rule := s.Rule(r.IntN(s.Len())).Match
			p := randomPacket(r, rule)
			for n := 0; n < 1000 && !rule.Matches(&p); n++ {
				// Look for a match; every fourth packet is replaced below.
				p = randomPacket(r, rule)
			}
			if len(m.packets)%4 == 0 {
				p = randomPacket(r, rule)
			}
			packet(&p)
			m.packets = append(m.packets, p)
		}
		return m
	}
	v4 := func(format string, args ...any) Component {
		return Destination(netip.MustParsePrefix(fmt.Sprintf(format, args...)))
	}
	reflectors := []uint64{19, 53, 123, 161, 389, 1900, 5353, 11211}
	same := func(*Packet) {}
	attack := func(i int) []Component { // the components after the destination
		switch i % 4 {
		case 0:
			return []Component{Proto(protoUDP), Ports(SourcePort, One(reflectors[i/4%8])), Length(Range{468, 65535})}
		case 1:
			return []Component{Proto(protoTCP), FlagsExcept(SYN, ACK)}
		case 2:
			return []Component{Proto(protoUDP), Fragments(IsFragment)}
		}
		return []Component{Proto(protoUDP), Ports(DestinationPort, One(uint64(i)), Range{1 << 14, 1 << 15})}
	}
	return []workload{
		build("1000Destinations", func(i int) (Family, []Component) {
			return IPv4, append(attack(i), v4("203.%d.%d.%d/32", i%7, i/7, i%251))
		}, same),
		build("OneSlash16", func(i int) (Family, []Component) {
			bits := []int{16, 20, 24, 28, 32}[i%5]
			p := netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, byte(i / 5), byte(i)}), bits).Masked()
			comps := append(attack(i), Destination(p), Source(netip.PrefixFrom(netip.AddrFrom4([4]byte{198, byte(i), byte(i >> 8), 0}), 24)))
			return IPv4, comps
		}, same),
		build("OneDestination", func(i int) (Family, []Component) {
			return IPv4, []Component{v4("203.0.113.7/32"), Proto(protoUDP), Ports(SourcePort, One(uint64(i*61))), Ports(DestinationPort, Range{uint64(i), uint64(i + 30000)})}
		}, same),
		build("Both", func(i int) (Family, []Component) {
			if i%2 == 0 {
				return IPv4, append(attack(i/2), v4("203.%d.%d.%d/32", i%7, i/7, i%251))
			}
			a := netip.AddrFrom16([16]byte{0x20, 1, 0xd, 0xb8, 4: byte(i), 5: byte(i >> 8), 15: 7})
			return IPv6, append(attack(i/2), Destination(netip.PrefixFrom(a, []int{48, 64, 128}[i/2%3]).Masked()))
		}, same),
		build("NoMatch", func(i int) (Family, []Component) {
			return IPv4, []Component{v4("203.0.113.7/32"), Proto(protoUDP), Ports(SourcePort, One(uint64(i*61))), Ports(DestinationPort, Range{uint64(i), uint64(i + 30000)})}
		}, func(p *Packet) { p.DstPort = 65535 }),
	}
}

// TestCompiledIsCorrectOnBenchmarkWorkloads checks that Compiled.Evaluate agrees with
// RuleSet.Evaluate on the benchmark workloads and does not allocate. It also checks that at least a
// quarter of each workload's packets match a rule, except in NoMatch, where none may.
func TestCompiledIsCorrectOnBenchmarkWorkloads(t *testing.T) {
	for _, m := range benchmarkWorkloads(t) {
		c := m.set.Compile()
		var o Outcome
		matched := 0
		for i := range m.packets {
			matched += checkCompiledOutcome(t, c, &m.packets[i], &o)
		}
		t.Logf("%s: %d of %d packets match", m.name, matched, len(m.packets))
		if none := m.name == "NoMatch"; none != (matched == 0) || !none && matched < len(m.packets)/4 {
			t.Errorf("%s: %d of %d packets match, want none for NoMatch and at least a quarter otherwise", m.name, matched, len(m.packets))
		}
		i := 0
		if n := testing.AllocsPerRun(1000, func() { c.Evaluate(&m.packets[i%len(m.packets)], &o); i++ }); n != 0 {
			t.Errorf("%s: %v allocations per packet, want 0", m.name, n)
		}
	}
}

// BenchmarkEvaluate measures the packet rate of Compiled.Evaluate and of RuleSet.Evaluate on sets
// of 1,000 rules.
func BenchmarkEvaluate(b *testing.B) {
	for _, m := range benchmarkWorkloads(b) {
		b.Run(m.name+"/compiled", func(b *testing.B) {
			c := m.set.Compile()
			var o Outcome
			b.ReportAllocs()
			i := 0
			for b.Loop() {
				c.Evaluate(&m.packets[i%len(m.packets)], &o)
				i++
			}
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds()/1e6, "Mpackets/s")
		})
		b.Run(m.name+"/loop", func(b *testing.B) {
			i := 0
			for b.Loop() {
				m.set.Evaluate(&m.packets[i%len(m.packets)])
				i++
			}
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds()/1e6, "Mpackets/s")
		})
	}
}

// BenchmarkCompile measures how long it takes to compile sets of 1,000 rules.
func BenchmarkCompile(b *testing.B) {
	for _, m := range benchmarkWorkloads(b) {
		b.Run(m.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				m.set.Compile()
			}
		})
	}
}

// decodeFuzzRuleSet decodes a rule set from fuzzer input. Each rule is one octet that selects the
// family and the actions, followed by an NLRI. Decoding stops at the first invalid NLRI.
func decodeFuzzRuleSet(b []byte) (RuleSet, bool) {
	actions := [][]Action{{actDiscard}, {actRate1000}, {actContinue}, {actSampleContinue, actCopyA}, {actMark8, actContinue}, {actRedirectVRF}, {actRate5pps, actRedirectIP, actContinue}, nil}
	var rules []Rule
	for len(b) > 0 {
		head := b[0]
		m, n, err := DecodeNLRI(Family(1+head&1), b[1:])
		if err != nil {
			break
		}
		b = b[1+n:]
		rules = append(rules, Rule{Match: m, Actions: actions[head>>1&7]})
	}
	s, err := newSortedRuleSet(rules)
	return s, err == nil
}

// decodeFuzzPacket decodes a packet from 48 octets of fuzzer input.
func decodeFuzzPacket(b []byte) (p Packet, ok bool) {
	if len(b) != 48 {
		return p, false
	}
	p.Src, p.Dst = netip.AddrFrom16([16]byte(b[:16])), netip.AddrFrom16([16]byte(b[16:32]))
	if b[32]&1 != 0 {
		p.Src, p.Dst = netip.AddrFrom4([4]byte(b[:4])), netip.AddrFrom4([4]byte(b[16:20]))
	}
	p.HasPorts = b[32]&2 == 0
	p.Fragment = FragmentBits(b[32]&4 != 0 && b[32]&1 != 0, b[32]&8 != 0, uint16(b[32]&16))
	p.Protocol, p.ICMPType, p.ICMPCode, p.DSCP = b[33], b[34], b[35], b[36]&63
	p.SrcPort, p.DstPort = binary.BigEndian.Uint16(b[37:]), binary.BigEndian.Uint16(b[39:])
	p.TCPFlags = binary.BigEndian.Uint16(b[41:]) & 0xfff
	p.Length = binary.BigEndian.Uint32(b[42:]) & 0x1ffff
	p.FlowLabel = binary.BigEndian.Uint32(b[44:]) & 0xfffff
	return p, true
}

// FuzzCompiled checks that a compiled rule set gives the same outcome as RuleSet.Evaluate, for any
// rules and packet.
func FuzzCompiled(f *testing.F) {
	f.Fuzz(func(t *testing.T, rules, packet []byte) {
		s, ok := decodeFuzzRuleSet(rules)
		p, read := decodeFuzzPacket(packet)
		if !ok || !read || s.Len() > 200 {
			return
		}
		var o Outcome
		checkCompiledOutcome(t, s.Compile(), &p, &o)
	})
}
