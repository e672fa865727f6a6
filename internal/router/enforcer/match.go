package enforcer

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// These are the IP protocols whose headers FlowSpec components can match.
const (
	protoICMP   = 1
	protoTCP    = 6
	protoUDP    = 17
	protoICMPv6 = 58
)

// ipv6HeaderLen is the length of the IPv6 header, which the payload length field excludes.
const ipv6HeaderLen = 40

// matchConditions is a FlowSpec match in compiled form. A packet matches if it satisfies all common
// conditions and all conditions of one of the alternatives. The alternatives are mutually
// exclusive, so that no packet is counted twice. Without alternatives, no packet matches.
type matchConditions struct {
	common       []Condition
	alternatives [][]Condition
}

// matchNothing returns conditions that no packet satisfies.
func matchNothing() matchConditions { return matchConditions{} }

// requireOneOf additionally requires packets to satisfy one of the choices, each of which is a list
// of conditions. It combines each choice with each existing alternative.
func (c *matchConditions) requireOneOf(choices ...[]Condition) {
	var all [][]Condition
	for _, before := range c.alternatives {
		for _, w := range choices {
			all = append(all, slices.Concat(before, w))
		}
	}
	c.alternatives = all
}

// protocolsOf returns the IP protocols that m can match, and whether m inspects the transport
// header.
func protocolsOf(m flowspec.Match) (protocols []flowspec.Range, headers bool) {
	protocols = m.Takes(flowspec.IPProtocol)
	for i := range m.Components {
		switch m.Components[i].Type {
		case flowspec.Port, flowspec.DestinationPort, flowspec.SourcePort:
			protocols = intersectValues(protocols, protoTCP, protoUDP)
		case flowspec.TCPFlags:
			protocols = intersectValues(protocols, protoTCP)
		case flowspec.ICMPType, flowspec.ICMPCode:
			protocols = intersectValues(protocols, icmpProtocol(m.Family))
		case flowspec.DestinationPrefix, flowspec.SourcePrefix, flowspec.IPProtocol, flowspec.PacketLength, flowspec.DSCP, flowspec.Fragment, flowspec.FlowLabel:
			continue
		}
		headers = true
	}
	return protocols, headers
}

// compileMatch translates m into conditions. They do not match the IP protocols in the argument
// skipped. The destination prefix is omitted unless it has an offset, because the dispatch to the
// destination's chain already checks it.
func compileMatch(m flowspec.Match, skipped []uint64) matchConditions {
	c := matchConditions{alternatives: [][]Condition{nil}}
	protocols, headers := protocolsOf(m)
	if !c.addValues(Condition{Field: Protocol, Length: 1}, excludeProtocols(protocols, skipped), 255) {
		return matchNothing()
	}
	if headers {
		c.common = append(c.common, transportHeaderCondition(m.Family))
	}
	for i := range m.Components {
		if !c.addComponent(m, &m.Components[i]) {
			return matchNothing()
		}
	}
	return c
}

// transportHeaderCondition returns a condition that excludes non-initial fragments, which have no
// transport header. Without it, the kernel would read ports from the payload of such fragments
// (Linux 6.18, in the fast path for values of 1, 2 and 4 octets).
func transportHeaderCondition(f flowspec.Family) Condition {
	if f == flowspec.IPv6 {
		return Condition{Field: FirstFragment}
	}
	return Condition{Field: Network, Offset: 6, Length: 2, Mask: bigEndianBytes(offsetMask, 2), Equal: []byte{0, 0}}
}

func icmpProtocol(f flowspec.Family) uint64 {
	if f == flowspec.IPv6 {
		return protoICMPv6
	}
	return protoICMP
}

