package signature

import (
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// headerField identifies a numeric header field. For ICMP, sourcePort denotes the type and
// destinationPort denotes the code.
type headerField uint8

const (
	sourcePort headerField = iota
	destinationPort
	length
	noField
)

func (p *annotatedSample) fieldValue(f headerField) uint16 {
	switch {
	case f == length:
		return uint16(min(p.Length, math.MaxUint16))
	case f == sourcePort && p.hasPortHeader():
		return p.SrcPort
	case f == sourcePort:
		return uint16(p.ICMPType)
	case p.hasPortHeader():
		return p.DstPort
	}
	return uint16(p.ICMPCode)
}

// signatureTCPFlags is the set of TCP flags that signatures may test. The ECN flags are excluded
// because they depend on the path.
const signatureTCPFlags = flowspec.FIN | flowspec.SYN | flowspec.RST | flowspec.PSH | flowspec.ACK | flowspec.URG

// packetClass groups the packets that have the same protocol, address family and set of matchable
// header fields.
type packetClass struct {
	protocol                    uint8
	ipv6, ports, icmp, fragment bool
	// anyProtocol is true if the protocol is unknown, as when the exporter reports an IPv6
	// extension header in its place.
	anyProtocol bool
}

func (p *annotatedSample) packetClass() packetClass {
	c := packetClass{protocol: p.Protocol, ipv6: p.Dst.Is6(), ports: p.hasPortHeader(), icmp: p.hasICMPHeader()}
	c.anyProtocol = p.Unknown.Has(missingfields.Protocol)
	if c.anyProtocol || slices.Contains([]uint8{protoTCP, protoUDP, protoICMP, protoICMPv6}, p.Protocol) {
		c.fragment = p.isLaterFragment()
	}
	return c
}

// componentFor returns the FlowSpec component type that matches field f, or 0 if packets of this
// class lack the field.
func (c packetClass) componentFor(f headerField) flowspec.ComponentType {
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

// candidateMatch is a candidate signature: a conjunction of conditions on the packets of one class.
// An empty condition matches all packets.
type candidateMatch struct {
	packetClass
	ranges               [noField]valueRanges
	flagsSet, flagsClear uint16         // TCP flags that must be set, or clear
	sources              []netip.Prefix // each prefix needs its own rule
	// lengthSlack is the number of octets by which real packets may be shorter than the exported
	// lengths on which the candidate's length condition is based.
	lengthSlack uint8
}

// isNarrow reports whether the candidate is restricted to certain sources, or to a few ports or
// lengths. A broader candidate is likely to hit a service that was not sampled.
func (b *candidateMatch) isNarrow() bool {
	for _, r := range b.ranges {
		if values, _ := r.size(); r != nil && values <= flowspec.MaxSafeValues {
			return true
		}
	}
	return b.sources != nil
}

// allowedValues returns the values of field f that the candidate matches. Without a condition on f,
// that is the field's whole range.
func (b *candidateMatch) allowedValues(f headerField) valueRanges {
	switch {
	case b.ranges[f] != nil:
		return b.ranges[f]
	case b.icmp && f != length:
		return valueRanges{{0, math.MaxUint8}}
	}
	return valueRanges{{0, math.MaxUint16}}
}

// contains reports whether a sample of the candidate's class may meet all its conditions. An
// unknown length or unknown TCP flags meet any condition on that field.
func (b *candidateMatch) contains(p *annotatedSample) bool {
	for f := range length {
		if b.ranges[f] != nil && b.ranges[f].index(p.fieldValue(f)) < 0 {
			return false
		}
	}
	if b.ranges[length] != nil && !p.Unknown.Has(missingfields.Length) {
		overlaps := func(s valueRange) bool {
			return s.lo-int32(b.lengthSlack) <= int32(p.Length) && int32(p.minLength()) <= s.hi
		}
		if !slices.ContainsFunc(b.ranges[length], overlaps) {
			return false
		}
	}
	if p.TCPFlags&(b.flagsSet|b.flagsClear) != b.flagsSet && !p.Unknown.Has(missingfields.TCPFlags) {
		return false
	}
	return b.sources == nil || slices.ContainsFunc(b.sources, func(s netip.Prefix) bool { return s.Contains(p.Src) })
}

// flowSpecMatches converts the candidate to FlowSpec matches without a destination, one for each
// source prefix. It returns nil if the matches are not safe to send to routers.
func (b *candidateMatch) flowSpecMatches() []flowspec.Match {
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
				s.lo = max(s.lo-int32(b.lengthSlack), 0)
			}
			ranges = append(ranges, flowspec.Range{Lo: uint64(s.lo), Hi: uint64(s.hi)})
		}
		if ranges != nil {
			components = append(components, flowspec.Values(b.componentFor(f), ranges...))
		}
	}
	if b.flagsSet|b.flagsClear != 0 {
		components = append(components, flowspec.FlagsExcept(b.flagsSet, b.flagsClear))
	}
	if b.fragment {
		components = append(components, flowspec.Fragments(flowspec.IsFragment))
	}
	if b.anyProtocol && !b.fragment && b.sources == nil {
		return nil // A condition on the length alone would match packets of every protocol.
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
