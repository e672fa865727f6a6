package qualify

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
)

// These ports are used for probes whose ports are irrelevant to the check.
const (
	plainSourcePort      = 39001
	plainDestinationPort = 39002
)

// probes returns the packets to send for t. For a match or size check these are, for each rule, a
// matching packet and packets that differ from it in one field. The other kinds of check use fewer
// probes.
func (t *trial) probes() []flowspec.Packet {
	var all []flowspec.Packet
	add := func(packets ...flowspec.Packet) {
		for _, p := range packets {
			if isSendable(p) && !slices.Contains(all, p) {
				all = append(all, p)
			}
		}
	}
	for _, rule := range t.Rules {
		dst, _ := rule.Match.Destination()
		plain := t.addrs.plainPacket(dst.Addr())
		if t.check.kind == sizeKind { // The rule may have TCP flags without a protocol.
			plain.Protocol = probe.TCP
		}
		matching := adjustToMatch(rule.Match, plain)
		switch t.check.kind {
		case limitKind:
			// The stream tests the matching packets, so probe only one that does not match.
			if matching.Protocol == probe.UDP {
				plain.Protocol = probe.TCP
			}
			add(plain)
		case countKind, floodKind: // Other checks already test the individual conditions.
			add(matching, plain)
		case matchKind, sizeKind:
			add(matching)
			for _, c := range rule.Match.Components {
				add(varyComponent(c, matching)...)
			}
		}
		if t.check.extraProbes != nil {
			add(t.check.extraProbes(matching)...)
		}
	}
	return all
}

// isSendable reports whether p is long enough to be a probe and, if it is a fragment, carries a
// multiple of eight octets of data.
func isSendable(p flowspec.Packet) bool {
	data := p.Length
	if p.Dst.Is4() {
		data -= 20
	}
	return p.Length >= probe.MinLength(&p) && (!isFragment(p) || data%8 == 0)
}

// adjustToMatch returns a copy of p in which the fields that do not satisfy m are changed to values
// that do.
func adjustToMatch(m flowspec.Match, p flowspec.Packet) flowspec.Packet {
	for _, c := range m.Components {
		alone := flowspec.Match{Family: m.Family, Components: []flowspec.Component{c}}
		if alone.Matches(&p) {
			continue
		}
		for _, other := range varyComponent(c, p) {
			if alone.Matches(&other) {
				p = other
			}
		}
	}
	return p
}

// varyComponent returns copies of p with different values in the field that component c tests.
// Together they show whether a router interprets c correctly.
func varyComponent(c flowspec.Component, p flowspec.Packet) []flowspec.Packet {
	switch c.Type {
	case flowspec.DestinationPrefix:
		pair := netip.PrefixFrom(p.Dst, p.Dst.BitLen()-1).Masked().Addr()
		return packetVariants(p, []netip.Addr{pair, pair.Next()}, func(q *flowspec.Packet, a netip.Addr) { q.Dst = a })
	case flowspec.IPProtocol:
		protocols := []uint8{probe.TCP, probe.UDP}
		for _, other := range otherProtocols(p) {
			if slices.Contains(c.Ops, flowspec.Op{Flags: flowspec.EQ, Value: uint64(other.Protocol)}) {
				protocols = append(protocols, other.Protocol)
			}
		}
		return packetVariants(p, protocols, func(q *flowspec.Packet, n uint8) { q.Protocol = n })
	case flowspec.Port, flowspec.SourcePort, flowspec.DestinationPort:
		return varyPorts(c, p)
	case flowspec.ICMPType:
		return packetVariants(p, icmpTypes(p.Dst), func(q *flowspec.Packet, n uint8) { q.ICMPType = n })
	case flowspec.ICMPCode:
		return packetVariants(p, boundaryValues(c), func(q *flowspec.Packet, n uint64) { q.ICMPCode = uint8(n) })
	case flowspec.TCPFlags:
		const syn, ack, rst = flowspec.SYN, flowspec.ACK, flowspec.RST
		flags := []uint16{syn, syn | ack, ack, ack | flowspec.PSH, ack | flowspec.FIN, rst, rst | ack}
		return packetVariants(p, flags, func(q *flowspec.Packet, f uint16) { q.TCPFlags = f })
	case flowspec.PacketLength:
		return packetVariants(p, boundaryValues(c), func(q *flowspec.Packet, n uint64) { q.Length = uint32(n) })
	case flowspec.DSCP:
		return packetVariants(p, boundaryValues(c), func(q *flowspec.Packet, n uint64) { q.DSCP = uint8(n) })
	case flowspec.FlowLabel:
		return packetVariants(p, boundaryValues(c), func(q *flowspec.Packet, n uint64) { q.FlowLabel = uint32(n) })
	case flowspec.Fragment:
		whole := []uint8{0}
		if p.Dst.Is4() {
			whole = append(whole, flowspec.DontFragment)
		}
		return append(packetVariants(p, whole, setFragment), fragments(p)...)
	default: // The source address cannot be varied, because the sender does not spoof it.
		return nil
	}
}

