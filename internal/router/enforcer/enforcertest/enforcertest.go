// Package enforcertest generates random FlowSpec rules that package enforcer supports, and packets
// that are likely to match them, both as values and in wire format. The enforcer's tests and the
// integration tests use them to compare the compiled rules and the kernel with
// flowspec.RuleSet.Evaluate.
package enforcertest

import (
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/testing/flowspectest"
)

// IP protocol numbers.
const (
	icmp, tcp, udp, icmpv6 = 1, 6, 17, 58
	fragmentHeader         = 44
)

// RandomRules returns up to n random rules with actions that the enforcer supports. Their rate limits are
// too high for a test to exceed.
func RandomRules(r *rand.Rand, n int) flowspec.RuleSet {
	seen := map[flowspec.Key]bool{}
	var rules []flowspec.Rule
	for range n {
		m := randomMatch(r)
		if seen[m.Key()] {
			continue
		}
		seen[m.Key()] = true
		rule, err := flowspec.NewRule(m, randomActions(r)...)
		if err != nil {
			panic(err)
		}
		rules = append(rules, rule)
	}
	set, err := flowspec.NewRuleSet(rules)
	if err != nil {
		panic(err)
	}
	return set
}

// RulesForOneHost returns up to n random rules for one destination that differ in protocol, port
// and length. Many have unique values, and some overlap. In contrast to the function Rules, it
// returns no rule that marks or samples a packet and also continues the evaluation.
func RulesForOneHost(r *rand.Rand, n int) flowspec.RuleSet {
	seen := map[flowspec.Key]bool{}
	var rules []flowspec.Rule
	values := func(many uint64) flowspec.Range {
		v := flowspec.One(r.Uint64N(many))
		if r.IntN(5) == 0 {
			v.Hi += r.Uint64N(4)
		}
		return v
	}
	ports := []flowspec.ComponentType{flowspec.SourcePort, flowspec.DestinationPort, flowspec.Port}[r.IntN(3)]
	for range n {
		components := []flowspec.Component{flowspec.Destination(netip.MustParsePrefix("203.0.2.7/32"))}
		switch protocol := []uint8{tcp, udp, uint8(r.IntN(200))}[r.IntN(3)]; protocol {
		case tcp, udp:
			components = append(components, flowspec.Proto(protocol), flowspec.Ports(ports, values(60)))
		default:
			components = append(components, flowspec.Proto(protocol))
		}
		if r.IntN(4) == 0 {
			components = append(components, flowspec.Length(flowspec.Range{Lo: 100, Hi: 100 + r.Uint64N(3)}))
		}
		m, err := flowspec.NewMatch(flowspec.IPv4, components...)
		if err != nil {
			panic(err)
		}
		if seen[m.Key()] {
			continue
		}
		seen[m.Key()] = true
		rules = append(rules, flowspec.Rule{Match: m, Actions: [][]flowspec.Action{
			{flowspec.Discard()}, {flowspec.Continue()}, {flowspec.RateLimit(2e9)}, {flowspec.RatePackets(1e8), flowspec.Continue()}, {flowspec.Mark(uint8(r.IntN(64)))},
		}[r.IntN(5)]})
	}
	set, err := flowspec.NewRuleSet(rules)
	if err != nil {
		panic(err)
	}
	return set
}

// randomMatch returns a random match. In two thirds of the cases it keeps at most two components,
// because a match with many components matches few packets.
func randomMatch(r *rand.Rand) flowspec.Match {
	m := flowspectest.Match(r)
	if r.IntN(3) > 0 && len(m.Components) > 2 {
		r.Shuffle(len(m.Components), func(i, k int) { m.Components[i], m.Components[k] = m.Components[k], m.Components[i] })
		few, err := flowspec.NewMatch(m.Family, m.Components[:2]...)
		if err != nil {
			panic(err)
		}
		return few
	}
	return m
}

func randomActions(r *rand.Rand) []flowspec.Action {
	var out []flowspec.Action
	if r.IntN(4) == 0 {
		out = append(out, flowspec.Discard())
		if r.IntN(3) == 0 {
			out = append(out, flowspec.Sample())
		}
		return out
	}
	switch r.IntN(6) {
	case 0:
		out = append(out, flowspec.RateLimit(2e9))
	case 1:
		out = append(out, flowspec.RatePackets(1e8))
	}
	switch r.IntN(4) {
	case 0:
		out = append(out, flowspec.Sample())
	case 1:
		out = append(out, flowspec.Continue())
	case 2:
		out = append(out, flowspec.SampleAndContinue())
	}
	if r.IntN(3) == 0 {
		out = append(out, flowspec.Mark(uint8(r.IntN(64))))
	}
	return out
}