// addComponent adds the conditions for one component of m. It returns false if no packet can match
// the component.
func (c *matchConditions) addComponent(m flowspec.Match, part *flowspec.Component) bool {
	v6 := m.Family == flowspec.IPv6
	switch part.Type {
	case flowspec.DestinationPrefix:
		if part.Offset > 0 {
			c.addPrefix(part, 24)
		}
	case flowspec.SourcePrefix:
		at := uint8(12)
		if v6 {
			at = 8
		}
		c.addPrefix(part, at)
	case flowspec.IPProtocol: // handled by compileMatch
	case flowspec.Port:
		return c.addEitherPort(m)
	case flowspec.SourcePort:
		return c.addValues(Condition{Field: Transport, Offset: 0, Length: 2}, m.Takes(part.Type), 1<<16-1)
	case flowspec.DestinationPort:
		return c.addValues(Condition{Field: Transport, Offset: 2, Length: 2}, m.Takes(part.Type), 1<<16-1)
	case flowspec.ICMPType:
		return c.addValues(Condition{Field: Transport, Offset: 0, Length: 1}, m.Takes(part.Type), 255)
	case flowspec.ICMPCode:
		return c.addValues(Condition{Field: Transport, Offset: 1, Length: 1}, m.Takes(part.Type), 255)
	case flowspec.TCPFlags:
		return c.addTCPFlags(m)
	case flowspec.PacketLength, flowspec.DSCP, flowspec.Fragment, flowspec.FlowLabel:
		if v6 {
			return c.addIPv6HeaderField(m, part.Type)
		}
		return c.addIPv4HeaderField(m, part.Type)
	}
	return true
}

// addIPv4HeaderField implements addComponent for the packet length, DSCP and fragment components of
// IPv4.
func (c *matchConditions) addIPv4HeaderField(m flowspec.Match, t flowspec.ComponentType) bool {
	switch t {
	case flowspec.PacketLength:
		return c.addValues(Condition{Field: Network, Offset: 2, Length: 2}, m.Takes(t), 1<<16-1)
	case flowspec.DSCP:
		return c.addValues(Condition{Field: Network, Offset: 1, Length: 1, Mask: []byte{0xfc}}, shiftRanges(m.Takes(t), 2), 63<<2)
	default:
		return c.addIPv4Fragment(m)
	}
}

// addIPv6HeaderField implements addComponent for the packet length, DSCP, flow label and fragment
// components of IPv6.
func (c *matchConditions) addIPv6HeaderField(m flowspec.Match, t flowspec.ComponentType) bool {
	switch t {
	case flowspec.PacketLength:
		return c.addValues(Condition{Field: Network, Offset: 4, Length: 2}, toPayloadLengths(m.Takes(t)), 1<<16-1)
	case flowspec.DSCP:
		return c.addValues(Condition{Field: Network, Offset: 0, Length: 2, Mask: []byte{0x0f, 0xc0}}, shiftRanges(m.Takes(t), 6), 63<<6)
	case flowspec.FlowLabel:
		return c.addValues(Condition{Field: Network, Offset: 0, Length: 4, Mask: []byte{0, 0x0f, 0xff, 0xff}}, m.Takes(t), 1<<20-1)
	default:
		return c.addIPv6Fragment(m)
	}
}

// addValues requires the packet field that t reads to have one of the given values. It adds no
// condition if the values cover the whole range from 0 to maxValue, and returns false if there are
// none.
func (c *matchConditions) addValues(t Condition, values []flowspec.Range, maxValue uint64) bool {
	if len(values) == 0 {
		return false
	}
	if len(values) > 1 || values[0] != (flowspec.Range{Hi: maxValue}) {
		c.common = append(c.common, t.withValues(values))
	}
	return true
}

// withValues returns a copy of t that compares its field with values.
func (t Condition) withValues(values []flowspec.Range) Condition {
	if len(values) == 1 && values[0].Lo == values[0].Hi {
		t.Equal = bigEndianBytes(values[0].Lo, t.Length)
		return t
	}
	t.In = values
	return t
}

// bigEndianBytes encodes v as a big-endian number of the given length in octets.
func bigEndianBytes(v uint64, octets uint8) []byte {
	return binary.BigEndian.AppendUint64(nil, v)[8-octets:]
}

