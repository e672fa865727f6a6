package flowspec

import (
	"cmp"
	"math/bits"
	"slices"
)

// The functions in this file treat a match as the set of all possible packets for which Matches
// returns true, and their results are exact. A packet is possible if its fragment bits are as
// FragmentBits returns them, it has at most 65,535 octets (an IPv6 packet may have more), and each
// field fits its width in the header. A condition on the transport header excludes packets that
// lack the header (see Packet.HasPorts): "dport 0-65535" matches TCP and UDP packets with ports,
// but not non-initial fragments.
//
// A match without components, although invalid, is treated as matching all packets of its family.

// Inside reports whether o matches every packet that m matches. A match that matches no packet is
// inside every match.
func (m Match) Inside(o Match) bool { return isIntersectionSubsetOf([]Match{m}, o) }

// Disjoint reports whether no packet is matched by both m and o.
func (m Match) Disjoint(o Match) bool { return !haveCommonPacket([]Match{m, o}) }

// Empty reports whether no packet matches m. Conflict explains the cause, unless it lies in the
// prefixes.
func (m Match) Empty() bool { return !haveCommonPacket([]Match{m}) }

// A packetClass is one of the disjoint classes into which packets fall by their transport header.
// Within a class the components are independent, because each tests a different field, except for
// the port components.
type packetClass uint8

const (
	// withoutHeader contains packets of other protocols, and packets whose transport header is
	// missing.
	withoutHeader packetClass = iota
	withTCP
	withUDP
	withICMP
)

// presentFields returns the transport header fields that packets of the class have, as flags such
// as needPorts.
func (p packetClass) presentFields() uint8 {
	switch p {
	case withTCP:
		return needPorts | needTCP
	case withUDP:
		return needPorts
	case withICMP:
		return needICMP
	case withoutHeader:
		return 0
	}
	return 0
}

// protocol returns the IP protocol number of the class. The result is meaningless for
// withoutHeader.
func (p packetClass) protocol(f Family) uint8 {
	switch p {
	case withTCP:
		return protoTCP
	case withUDP:
		return protoUDP
	case withICMP, withoutHeader:
		return icmp(f)
	}
	return 0
}

// possibleFragments returns the fragment values that packets of the class can have, as a set in
// which bit v represents the value v.
func (p packetClass) possibleFragments(f Family) uint16 {
	var set uint16
	for _, more := range [...]bool{false, true} {
		for offset := range uint16(2) {
			v := FragmentBits(false, more, offset)
			if p != withoutHeader && v&(IsFragment|LastFragment) != 0 {
				continue
			}
			set |= 1 << v
			if f == IPv4 {
				set |= 1 << (v | DontFragment)
			}
		}
	}
	return set
}

// requiredHeaderFields returns the transport header fields that m tests, as flags such as
// needPorts.
func (m *Match) requiredHeaderFields() uint8 {
	var out uint8
	for i := range m.Components {
		out |= m.Components[i].Type.requiredFields()
	}
	return out &^ needSource
}

// findComponent returns the component of type t, or nil if m has none.
func (m *Match) findComponent(t ComponentType) *Component {
	for i := range m.Components {
		if m.Components[i].Type == t {
			return &m.Components[i]
		}
	}
	return nil
}

// haveCommonPacket reports whether some packet matches all of ms.
func haveCommonPacket(ms []Match) bool {
	_, ok := findCommonPacket(ms)
	return ok
}

// findCommonPacket returns a packet that matches all of ms, and reports whether one exists.
func findCommonPacket(ms []Match) (Packet, bool) {
	var p Packet
	f := ms[0].Family
	for i := range ms {
		if ms[i].Family != f {
			return p, false
		}
	}
	dst, dstOK := commonAddressPattern(ms, DestinationPrefix)
	src, srcOK := commonAddressPattern(ms, SourcePrefix)
	length, lengthOK := lowestCommonValue(ms, PacketLength)
	dscp, dscpOK := lowestCommonValue(ms, DSCP)
	label, labelOK := lowestCommonValue(ms, FlowLabel)
	addressesOK := dstOK && srcOK
	valuesOK := lengthOK && dscpOK && labelOK
	if !addressesOK || !valuesOK {
		return p, false
	}
	p.Dst = dst.value.addr(f)
	p.Src = src.value.addr(f)
	p.Length = uint32(length)
	p.DSCP = uint8(dscp)
	p.FlowLabel = uint32(label)
	for k := withoutHeader; k <= withICMP; k++ {
		if haveCommonPacketInClass(ms, k, &p) {
			return p, true
		}
	}
	return p, false
}