// RandomPacket returns a random packet that usually matches a rule of the set, and otherwise narrowly
// misses one.
func RandomPacket(r *rand.Rand, set flowspec.RuleSet) flowspec.Packet {
	m := set.Rule(r.IntN(set.Len())).Match
	pick := func(t flowspec.ComponentType) uint64 {
		values := m.Takes(t)
		if len(values) == 0 || r.IntN(30) == 0 {
			return r.Uint64N(256)
		}
		v := values[r.IntN(len(values))]
		switch r.IntN(3) { // Bugs are most likely at the range bounds.
		case 0:
			return v.Lo
		case 1:
			return v.Hi
		}
		return v.Lo + r.Uint64N(v.Hi-v.Lo+1)
	}
	p := flowspec.Packet{
		Dst: randomAddress(r, m, flowspec.DestinationPrefix), Src: randomAddress(r, m, flowspec.SourcePrefix),
		Protocol: uint8(pick(flowspec.IPProtocol)), SrcPort: uint16(pick(flowspec.SourcePort)), DstPort: uint16(pick(flowspec.DestinationPort)),
		ICMPType: uint8(pick(flowspec.ICMPType)), ICMPCode: uint8(pick(flowspec.ICMPCode)),
		Length: uint32(pick(flowspec.PacketLength)), DSCP: uint8(pick(flowspec.DSCP)) & 63,
	}
	if _, ok := m.Component(flowspec.Port); ok {
		if r.IntN(2) == 0 {
			p.SrcPort = uint16(pick(flowspec.Port))
		} else {
			p.DstPort = uint16(pick(flowspec.Port))
		}
	}
	if named, values := m.TakesFlags(); len(values) > 0 {
		p.TCPFlags = values[r.IntN(len(values))] | uint16(r.IntN(1<<12))&^named
	}
	if m.Family == flowspec.IPv6 {
		p.FlowLabel = uint32(pick(flowspec.FlowLabel))
	}
	if f := m.TakesFragments(); len(f) > 0 && r.IntN(3) > 0 {
		p.Fragment = f[r.IntN(len(f))]
	}
	return makeValid(r, m, p)
}

// makeValid adjusts packet p so that its protocol fits the components of m. It also makes the
// packet long enough for its headers and for the identifying tag that the function EncodePacket writes.
func makeValid(r *rand.Rand, m flowspec.Match, p flowspec.Packet) flowspec.Packet {
	icmpProtocol := uint8(icmp)
	if m.Family == flowspec.IPv6 {
		icmpProtocol = icmpv6
	}
	matchesProtocol := func(protocol uint8) bool {
		return slices.ContainsFunc(m.Takes(flowspec.IPProtocol), func(x flowspec.Range) bool { return x.Lo <= uint64(protocol) && uint64(protocol) <= x.Hi })
	}
	for _, c := range m.Components {
		switch c.Type {
		case flowspec.TCPFlags:
			p.Protocol = tcp
		case flowspec.Port, flowspec.SourcePort, flowspec.DestinationPort:
			p.Protocol = tcp
			if r.IntN(2) == 0 && matchesProtocol(udp) || !matchesProtocol(tcp) {
				p.Protocol = udp
			}
		case flowspec.ICMPType, flowspec.ICMPCode:
			p.Protocol = icmpProtocol
		default:
		}
	}
	if m.Family == flowspec.IPv6 && slices.Contains([]uint8{0, 43, fragmentHeader, 51, 60, 135, 139, 140}, p.Protocol) {
		p.Protocol = udp // Replace extension header numbers.
	}
	p.HasPorts = p.Fragment&flowspec.IsFragment == 0 && slices.Contains([]uint8{tcp, udp, icmpProtocol}, p.Protocol)
	p.Length = max(p.Length, uint32(headerLen(&p)+tagLen))
	most := uint32(65535)
	if m.Family == flowspec.IPv6 {
		most += 40
	}
	p.Length = min(p.Length, most)
	return p
}

// tagLen is the length of the tag that identifies a packet. The function EncodePacket writes it at the end
// of the packet, so it is also the minimum payload length.
const tagLen = 8

// headerLen returns the total length of the IP and transport headers of p.
func headerLen(p *flowspec.Packet) int {
	n := 20
	if p.Dst.Is6() {
		n = 40
		if p.Fragment != 0 {
			n += 8
		}
	}
	if p.Protocol == tcp {
		return n + 20
	}
	return n + 8
}

// randomAddress returns a random address within the destination or source prefix of m, as selected
// by t. Bits that the prefix does not fix are chosen so that the address is near the prefixes that
// package flowspectest generates.
func randomAddress(r *rand.Rand, m flowspec.Match, t flowspec.ComponentType) netip.Addr {
	near := []byte{203, byte(r.IntN(2)), byte(r.IntN(4)), byte(r.Uint32())}
	if m.Family == flowspec.IPv6 {
		near = []byte{0: 0x20, 1: 1, 7: byte(r.IntN(2)), 13: byte(r.IntN(2)), 14: byte(r.IntN(4)), 15: byte(r.Uint32())}
	}
	c, ok := m.Component(t)
	if ok {
		want := c.Prefix.Addr().AsSlice()
		for i := int(c.Offset); i < c.Prefix.Bits(); i++ {
			bit := byte(0x80 >> (i % 8))
			near[i/8] = near[i/8]&^bit | want[i/8]&bit
		}
	}
	a, _ := netip.AddrFromSlice(near)
	return a
}