// addPrefix requires an address in the IP header to be within the prefix of the given component.
// The argument at is the offset of that address in the header.
func (c *matchConditions) addPrefix(part *flowspec.Component, at uint8) {
	bits, raw := part.Prefix.Bits(), part.Prefix.Addr().AsSlice()
	if bits == 0 {
		return
	}
	first := part.Offset / 8
	end := uint8((bits + 7) / 8)
	t := Condition{Field: Network, Offset: at + first, Length: end - first, Equal: raw[first:end]}
	if part.Offset%8 != 0 || bits%8 != 0 {
		t.Mask = make([]byte, len(t.Equal))
		for i := int(part.Offset); i < bits; i++ {
			t.Mask[i/8-int(first)] |= 0x80 >> (i % 8)
		}
	}
	c.common = append(c.common, t)
}

// addEitherPort requires the source port or the destination port to match the port component of m.
// It returns false if no port can match.
func (c *matchConditions) addEitherPort(m flowspec.Match) bool {
	values := m.Takes(flowspec.Port)
	if len(values) == 0 {
		return false
	}
	src, dst := Condition{Field: Transport, Length: 2}.withValues(values), Condition{Field: Transport, Offset: 2, Length: 2}.withValues(values)
	if len(values) == 1 && values[0] == (flowspec.Range{Hi: 1<<16 - 1}) {
		return true
	}
	other := src
	other.Not = true
	c.requireOneOf([]Condition{src}, []Condition{other, dst})
	return true
}

// addTCPFlags adds the condition on the TCP flags, which are in the 13th and 14th octets of the TCP
// header. It returns false if no combination of flags can match.
func (c *matchConditions) addTCPFlags(m flowspec.Match) bool {
	const allFlags = 0x0fff
	named, values := m.TakesFlags()
	if len(values) == 0 {
		return false
	}
	if named > math.MaxUint8 {
		// nft may list a mask with reserved bits as "tcp flags", and then cannot parse the values
		// again. Compare all twelve bits instead.
		var all []uint16
		for flags := range uint16(allFlags + 1) {
			if _, matches := slices.BinarySearch(values, flags&named); matches {
				all = append(all, flags)
			}
		}
		named = allFlags
		values = all
	}
	t := Condition{Field: Transport, Offset: 12, Length: 2, Mask: bigEndianBytes(uint64(named), 2)}
	c.common = append(c.common, t.withValues(valuesToRanges(values)))
	return true
}

// valuesToRanges converts ascending values to ranges, merging consecutive values.
func valuesToRanges(values []uint16) []flowspec.Range {
	var out []flowspec.Range
	for _, v := range values {
		if n := len(out); n > 0 && out[n-1].Hi+1 == uint64(v) {
			out[n-1].Hi++
			continue
		}
		out = append(out, flowspec.One(uint64(v)))
	}
	return out
}

// These are the bits of the IPv4 flags and fragment offset field (RFC 791 section 3.1).
const (
	dontFragment  = 0x4000
	moreFragments = 0x2000
	offsetMask    = 0x1fff
)

// addIPv4Fragment adds the fragment component of m as a condition on the IPv4 flags and fragment
// offset field, ignoring its reserved bit. It returns false if no packet can match.
func (c *matchConditions) addIPv4Fragment(m flowspec.Match) bool {
	var all []flowspec.Range
	for _, v := range m.TakesFragments() {
		var r flowspec.Range
		switch v &^ flowspec.DontFragment {
		case 0: // unfragmented
		case flowspec.FirstFragment:
			r = flowspec.One(moreFragments)
		case flowspec.IsFragment:
			r = flowspec.Range{Lo: moreFragments + 1, Hi: moreFragments + offsetMask}
		default: // last fragment
			r = flowspec.Range{Lo: 1, Hi: offsetMask}
		}
		if v&flowspec.DontFragment != 0 {
			r.Lo, r.Hi = r.Lo|dontFragment, r.Hi|dontFragment
		}
		all = append(all, r)
	}
	return c.addValues(Condition{Field: Network, Offset: 6, Length: 2, Mask: []byte{0x7f, 0xff}}, mergeAdjacentRanges(all), 1<<15-1)
}