// haveCommonPacketInClass reports whether some packet of class k matches all of ms, considering
// only the protocol, the fragment bits and the transport header. If so, it stores example values
// for these fields in p.
func haveCommonPacketInClass(ms []Match, k packetClass, p *Packet) bool {
	f := ms[0].Family
	frags := k.possibleFragments(f)
	for i := range ms {
		if ms[i].requiredHeaderFields()&^k.presentFields() != 0 {
			return false
		}
		frags &= ms[i].matchedFragments(f)
	}
	var stack [spansOnStack]Range
	protocols := commonSpans(stack[:0], ms, IPProtocol)
	if k != withoutHeader {
		protocols = clipRanges(protocols, 0, One(uint64(k.protocol(f))))
	}
	if frags == 0 || len(protocols) == 0 {
		return false
	}
	p.Fragment = uint8(bits.TrailingZeros16(frags))
	p.Protocol = uint8(protocols[0].Lo)
	p.HasPorts = k != withoutHeader
	switch k {
	case withTCP:
		flags, ok := commonFlags(ms)
		p.TCPFlags = uint16(flags)
		return ok && haveCommonPorts(ms, p)
	case withUDP:
		return haveCommonPorts(ms, p)
	case withICMP:
		kind, okKind := lowestCommonValue(ms, ICMPType)
		code, okCode := lowestCommonValue(ms, ICMPCode)
		p.ICMPType, p.ICMPCode = uint8(kind), uint8(code)
		return okKind && okCode
	case withoutHeader:
		return true
	}
	return true
}

// isIntersectionSubsetOf reports whether o matches every packet that matches all of ms.
func isIntersectionSubsetOf(ms []Match, o Match) bool {
	return !haveCommonPacket(ms) || coversIntersection(o, ms)
}

// coversIntersection reports whether o matches every packet that matches all of ms. At least one
// such packet must exist.
func coversIntersection(o Match, ms []Match) bool {
	if o.Family != ms[0].Family {
		return false
	}
	for _, t := range [...]ComponentType{DestinationPrefix, SourcePrefix} {
		inner, _ := commonAddressPattern(ms, t)
		if c := o.findComponent(t); c != nil && !inner.isSubsetOf(addressPatternOf(c)) {
			return false
		}
	}
	for _, t := range [...]ComponentType{PacketLength, DSCP, FlowLabel} {
		if !coversValues(ms, o, t) {
			return false
		}
	}
	for p := withoutHeader; p <= withICMP; p++ {
		if haveCommonPacketInClass(ms, p, new(Packet)) && !coversClass(ms, o, p) {
			return false
		}
	}
	return true
}

// coversClass reports whether o matches every packet of class p that matches all of ms, considering
// only the protocol, the fragment bits and the transport header. At least one such packet must
// exist.
func coversClass(ms []Match, o Match, p packetClass) bool {
	f := o.Family
	frags := p.possibleFragments(f)
	for i := range ms {
		frags &= ms[i].matchedFragments(f)
	}
	if o.requiredHeaderFields()&^p.presentFields() != 0 || frags&^o.matchedFragments(f) != 0 {
		return false
	}
	if p == withoutHeader {
		return coversValues(ms, o, IPProtocol)
	}
	if c := o.findComponent(IPProtocol); c != nil && !c.numeric(uint64(p.protocol(f))) {
		return false
	}
	if p == withICMP {
		return coversValues(ms, o, ICMPType) && coversValues(ms, o, ICMPCode)
	}
	if p == withTCP && !coversFlags(ms, o) {
		return false
	}
	return !slices.ContainsFunc(commonPortPairs(ms), func(r portPair) bool { return !r.isMatchedBy(&o) })
}

// coversValues reports whether o matches every value of the numeric component type t that all of ms
// match.
func coversValues(ms []Match, o Match, t ComponentType) bool {
	c := o.findComponent(t)
	if c == nil {
		return true
	}
	var stack, others [spansOnStack]Range
	return rangesWithin(commonSpans(stack[:0], ms, t), c.appendMatchedRanges(others[:0], o.Family))
}

// spansOnStack is the size of stack-allocated range buffers. It is enough for most components.
const spansOnStack = 12

// appendMatchedRanges appends the ranges of values that the numeric component c matches, limited to
// the values that its field can have in family f.
func (c *Component) appendMatchedRanges(to []Range, f Family) []Range {
	return appendSpans(to, c.Ops, c.Type.upperBound(f))
}

