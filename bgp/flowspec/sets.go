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
func (m Match) Inside(o Match) bool { return inside([]Match{m}, o) }

// Disjoint reports whether no packet is matched by both m and o.
func (m Match) Disjoint(o Match) bool { return !meet([]Match{m, o}) }

// Empty reports whether no packet matches m. Conflict explains the cause, unless it lies in the
// prefixes.
func (m Match) Empty() bool { return !meet([]Match{m}) }

// A packetClass is one of the disjoint classes into which packets fall by their transport header.
// Within a class the components are independent, because each tests a different field, except for
// the port components.
type part uint8

const (
	// withoutHeader contains packets of other protocols, and packets whose transport header is
	// missing.
	headless part = iota
	withTCP
	withUDP
	withICMP
)

// presentFields returns the need* flags of the transport header fields that packets of the class
// have.
func (p part) has() uint8 {
	switch p {
	case withTCP:
		return needPorts | needTCP
	case withUDP:
		return needPorts
	case withICMP:
		return needICMP
	case headless:
		return 0
	}
	return 0
}

// protocol returns the IP protocol number of the class. The result is meaningless for
// withoutHeader.
func (p part) protocol(f Family) uint8 {
	switch p {
	case withTCP:
		return protoTCP
	case withUDP:
		return protoUDP
	case withICMP, headless:
		return icmp(f)
	}
	return 0
}