// addIPv6Fragment adds the fragment component of m as conditions on the IPv6 fragment header, which
// has a 13-bit offset, two reserved bits and the M flag. Packets without that header and atomic
// fragments count as unfragmented (RFC 8200 section 4.5). It returns false if no packet can match.
func (c *matchConditions) addIPv6Fragment(m flowspec.Match) bool {
	matched := m.TakesFragments()
	if len(matched) == 4 { // unfragmented, first, middle and last
		return true
	}
	field := func(mask, value uint64, not bool) Condition {
		return Condition{Field: FragmentHeader, Offset: 2, Length: 2, Mask: bigEndianBytes(mask, 2), Equal: bigEndianBytes(value, 2), Not: not}
	}
	const offset, more = 0xfff8, 1 // separate conditions, or nft lists only one of them
	var choices [][]Condition
	for _, v := range matched {
		switch v {
		case 0:
			choices = append(choices, []Condition{{Field: NoFragment}}, []Condition{field(offset, 0, false), field(more, 0, false)})
		case flowspec.FirstFragment:
			choices = append(choices, []Condition{field(offset, 0, false), field(more, more, false)})
		case flowspec.IsFragment:
			choices = append(choices, []Condition{field(offset, 0, true), field(more, more, false)})
		default: // last fragment
			choices = append(choices, []Condition{field(offset, 0, true), field(more, 0, false)})
		}
	}
	c.requireOneOf(choices...)
	return len(choices) > 0
}

// intersectValues returns those of the numbers that lie within one of the ranges, each as a
// single-value range.
func intersectValues(in []flowspec.Range, numbers ...uint64) []flowspec.Range {
	var out []flowspec.Range
	for _, n := range numbers {
		if slices.ContainsFunc(in, func(r flowspec.Range) bool { return r.Lo <= n && n <= r.Hi }) {
			out = append(out, flowspec.One(n))
		}
	}
	return out
}

// shiftRanges returns a copy of the ranges shifted left by bits, to align them with their header
// field.
func shiftRanges(in []flowspec.Range, bits int) []flowspec.Range {
	out := slices.Clone(in)
	for i := range out {
		out[i].Lo, out[i].Hi = out[i].Lo<<bits, out[i].Hi<<bits
	}
	return out
}

// toPayloadLengths converts ranges of IPv6 packet lengths to ranges of the header's payload length
// field. FlowSpec operators cannot distinguish lengths above 65535, so a range that exceeds 65535
// extends to the maximum payload length.
func toPayloadLengths(in []flowspec.Range) []flowspec.Range {
	var out []flowspec.Range
	for _, r := range in {
		if r.Hi < ipv6HeaderLen {
			continue
		}
		r.Lo = max(r.Lo, ipv6HeaderLen) - ipv6HeaderLen
		if r.Hi > 1<<16-1 {
			r.Hi = 1<<16 - 1
		} else {
			r.Hi -= ipv6HeaderLen
		}
		out = append(out, r)
	}
	return out
}

// mergeAdjacentRanges sorts the disjoint ranges in place and returns them with adjacent ranges
// merged.
func mergeAdjacentRanges(in []flowspec.Range) []flowspec.Range {
	slices.SortFunc(in, func(a, b flowspec.Range) int {
		if a.Lo < b.Lo {
			return -1
		}
		return 1
	})
	var out []flowspec.Range
	for _, r := range in {
		if n := len(out); n > 0 && out[n-1].Hi+1 == r.Lo {
			out[n-1].Hi = r.Hi
			continue
		}
		out = append(out, r)
	}
	return out
}