// upperBound returns the largest value of the field in family f. For the length of an IPv6 packet
// it returns oversizeLength, which represents all lengths that an operator cannot express, because
// the payload alone may have 65,535 octets.
func (t ComponentType) upperBound(f Family) uint64 {
	if t == PacketLength && f == IPv6 {
		return oversizeLength
	}
	return t.maxValue(f)
}

// commonSpans appends the ranges of values of component type t that all of ms match.
func commonSpans(to []Range, ms []Match, t ComponentType) []Range {
	found := false
	begin := len(to)
	for i := range ms {
		c := ms[i].findComponent(t)
		switch {
		case c == nil:
		case !found:
			to, found = c.appendMatchedRanges(to, ms[i].Family), true
		default:
			var stack [spansOnStack]Range
			to = intersectSpans(to, begin, c.appendMatchedRanges(stack[:0], ms[i].Family))
		}
	}
	if !found {
		to = append(to, Range{Hi: t.upperBound(ms[0].Family)})
	}
	return to
}

// lowestCommonValue returns the lowest value of component type t that all of ms match, and reports
// whether one exists.
func lowestCommonValue(ms []Match, t ComponentType) (uint64, bool) {
	var stack [spansOnStack]Range
	spans := commonSpans(stack[:0], ms, t)
	if len(spans) == 0 {
		return 0, false
	}
	return spans[0].Lo, true
}

// intersectSpans replaces the ranges in to[from:] with their intersection with the list other. Both
// lists must be sorted and disjoint.
func intersectSpans(to []Range, from int, other []Range) []Range {
	var stack [spansOnStack]Range
	current := append(stack[:0], to[from:]...)
	to = to[:from]
	for i, k := 0, 0; i < len(current) && k < len(other); {
		a, b := current[i], other[k]
		if lo, hi := max(a.Lo, b.Lo), min(a.Hi, b.Hi); lo <= hi {
			to = append(to, Range{lo, hi})
		}
		if a.Hi < b.Hi {
			i++
		} else {
			k++
		}
	}
	return to
}

// rangesWithin reports whether b contains every value in a. The ranges in b must be sorted and
// merged.
func rangesWithin(a, b []Range) bool {
	for _, r := range a {
		k, _ := slices.BinarySearchFunc(b, r, func(x, r Range) int { return cmp.Compare(x.Hi, r.Hi) })
		if k == len(b) || b[k].Lo > r.Lo {
			return false
		}
	}
	return true
}

// commonAddressPattern returns the intersection of the prefixes of component type t in ms, and
// reports whether it is non-empty.
func commonAddressPattern(ms []Match, t ComponentType) (addressPattern, bool) {
	var out addressPattern
	for i := range ms {
		c := ms[i].findComponent(t)
		if c == nil {
			continue
		}
		p := addressPatternOf(c)
		if !out.overlaps(p) {
			return addressPattern{}, false
		}
		out.value.hi, out.value.lo = out.value.hi|p.value.hi, out.value.lo|p.value.lo
		out.mask.hi, out.mask.lo = out.mask.hi|p.mask.hi, out.mask.lo|p.mask.lo
	}
	return out, true
}

// overlaps reports whether some address matches both p and q.
func (p *addressPattern) overlaps(q addressPattern) bool {
	return (p.value.hi^q.value.hi)&p.mask.hi&q.mask.hi|(p.value.lo^q.value.lo)&p.mask.lo&q.mask.lo == 0
}

// isSubsetOf reports whether q matches every address that p matches.
func (p *addressPattern) isSubsetOf(q addressPattern) bool {
	return q.mask.hi&^p.mask.hi|q.mask.lo&^p.mask.lo == 0 && p.overlaps(q)
}

// matchedFragments returns the possible fragment values that m matches, as a set in which bit v
// represents the value v. It returns all possible values if m has no fragment component.
func (m *Match) matchedFragments(f Family) uint16 {
	all := withoutHeader.possibleFragments(f)
	c := m.findComponent(Fragment)
	if c == nil {
		return all
	}
	var out uint16
	for v := range uint64(16) {
		if all>>v&1 != 0 && c.mask(v) {
			out |= 1 << v
		}
	}
	return out
}

// referencedFlags returns the mask of the TCP flags that any of ms tests. Other flags do not affect
// these matches.
func referencedFlags(ms []Match) uint64 {
	var named uint64
	for i := range ms {
		if c := ms[i].findComponent(TCPFlags); c != nil {
			for _, op := range c.Ops {
				named |= op.Value
			}
		}
	}
	return named
}