// possibleFragments returns the fragment values that packets of the class can have, as a set in
// which bit v represents the value v.
func (p part) fragments(f Family) uint16 {
	var set uint16
	for _, more := range [...]bool{false, true} {
		for offset := range uint16(2) {
			v := FragmentBits(false, more, offset)
			if p != headless && v&(IsFragment|LastFragment) != 0 {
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

// requiredHeaderFields returns the need* flags of the transport header fields that m tests.
func (m *Match) need() uint8 {
	var out uint8
	for i := range m.Components {
		out |= m.Components[i].Type.need()
	}
	return out &^ needSource
}

// findComponent returns the component of type t, or nil if m has none.
func (m *Match) lookup(t ComponentType) *Component {
	for i := range m.Components {
		if m.Components[i].Type == t {
			return &m.Components[i]
		}
	}
	return nil
}

// haveCommonPacket reports whether some packet matches all of ms.
func meet(ms []Match) bool {
	_, ok := witness(ms)
	return ok
}

// findCommonPacket returns a packet that matches all of ms, and reports whether one exists.
func witness(ms []Match) (Packet, bool) {
	var p Packet
	f := ms[0].Family
	for i := range ms {
		if ms[i].Family != f {
			return p, false
		}
	}
	dst, dstOK := commonPattern(ms, DestinationPrefix)
	src, srcOK := commonPattern(ms, SourcePrefix)
	length, lengthOK := commonValue(ms, PacketLength)
	dscp, dscpOK := commonValue(ms, DSCP)
	label, labelOK := commonValue(ms, FlowLabel)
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
	for k := headless; k <= withICMP; k++ {
		if meetIn(ms, k, &p) {
			return p, true
		}
	}
	return p, false
}

// haveCommonPacketInClass reports whether some packet of class k matches all of ms, considering
// only the protocol, the fragment bits and the transport header. If so, it stores example values
// for these fields in p.
func meetIn(ms []Match, k part, p *Packet) bool {
	f := ms[0].Family
	frags := k.fragments(f)
	for i := range ms {
		if ms[i].need()&^k.has() != 0 {
			return false
		}
		frags &= ms[i].fragments(f)
	}
	var stack [spansOnStack]Range
	protocols := commonSpans(stack[:0], ms, IPProtocol)
	if k != headless {
		protocols = clip(protocols, 0, One(uint64(k.protocol(f))))
	}
	if frags == 0 || len(protocols) == 0 {
		return false
	}
	p.Fragment = uint8(bits.TrailingZeros16(frags))
	p.Protocol = uint8(protocols[0].Lo)
	p.HasPorts = k != headless
	switch k {
	case withTCP:
		flags, ok := commonFlags(ms)
		p.TCPFlags = uint16(flags)
		return ok && meetPorts(ms, p)
	case withUDP:
		return meetPorts(ms, p)
	case withICMP:
		kind, okKind := commonValue(ms, ICMPType)
		code, okCode := commonValue(ms, ICMPCode)
		p.ICMPType, p.ICMPCode = uint8(kind), uint8(code)
		return okKind && okCode
	case headless:
		return true
	}
	return true
}

// intersectionInside reports whether o matches every packet that matches all of ms.
func inside(ms []Match, o Match) bool { return !meet(ms) || covers(o, ms) }

// coversIntersection reports whether o matches every packet that matches all of ms. At least one
// such packet must exist.
func covers(o Match, ms []Match) bool {
	if o.Family != ms[0].Family {
		return false
	}
	for _, t := range [...]ComponentType{DestinationPrefix, SourcePrefix} {
		inner, _ := commonPattern(ms, t)
		if c := o.lookup(t); c != nil && !inner.inside(patternOf(c)) {
			return false
		}
	}
	for _, t := range [...]ComponentType{PacketLength, DSCP, FlowLabel} {
		if !insideSpans(ms, o, t) {
			return false
		}
	}
	for p := headless; p <= withICMP; p++ {
		if meetIn(ms, p, new(Packet)) && !insideIn(ms, o, p) {
			return false
		}
	}
	return true
}

// coversClass reports whether o matches every packet of class p that matches all of ms, considering
// only the protocol, the fragment bits and the transport header. At least one such packet must
// exist.
func insideIn(ms []Match, o Match, p part) bool {
	f := o.Family
	frags := p.fragments(f)
	for i := range ms {
		frags &= ms[i].fragments(f)
	}
	if o.need()&^p.has() != 0 || frags&^o.fragments(f) != 0 {
		return false
	}
	if p == headless {
		return insideSpans(ms, o, IPProtocol)
	}
	if c := o.lookup(IPProtocol); c != nil && !c.numeric(uint64(p.protocol(f))) {
		return false
	}
	if p == withICMP {
		return insideSpans(ms, o, ICMPType) && insideSpans(ms, o, ICMPCode)
	}
	if p == withTCP && !insideFlags(ms, o) {
		return false
	}
	return !slices.ContainsFunc(portPairs(ms), func(r portPair) bool { return !r.inside(&o) })
}

// coversValues reports whether o matches every value of the numeric component type t that all of ms
// match.
func insideSpans(ms []Match, o Match, t ComponentType) bool {
	c := o.lookup(t)
	if c == nil {
		return true
	}
	var stack, others [spansOnStack]Range
	return within(commonSpans(stack[:0], ms, t), c.spans(others[:0], o.Family))
}

// spansOnStack is the size of stack-allocated range buffers. It is enough for most components.
const spansOnStack = 12

// appendMatchedRanges appends the ranges of values that the numeric component c matches, limited to
// the values that its field can have in family f.
func (c *Component) spans(to []Range, f Family) []Range { return appendSpans(to, c.Ops, c.Type.top(f)) }

// upperBound returns the largest value of the field in family f. For the length of an IPv6 packet
// it returns oversizeLength, which represents all lengths that an operator cannot express, because
// the payload alone may have 65,535 octets.
func (t ComponentType) top(f Family) uint64 {
	if t == PacketLength && f == IPv6 {
		return longest
	}
	return t.maxValue(f)
}

// commonSpans appends the ranges of values of component type t that all of ms match.
func commonSpans(to []Range, ms []Match, t ComponentType) []Range {
	found := false
	begin := len(to)
	for i := range ms {
		c := ms[i].lookup(t)
		switch {
		case c == nil:
		case !found:
			to, found = c.spans(to, ms[i].Family), true
		default:
			var stack [spansOnStack]Range
			to = intersectSpans(to, begin, c.spans(stack[:0], ms[i].Family))
		}
	}
	if !found {
		to = append(to, Range{Hi: t.top(ms[0].Family)})
	}
	return to
}

// commonValue returns the lowest value of component type t that all of ms match, and reports
// whether one exists.
func commonValue(ms []Match, t ComponentType) (uint64, bool) {
	var stack [spansOnStack]Range
	spans := commonSpans(stack[:0], ms, t)
	if len(spans) == 0 {
		return 0, false
	}
	return spans[0].Lo, true
}

// intersectSpans replaces the ranges in to[from:] with their intersection with other. Both lists
// must be sorted and disjoint.
func intersectSpans(to []Range, from int, other []Range) []Range {
	var stack [spansOnStack]Range
	mine := append(stack[:0], to[from:]...)
	to = to[:from]
	for i, k := 0, 0; i < len(mine) && k < len(other); {
		a, b := mine[i], other[k]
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
func within(a, b []Range) bool {
	for _, r := range a {
		k, _ := slices.BinarySearchFunc(b, r, func(x, r Range) int { return cmp.Compare(x.Hi, r.Hi) })
		if k == len(b) || b[k].Lo > r.Lo {
			return false
		}
	}
	return true
}

// commonPattern returns the intersection of the prefixes of component type t in ms, and reports
// whether it is non-empty.
func commonPattern(ms []Match, t ComponentType) (pattern, bool) {
	var out pattern
	for i := range ms {
		c := ms[i].lookup(t)
		if c == nil {
			continue
		}
		p := patternOf(c)
		if !out.meets(p) {
			return pattern{}, false
		}
		out.value.hi, out.value.lo = out.value.hi|p.value.hi, out.value.lo|p.value.lo
		out.mask.hi, out.mask.lo = out.mask.hi|p.mask.hi, out.mask.lo|p.mask.lo
	}
	return out, true
}

// overlaps reports whether some address matches both p and q.
func (p *pattern) meets(q pattern) bool {
	return (p.value.hi^q.value.hi)&p.mask.hi&q.mask.hi|(p.value.lo^q.value.lo)&p.mask.lo&q.mask.lo == 0
}

// isSubsetOf reports whether q matches every address that p matches.
func (p *pattern) inside(q pattern) bool {
	return q.mask.hi&^p.mask.hi|q.mask.lo&^p.mask.lo == 0 && p.meets(q)
}

// matchedFragments returns the possible fragment values that m matches, as a set in which bit v
// represents the value v. It returns all possible values if m has no fragment component.
func (m *Match) fragments(f Family) uint16 {
	all := headless.fragments(f)
	c := m.lookup(Fragment)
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
func flagBits(ms []Match) uint64 {
	var named uint64
	for i := range ms {
		if c := ms[i].lookup(TCPFlags); c != nil {
			for _, op := range c.Ops {
				named |= op.Value
			}
		}
	}
	return named
}

// allMatchFlags reports whether all of ms match the TCP flags v.
func takesFlags(ms []Match, v uint64) bool {
	for i := range ms {
		if c := ms[i].lookup(TCPFlags); c != nil && !c.mask(v) {
			return false
		}
	}
	return true
}

// commonFlags returns a combination of TCP flags that all of ms match, and reports whether one
// exists.
func commonFlags(ms []Match) (uint64, bool) {
	named := flagBits(ms)
	for v := named; ; v = (v - 1) & named { // every subset of the flags
		if takesFlags(ms, v) {
			return v, true
		}
		if v == 0 {
			return 0, false
		}
	}
}

// coversFlags reports whether o matches every combination of TCP flags that all of ms match.
func insideFlags(ms []Match, o Match) bool {
	if o.lookup(TCPFlags) == nil {
		return true
	}
	other := []Match{o}
	named := flagBits(ms) | flagBits(other)
	for v := named; ; v = (v - 1) & named {
		if takesFlags(ms, v) && !takesFlags(other, v) {
			return false
		}
		if v == 0 {
			return true
		}
	}
}

// haveCommonPorts reports whether some pair of source and destination ports matches all of ms. If
// so, it stores one such pair in p.
func meetPorts(ms []Match, p *Packet) bool {
	if slices.ContainsFunc(ms, func(m Match) bool { return m.lookup(Port) != nil }) {
		pairs := portPairs(ms)
		if len(pairs) == 0 {
			return false
		}
		p.SrcPort, p.DstPort = uint16(pairs[0].src[0].Lo), uint16(pairs[0].dst[0].Lo)
		return true
	}
	src, okSrc := commonValue(ms, SourcePort)
	dst, okDst := commonValue(ms, DestinationPort)
	p.SrcPort, p.DstPort = uint16(src), uint16(dst)
	return okSrc && okDst
}

// A portPair is the set of all combinations of a source port in src and a destination port in dst.
// Neither list is empty.
type portPair struct{ src, dst []Range }

// commonPortPairs returns the port combinations that all of ms match, as a union of portPair
// values. A "port" component matches if either port does, so each one doubles the number of values
// to consider.
func portPairs(ms []Match) []portPair {
	all := []portPair{{commonSpans(nil, ms, SourcePort), commonSpans(nil, ms, DestinationPort)}}
	for i := range ms {
		c := ms[i].lookup(Port)
		if c == nil {
			continue
		}
		either := c.spans(nil, ms[i].Family)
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
func (p *portPair) inside(o *Match) bool {
	if c := o.lookup(SourcePort); c != nil && !within(p.src, c.spans(nil, o.Family)) {
		return false
	}
	if c := o.lookup(DestinationPort); c != nil && !within(p.dst, c.spans(nil, o.Family)) {
		return false
	}
	c := o.lookup(Port)
	if c == nil {
		return true
	}
	// If neither side were contained in the "port" ranges, each side would have a port outside
	// them, and that pair would not match.
	either := c.spans(nil, o.Family)
	return within(p.src, either) || within(p.dst, either)
}