func varyPorts(c flowspec.Component, p flowspec.Packet) []flowspec.Packet {
	swapped := p
	swapped.SrcPort = p.DstPort
	swapped.DstPort = p.SrcPort
	out := []flowspec.Packet{swapped}
	if c.Type == flowspec.Port {
		p.SrcPort = plainSourcePort
		p.DstPort = plainDestinationPort
	}
	if c.Type != flowspec.DestinationPort {
		out = append(out, packetVariants(p, boundaryValues(c), func(q *flowspec.Packet, n uint64) { q.SrcPort = uint16(n) })...)
	}
	if c.Type != flowspec.SourcePort {
		out = append(out, packetVariants(p, boundaryValues(c), func(q *flowspec.Packet, n uint64) { q.DstPort = uint16(n) })...)
	}
	return out
}

// packetVariants returns one copy of packet p for each value. It calls the function set to store
// the value in the copy.
func packetVariants[V any](p flowspec.Packet, values []V, set func(*flowspec.Packet, V)) []flowspec.Packet {
	out := slices.Repeat([]flowspec.Packet{p}, len(values))
	for i, v := range values {
		set(&out[i], v)
	}
	return out
}

// boundaryValues returns each value of the numeric component c, together with the values just below
// and above it.
func boundaryValues(c flowspec.Component) (values []uint64) {
	for _, op := range c.Ops {
		values = append(values, max(op.Value, 1)-1, op.Value, op.Value+1)
	}
	return values
}

func icmpProtocol(a netip.Addr) uint8 {
	if a.Is4() {
		return probe.ICMP
	}
	return probe.ICMPv6
}

// icmpTypes returns the ICMP types to probe for the family of the given address: echo request, echo
// reply, and then common errors, including the one for path MTU discovery.
func icmpTypes(a netip.Addr) []uint8 {
	if a.Is4() {
		return []uint8{8, 0, 3, 11}
	}
	return []uint8{128, 129, 1, 2, 3}
}

// otherProtocols returns copies of p with the protocols TCP, ICMP, GRE and ESP.
func otherProtocols(p flowspec.Packet) []flowspec.Packet {
	return packetVariants(p, []uint8{probe.TCP, icmpProtocol(p.Dst), probe.GRE, probe.ESP}, func(q *flowspec.Packet, n uint8) { q.Protocol = n })
}

func nullAndFINPackets(p flowspec.Packet) []flowspec.Packet {
	return packetVariants(p, []uint16{0, flowspec.FIN}, func(q *flowspec.Packet, f uint16) { q.TCPFlags = f })
}

func setFragment(p *flowspec.Packet, bits uint8) { p.Fragment = bits }

// lookalikeFragments returns a middle and a last fragment whose data starts with the transport
// header of p, to detect routers that read ports from non-initial fragments.
func lookalikeFragments(p flowspec.Packet) []flowspec.Packet {
	return packetVariants(p, []uint8{flowspec.IsFragment, flowspec.IsFragment | flowspec.LastFragment}, setFragment)
}

// laterFragments returns a middle and a last fragment of p whose data does not contain the ports of
// p.
func laterFragments(p flowspec.Packet) []flowspec.Packet {
	p.SrcPort = plainSourcePort
	p.DstPort = plainDestinationPort
	return lookalikeFragments(p)
}

// fragments returns a first, a middle and a last fragment of p.
func fragments(p flowspec.Packet) []flowspec.Packet {
	p.Fragment = flowspec.FirstFragment
	return append([]flowspec.Packet{p}, laterFragments(p)...)
}

// udpFragments returns fragments of a UDP datagram, and a GRE packet that shows whether a rule for
// the other protocols is being enforced.
func udpFragments(p flowspec.Packet) []flowspec.Packet {
	gre := p
	gre.Protocol = probe.GRE
	p.Protocol = probe.UDP
	return append(fragments(p), gre)
}

// describeProbe returns a description of p in the syntax of a FlowSpec match. It omits the fields
// that have their default value.
func (s testAddresses) describeProbe(p flowspec.Packet) string {
	words := []string{flowspec.Proto(p.Protocol).String()}
	add := func(show bool, name string, value any) {
		if show {
			words = append(words, fmt.Sprint(name, " ", value))
		}
	}
	hasHeader := p.Fragment&flowspec.IsFragment == 0
	hasPorts := hasHeader && (p.Protocol == probe.TCP || p.Protocol == probe.UDP)
	isICMP := hasHeader && p.Protocol == icmpProtocol(p.Dst)
	add(hasPorts && p.SrcPort != plainSourcePort, "sport", p.SrcPort)
	add(hasPorts && p.DstPort != plainDestinationPort, "dport", p.DstPort)
	add(isICMP, "icmp-type", p.ICMPType)
	add(isICMP && p.ICMPCode != 0, "icmp-code", p.ICMPCode)
	add(p.Length != s.plainPacket(p.Dst).Length, "len", p.Length)
	add(p.DSCP != 0, "dscp", p.DSCP)
	add(p.FlowLabel != 0, "label", p.FlowLabel)
	if hasPorts && p.Protocol == probe.TCP && p.TCPFlags != 0 {
		words = append(words, flowspec.Flags(p.TCPFlags).String())
	}
	if p.Fragment != 0 {
		words = append(words, strings.Replace(flowspec.Fragments(p.Fragment).String(), "any:", "", 1))
	}
	return strings.Join(words, " ")
}
