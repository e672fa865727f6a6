package signature

import (
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// field is a numeric header field. For ICMP, type and code take the place of the ports.
type field uint8

const (
	sourcePort field = iota
	destinationPort
	length
	noField
)

func (p *point) value(f field) uint16 {
	switch {
	case f == length:
		return uint16(min(p.Length, math.MaxUint16))
	case f == sourcePort && p.ports():
		return p.SrcPort
	case f == sourcePort:
		return uint16(p.ICMPType)
	case p.ports():
		return p.DstPort
	}
	return uint16(p.ICMPCode)
}

// tcpFlags are the flags that signatures use. The ECN flags depend on the path.
const tcpFlags = flowspec.FIN | flowspec.SYN | flowspec.RST | flowspec.PSH | flowspec.ACK | flowspec.URG

// class is the packets that have the same header fields.
type class struct {
	protocol                    uint8
	ipv6, ports, icmp, fragment bool
	anyProtocol                 bool // the exporter names an extension header
}

func (p *point) class() class {
	c := class{protocol: p.Protocol, ipv6: p.Dst.Is6(), ports: p.ports(), icmp: p.icmp()}
	c.anyProtocol = p.Unknown.Has(missingfields.Protocol)
	if c.anyProtocol || slices.Contains([]uint8{protoTCP, protoUDP, protoICMP, protoICMPv6}, p.Protocol) {
		c.fragment = p.laterFragment()
	}
	return c
}

// component returns the FlowSpec component of a field, or 0 if the class lacks the field.
func (c class) component(f field) flowspec.ComponentType {
	switch {
	case f == length:
		return flowspec.PacketLength
	case c.ports:
		return [...]flowspec.ComponentType{flowspec.SourcePort, flowspec.DestinationPort}[f]
	case c.icmp:
		return [...]flowspec.ComponentType{flowspec.ICMPType, flowspec.ICMPCode}[f]
	}
	return 0
}

// box is a candidate signature: a conjunction of conditions. An empty condition holds for all packets.
type box struct {
	class
	ranges     [noField]spans
	set, unset uint16         // TCP flags
	sources    []netip.Prefix // each costs a rule
	slack      uint8          // the lengths are as exported, and the real ones up to so much shorter
}

// narrow reports whether the box names sources, or single ports or lengths. A broad box is likely to hit a service that no sample shows.
func (b *box) narrow() bool {
	for _, r := range b.ranges {
		if values, _ := r.size(); r != nil && values <= flowspec.MaxSafeValues {
			return true
		}
	}
	return b.sources != nil
}

// allowed returns the values of a field that the box admits.
func (b *box) allowed(f field) spans {
	switch {
	case b.ranges[f] != nil:
		return b.ranges[f]
	case b.icmp && f != length:
		return spans{{0, math.MaxUint8}}
	}
	return spans{{0, math.MaxUint16}}
}

// contains reports whether a point of the box's class may meet all conditions. An unknown field meets any.
func (b *box) contains(p *point) bool {
	for f := range length {
		if b.ranges[f] != nil && b.ranges[f].index(p.value(f)) < 0 {
			return false
		}
	}
	if b.ranges[length] != nil && !p.Unknown.Has(missingfields.Length) {
		overlaps := func(s span) bool { return s.lo-int32(b.slack) <= int32(p.Length) && int32(p.shortest()) <= s.hi }
		if !slices.ContainsFunc(b.ranges[length], overlaps) {
			return false
		}
	}
	if p.TCPFlags&(b.set|b.unset) != b.set && !p.Unknown.Has(missingfields.TCPFlags) {
		return false
	}
	return b.sources == nil || slices.ContainsFunc(b.sources, func(s netip.Prefix) bool { return s.Contains(p.Src) })
}

// matches returns the box as FlowSpec matches without a destination, or nothing if routers cannot safely be sent them.
func (b *box) matches() []flowspec.Match {
	family := flowspec.IPv4
	if b.ipv6 {
		family = flowspec.IPv6
	}
	var components []flowspec.Component
	if !b.anyProtocol {
		components = append(components, flowspec.Proto(b.protocol))
	}
	for f := range noField {
		var ranges []flowspec.Range
		for _, s := range b.ranges[f] {
			if f == length {
				s.lo = max(s.lo-int32(b.slack), 0)
			}
			ranges = append(ranges, flowspec.Range{Lo: uint64(s.lo), Hi: uint64(s.hi)})
		}
		if ranges != nil {
			components = append(components, flowspec.Values(b.component(f), ranges...))
		}
	}
	if b.set|b.unset != 0 {
		components = append(components, flowspec.FlagsExcept(b.set, b.unset))
	}
	if b.fragment {
		components = append(components, flowspec.Fragments(flowspec.IsFragment))
	}
	if b.anyProtocol && !b.fragment && b.sources == nil {
		return nil // lengths alone would hit every protocol
	}
	var out []flowspec.Match
	for i := range max(1, len(b.sources)) {
		all := slices.Clip(components)
		if b.sources != nil {
			all = append(all, flowspec.Source(b.sources[i]))
		}
		m, err := flowspec.NewMatch(family, all...)
		if err != nil || flowspec.CheckSafe(m) != nil {
			return nil
		}
		out = append(out, m)
	}
	return out
}