// allMatchFlags reports whether all of ms match the TCP flags v.
func allMatchFlags(ms []Match, v uint64) bool {
	for i := range ms {
		if c := ms[i].findComponent(TCPFlags); c != nil && !c.mask(v) {
			return false
		}
	}
	return true
}

// commonFlags returns a combination of TCP flags that all of ms match, and reports whether one
// exists.
func commonFlags(ms []Match) (uint64, bool) {
	named := referencedFlags(ms)
	for v := named; ; v = (v - 1) & named { // every subset of the flags
		if allMatchFlags(ms, v) {
			return v, true
		}
		if v == 0 {
			return 0, false
		}
	}
}

// coversFlags reports whether o matches every combination of TCP flags that all of ms match.
func coversFlags(ms []Match, o Match) bool {
	if o.findComponent(TCPFlags) == nil {
		return true
	}
	other := []Match{o}
	named := referencedFlags(ms) | referencedFlags(other)
	for v := named; ; v = (v - 1) & named {
		if allMatchFlags(ms, v) && !allMatchFlags(other, v) {
			return false
		}
		if v == 0 {
			return true
		}
	}
}

// haveCommonPorts reports whether some pair of source and destination ports matches all of ms. If
// so, it stores one such pair in p.
func haveCommonPorts(ms []Match, p *Packet) bool {
	if slices.ContainsFunc(ms, func(m Match) bool { return m.findComponent(Port) != nil }) {
		pairs := commonPortPairs(ms)
		if len(pairs) == 0 {
			return false
		}
		p.SrcPort, p.DstPort = uint16(pairs[0].src[0].Lo), uint16(pairs[0].dst[0].Lo)
		return true
	}
	src, okSrc := lowestCommonValue(ms, SourcePort)
	dst, okDst := lowestCommonValue(ms, DestinationPort)
	p.SrcPort, p.DstPort = uint16(src), uint16(dst)
	return okSrc && okDst
}

// A portPair is the set of all combinations of a source port in src and a destination port in dst.
// Neither list is empty.
type portPair struct{ src, dst []Range }

// commonPortPairs returns the port combinations that all of ms match, as a union of portPair
// values. A "port" component matches if either the source or the destination port does, so each
// such component doubles the number of portPair values to consider.
func commonPortPairs(ms []Match) []portPair {
	all := []portPair{{commonSpans(nil, ms, SourcePort), commonSpans(nil, ms, DestinationPort)}}
	for i := range ms {
		c := ms[i].findComponent(Port)
		if c == nil {
			continue
		}
		either := c.appendMatchedRanges(nil, ms[i].Family)
		var next []portPair
		for _, p := range all {
			next = append(next, portPair{intersectSpans(slices.Clone(p.src), 0, either), p.dst},
				portPair{p.src, intersectSpans(slices.Clone(p.dst), 0, either)})
		}
		all = next
	}
	return slices.DeleteFunc(all, func(p portPair) bool { return len(p.src) == 0 || len(p.dst) == 0 })
}

// isMatchedBy reports whether o matches every port combination in p.
func (p *portPair) isMatchedBy(o *Match) bool {
	if c := o.findComponent(SourcePort); c != nil && !rangesWithin(p.src, c.appendMatchedRanges(nil, o.Family)) {
		return false
	}
	if c := o.findComponent(DestinationPort); c != nil && !rangesWithin(p.dst, c.appendMatchedRanges(nil, o.Family)) {
		return false
	}
	c := o.findComponent(Port)
	if c == nil {
		return true
	}
	// One side must lie entirely within the "port" ranges. Otherwise some source port and some
	// destination port would both be outside them, and that pair would not match.
	either := c.appendMatchedRanges(nil, o.Family)
	return rangesWithin(p.src, either) || rangesWithin(p.dst, either)
}

// Flags for the optional packet fields that a component can require: a source address of the rule's
// family, and the fields of a transport header.
const (
	needSource uint8 = 1 << iota
	needPorts
	needICMP
	needTCP
)

// requiredFields returns the packet fields, as flags such as needPorts, that a packet must have to
// match a component of type t.
func (t ComponentType) requiredFields() uint8 {
	switch t {
	case SourcePrefix:
		return needSource
	case Port, DestinationPort, SourcePort:
		return needPorts
	case ICMPType, ICMPCode:
		return needICMP
	case TCPFlags:
		return needTCP
	case DestinationPrefix, IPProtocol, PacketLength, DSCP, Fragment, FlowLabel:
		return 0
	}
	return 0
}

// oversizeLength stands for every packet length that is too large for an operator to name.
const oversizeLength = 1 << 16
