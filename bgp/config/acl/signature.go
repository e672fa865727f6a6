package acl

import (
	"math"
	"math/bits"
	"slices"
	"strconv"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// maxSignatureEntries limits the number of filter entries for one signature. Each combination of a
// source port range, a destination port range and a length range needs one entry.
const maxSignatureEntries = 32

// Lacking returns the component types that no format expresses. Signatures for PrintAttack and
// PrintRequest must be derived without them.
func Lacking() []flowspec.ComponentType {
	return []flowspec.ComponentType{flowspec.SourcePrefix, flowspec.Port, flowspec.ICMPCode, flowspec.DSCP, flowspec.FlowLabel}
}

// Expresses reports whether format f can match the packets of the signature, and no others.
func Expresses(f Format, signature flowspec.Match) bool {
	matches, _ := signatureMatches(f, signature, 1)
	return matches != nil
}

// signatureMatches converts a signature into access list matches. If the format cannot express the
// signature, it returns nil and names the obstacle as a noun phrase. The matches omit the ports and
// lengths below lowest, which is 0 or 1.
func signatureMatches(f Format, m flowspec.Match, lowest uint64) (matches []match, obstacle string) {
	has := func(t flowspec.ComponentType) bool {
		_, ok := m.Component(t)
		return ok
	}
	const unusual = "this combination of conditions"
	protocols := m.Takes(flowspec.IPProtocol)
	if slices.ContainsFunc(Lacking(), has) || len(protocols) != 1 || protocols[0].Lo != protocols[0].Hi || m.Empty() {
		return nil, unusual
	}
	one := match{protocol: protocolKeyword(m.Family, protocols[0].Lo)}
	if has(flowspec.Fragment) {
		if !slices.Equal(m.TakesFragments(), nonInitialFragmentMatch(m.Family).TakesFragments()) {
			return nil, unusual
		}
		one.fragments = true
	}
	if has(flowspec.TCPFlags) {
		named, values := m.TakesFlags()
		if len(values) != 1 || named >= 1<<len(tcpFlagNames()) {
			return nil, unusual
		}
		one.flagsSet, one.flagsClear = values[0], named&^values[0]
	}
	if has(flowspec.ICMPType) {
		for _, r := range m.Takes(flowspec.ICMPType) {
			for t := r.Lo; t <= r.Hi; t++ {
				one.icmp = append(one.icmp, uint8(t))
			}
		}
	}
	if obstacle := one.unsupportedCondition(f, m.Family, has(flowspec.PacketLength)); obstacle != "" {
		return nil, obstacle
	}
	matches = one.expandRanges(m, lowest)
	if len(matches) == 0 || len(matches)*max(len(one.icmp), 1) > maxSignatureEntries {
		return nil, "these ports, types or lengths"
	}
	return matches, ""
}

func nonInitialFragmentMatch(f flowspec.Family) flowspec.Match {
	return flowspec.Match{Family: f, Components: []flowspec.Component{flowspec.Fragments(flowspec.IsFragment)}}
}

// unsupportedCondition names the condition of m that the format cannot express, or returns "".
func (m match) unsupportedCondition(f Format, family flowspec.Family, hasLength bool) string {
	switch ipv6 := family == flowspec.IPv6; {
	case ipv6 && m.fragments && f != SROS && f != NFTables:
		// Junos would also match first fragments. For the others, see writeBlockEntries.
		return "non-initial IPv6 fragments"
	case ipv6 && hasLength && (f == IOSXR || f == EOS):
		// EOS documents the match only for IPv4. On IOS XR, support differs between platforms.
		return "the length of IPv6 packets"
	case f == EOS && (m.flagsClear != 0 || bits.OnesCount16(m.flagsSet) > 1):
		return "cleared or combined TCP flags"
	}
	return ""
}

// expandRanges returns a copy of m for each combination of the signature's port and length ranges.
// It returns nil if a range holds only 0, which a valueRange cannot express.
func (m match) expandRanges(signature flowspec.Match, lowest uint64) []match {
	ranges := func(t flowspec.ComponentType) (out []valueRange) {
		if _, ok := signature.Component(t); !ok {
			return []valueRange{{}}
		}
		for _, r := range flowspec.CommonRanges(signature.Takes(t), []flowspec.Range{{Lo: lowest, Hi: math.MaxUint16}}) {
			if r.Hi == 0 {
				return nil
			}
			out = append(out, valueRange{uint16(r.Lo), uint16(r.Hi)})
		}
		return out
	}
	var out []match
	for _, m.sourcePort = range ranges(flowspec.SourcePort) {
		for _, m.port = range ranges(flowspec.DestinationPort) {
			for _, m.length = range ranges(flowspec.PacketLength) {
				out = append(out, m)
			}
		}
	}
	return out
}

func protocolKeyword(f flowspec.Family, number uint64) string {
	switch {
	case number == 6:
		return "tcp"
	case number == 17:
		return "udp"
	case number == 1 && f == flowspec.IPv4, number == 58 && f == flowspec.IPv6:
		return "icmp"
	}
	return strconv.FormatUint(number, 10)
}

// tcpFlagNames returns the names of the TCP flags that all formats know, from the lowest bit.
func tcpFlagNames() []string { return []string{"fin", "syn", "rst", "psh", "ack", "urg"} }

// flagConditions returns one text for each TCP flag that m tests, as formatted by the function.
func (m match) flagConditions(format func(name string, set bool) string) []string {
	var out []string
	for i, name := range tcpFlagNames() {
		if bit := uint16(1) << i; (m.flagsSet|m.flagsClear)&bit != 0 {
			out = append(out, format(name, m.flagsSet&bit != 0))
		}
	}
	return out
}

// WithoutEssentials narrows a signature for one protocol so that it spares BGP, BFD, ICMP errors
// and neighbour discovery. The result is empty (see flowspec.Match.Empty) if no packet remains.
func WithoutEssentials(m flowspec.Match) flowspec.Match {
	icmp, icmpTypes := uint8(1), []flowspec.Range{{Lo: 3, Hi: 3}, {Lo: 11, Hi: 12}}
	if m.Family == flowspec.IPv6 {
		icmp, icmpTypes = 58, []flowspec.Range{{Lo: 1, Hi: 4}, {Lo: 133, Hi: 137}}
	}
	bgp := []flowspec.Range{flowspec.One(179)}
	m = excludeMatchingValues(m, flowspec.Proto(6), flowspec.Values(flowspec.DestinationPort, bgp...))
	m = excludeMatchingValues(m, flowspec.Proto(6), flowspec.Values(flowspec.SourcePort, bgp...))
	m = excludeMatchingValues(m, flowspec.Proto(icmp), flowspec.Values(flowspec.ICMPType, icmpTypes...))
	// BFD is sent from a dynamic port (RFC 5881 section 4, RFC 5883), so the responses of
	// amplifiers on system ports need no exception.
	return excludeMatchingValues(m, flowspec.Proto(17), flowspec.Values(flowspec.DestinationPort, flowspec.Range{Lo: 3784, Hi: 3785}, flowspec.One(4784)),
		flowspec.Values(flowspec.SourcePort, flowspec.Range{Lo: 1024, Hi: math.MaxUint16}))
}

// excludeMatchingValues returns a match that spares the packets that meet all the given conditions. If m overlaps
// them, it removes the values of the condition in the argument values from m.
func excludeMatchingValues(m flowspec.Match, protocol, values flowspec.Component, others ...flowspec.Component) flowspec.Match {
	spared := flowspec.Match{Family: m.Family, Components: append([]flowspec.Component{protocol, values}, others...)}
	if m.Empty() || m.Disjoint(spared) {
		return m
	}
	var allowed []flowspec.Range
	next := uint64(0)
	for _, r := range spared.Takes(values.Type) {
		allowed = append(allowed, flowspec.Range{Lo: next, Hi: r.Lo - 1})
		next = r.Hi + 1
	}
	allowed = append(allowed, flowspec.Range{Lo: next, Hi: math.MaxUint16})
	remaining := flowspec.Values(values.Type, flowspec.CommonRanges(m.Takes(values.Type), allowed)...)
	if len(remaining.Ops) == 0 {
		remaining.Ops = []flowspec.Op{{}} // An operator without a comparison is false.
	}
	components := slices.DeleteFunc(slices.Clone(m.Components), func(c flowspec.Component) bool { return c.Type == values.Type })
	m.Components = append(components, remaining)
	slices.SortFunc(m.Components, func(a, b flowspec.Component) int { return int(a.Type) - int(b.Type) })
	return m
}