// Outcome is the expected result of applying a rule set to a packet.
type Outcome struct {
	Discarded, Sampled bool
	DSCP               int   // the new DSCP, or -1 if unchanged
	Rules              []int // indexes of the rules that apply
}

// ExpectedOutcome returns the outcome for p according to flowspec.RuleSet.Evaluate.
func ExpectedOutcome(set flowspec.RuleSet, p *flowspec.Packet) Outcome {
	o := set.Evaluate(p)
	w := Outcome{Discarded: o.Discarded, DSCP: -1, Rules: o.Rules}
	for _, a := range o.Actions {
		switch a.Action.Type {
		case flowspec.TrafficMarking:
			w.DSCP = int(a.Action.DSCP)
		case flowspec.TrafficAction:
			w.Sampled = true
		default:
		}
	}
	return w
}

// FormatRules returns the rules of set as text, one per line.
func FormatRules(set flowspec.RuleSet) string {
	var b strings.Builder
	for _, r := range set.All() {
		b.WriteString(r.String() + "\n")
	}
	return b.String()
}

// EncodePacket encodes p as an IP packet. The last eight octets hold the given tag, which identifies the
// packet.
func EncodePacket(p *flowspec.Packet, tag uint64) []byte {
	b := make([]byte, p.Length)
	rest := b[20:]
	if p.Dst.Is4() {
		writeIPv4Header(b, p)
	} else {
		rest = writeIPv6Header(b, p)
	}
	if p.Fragment&flowspec.IsFragment == 0 {
		writeTransportHeader(rest, p)
	}
	binary.BigEndian.PutUint64(b[len(b)-tagLen:], tag)
	return b
}

func writeIPv4Header(b []byte, p *flowspec.Packet) {
	b[0] = 0x45
	b[1] = p.DSCP << 2
	b[8] = 64
	b[9] = p.Protocol
	binary.BigEndian.PutUint16(b[2:], uint16(len(b)))
	var field uint16
	if p.Fragment&flowspec.DontFragment != 0 {
		field |= 0x4000
	}
	if p.Fragment&flowspec.IsFragment != 0 {
		field |= 185
	}
	if p.Fragment&flowspec.FirstFragment != 0 || p.Fragment&(flowspec.IsFragment|flowspec.LastFragment) == flowspec.IsFragment {
		field |= 0x2000
	}
	binary.BigEndian.PutUint16(b[6:], field)
	copy(b[12:], p.Src.AsSlice())
	copy(b[16:], p.Dst.AsSlice())
	var sum uint32
	for i := 0; i < 20; i += 2 {
		sum += uint32(binary.BigEndian.Uint16(b[i:]))
	}
	sum = sum>>16 + sum&0xffff
	binary.BigEndian.PutUint16(b[10:], ^uint16(sum+sum>>16))
}

// writeIPv6Header writes the IPv6 header of p to b, with a fragment header if needed, and returns
// the rest of b.
func writeIPv6Header(b []byte, p *flowspec.Packet) (rest []byte) {
	binary.BigEndian.PutUint32(b, 6<<28|uint32(p.DSCP)<<22|p.FlowLabel)
	binary.BigEndian.PutUint16(b[4:], uint16(len(b)-40))
	b[6], b[7] = p.Protocol, 64
	copy(b[8:], p.Src.AsSlice())
	copy(b[24:], p.Dst.AsSlice())
	if p.Fragment == 0 {
		return b[40:]
	}
	b[6], b[40] = fragmentHeader, p.Protocol
	var field uint16
	if p.Fragment&flowspec.IsFragment != 0 {
		field |= 185 << 3
	}
	if p.Fragment&flowspec.LastFragment == 0 {
		field |= 1
	}
	binary.BigEndian.PutUint16(b[42:], field)
	return b[48:]
}

func writeTransportHeader(b []byte, p *flowspec.Packet) {
	switch p.Protocol {
	case tcp, udp:
		binary.BigEndian.PutUint16(b, p.SrcPort)
		binary.BigEndian.PutUint16(b[2:], p.DstPort)
		if p.Protocol == udp {
			binary.BigEndian.PutUint16(b[4:], uint16(len(b)))
		} else {
			binary.BigEndian.PutUint16(b[12:], 5<<12|p.TCPFlags)
		}
	case icmp, icmpv6:
		b[0], b[1] = p.ICMPType, p.ICMPCode
	}
}
