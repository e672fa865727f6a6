package flowspec

import (
	"cmp"
	"encoding/binary"
	"math/bits"
	"net/netip"
	"slices"
)

// Compiled is a RuleSet that is optimized for evaluating many packets. It is immutable and safe for
// concurrent use, provided that each goroutine has its own Outcome.
//
// A binary search on the packet's destination finds the rules with the longest matching destination
// prefix. Evaluation continues with each shorter enclosing prefix, and ends with the rules that
// have no destination or a destination with an offset. This is the order of RFC 8955 section 5.1.
//
// If a destination has few rules, they are evaluated one by one. Otherwise each packet field
// selects, in a lookup table, a bit set of the rules that it satisfies. The intersection of these
// sets contains the matching rules, which are applied from the lowest bit up.
type Compiled struct {
	set   RuleSet
	rules []compiledMatch // parallel to set.rules
	v4    destinationIndex
	v6    destinationIndex
}

// A destinationIndex maps a destination address to the first bucket of rules to evaluate.
type destinationIndex struct {
	spans addressSpans
	// firstBucket is indexed by span. An element is nil if no rule applies to the span.
	firstBucket []*bucket
}

// Compile prepares s for evaluating many packets. Time and memory are proportional to the number of
// rules. Rules that share a destination also need lookup tables, which take about 10 kB per rule.
func (s RuleSet) Compile() *Compiled {
	c := &Compiled{set: s, rules: make([]compiledMatch, len(s.rules))}
	for i := range s.rules {
		c.rules[i] = compileMatch(&s.rules[i])
	}
	middle, _ := slices.BinarySearchFunc(s.rules, IPv6, func(r Rule, f Family) int { return cmp.Compare(r.Match.Family, f) })
	c.v4 = c.buildDestinationIndex(0, middle)
	c.v6 = c.buildDestinationIndex(middle, len(s.rules))
	return c
}

// RuleSet returns the rule set from which c was compiled.
func (c *Compiled) RuleSet() RuleSet { return c.set }

// buildDestinationIndex builds the buckets and the index for the rules in [first, end), which must
// be of one family.
func (c *Compiled) buildDestinationIndex(first, end int) destinationIndex {
	var prefixes []netip.Prefix
	var starts []int // index of each prefix's first rule
	rest := end
	for i := first; i < end; i++ {
		p, ok := c.set.rules[i].Match.Destination()
		if !ok {
			rest = i
			break
		}
		if n := len(prefixes); n == 0 || prefixes[n-1] != p {
			prefixes, starts = append(prefixes, p), append(starts, i)
		}
	}
	last := c.buildBuckets(rest, end, nil)
	spans, owner, parent := partitionByPrefix(prefixes)
	heads := make([]*bucket, len(prefixes))
	// Enclosing prefixes sort later, so iterating backwards builds each parent before its children.
	for i := len(prefixes) - 1; i >= 0; i-- {
		next, until := last, rest
		if parent[i] >= 0 {
			next = heads[parent[i]]
		}
		if i+1 < len(starts) {
			until = starts[i+1]
		}
		heads[i] = c.buildBuckets(starts[i], until, next)
	}
	out := destinationIndex{spans: spans, firstBucket: make([]*bucket, len(owner))}
	for i, o := range owner {
		out.firstBucket[i] = last
		if o >= 0 {
			out.firstBucket[i] = heads[o]
		}
	}
	return out
}

// Evaluate overwrites o with the result that RuleSet.Evaluate returns for p. It reuses the slices
// in o, so repeated calls with the same o do not allocate.
func (c *Compiled) Evaluate(p *Packet, o *Outcome) {
	o.Rules = o.Rules[:0]
	o.Actions = o.Actions[:0]
	o.Discarded = false
	var f packetFields
	var from *destinationIndex
	switch {
	case p.Dst.Is4():
		from = &c.v4
		f.fillFromPacket(p, IPv4)
	case p.Dst.Is6():
		from = &c.v6
		f.fillFromPacket(p, IPv6)
	default:
		return
	}
	for b := from.firstBucket[from.spans.find(f.dst)]; b != nil; b = b.next {
		var stopped bool
		if b.tables == nil {
			stopped = c.evaluateSequentially(b, &f, o)
		} else {
			stopped = c.evaluateWithTables(b, &f, o)
		}
		if stopped {
			break
		}
	}
	o.pruneActionsIfDiscarded()
}

// evaluateSequentially tests the rules of b one by one and adds the matching ones to o. It reports
// whether a rule ended the evaluation.
func (c *Compiled) evaluateSequentially(b *bucket, f *packetFields, o *Outcome) bool {
	for i := b.first; i < b.end; i++ {
		t := &c.rules[i]
		if !t.matches(f) {
			continue
		}
		o.applyRule(i, c.set.rules[i].Actions)
		if !t.continues {
			return true
		}
	}
	return false
}

// evaluateWithTables finds the matching rules of b with its lookup tables and adds them to o. It
// reports whether a rule ended the evaluation.
func (c *Compiled) evaluateWithTables(b *bucket, f *packetFields, o *Outcome) bool {
	var stack [maxBucketRules / 64]uint64
	hits := stack[:b.words]
	if !b.findMatchingRules(f, hits) {
		return false
	}
	for w, word := range hits {
		for ; word != 0; word &= word - 1 {
			i := b.first + w*64 + bits.TrailingZeros64(word)
			t := &c.rules[i]
			if t.hasOffset && !t.matchesAddresses(f) {
				continue
			}
			o.applyRule(i, c.set.rules[i].Actions)
			if !t.continues {
				return true
			}
		}
	}
	return false
}

// address is an IPv6 address, or an IPv4 address in the upper 32 bits.
type address struct{ hi, lo uint64 }

func addressOf(a netip.Addr) address {
	if a.Is4() {
		b := a.As4()
		return address{hi: uint64(binary.BigEndian.Uint32(b[:])) << 32}
	}
	b := a.As16()
	return address{binary.BigEndian.Uint64(b[:8]), binary.BigEndian.Uint64(b[8:])}
}

// addr converts the address to a netip.Addr of family f.
func (a address) addr(f Family) netip.Addr {
	if f == IPv4 {
		return netip.AddrFrom4([4]byte{byte(a.hi >> 56), byte(a.hi >> 48), byte(a.hi >> 40), byte(a.hi >> 32)})
	}
	var b [16]byte
	binary.BigEndian.PutUint64(b[:8], a.hi)
	binary.BigEndian.PutUint64(b[8:], a.lo)
	return netip.AddrFrom16(b)
}

// addressMask returns a mask in which the bits in [offset, length) are set, counted from the most
// significant bit.
func addressMask(offset, length int) address {
	ones := func(n int) address { // sets the first n bits
		if n <= 64 {
			return address{hi: ^(^uint64(0) >> n)}
		}
		return address{^uint64(0), ^(^uint64(0) >> (n - 64))}
	}
	a, b := ones(offset), ones(length)
	return address{b.hi &^ a.hi, b.lo &^ a.lo}
}

// An addressPattern matches the addresses whose bits under mask equal those of value.
type addressPattern struct{ mask, value address }

// addressPatternOf returns the address pattern of a prefix component. The bits that the component's
// offset skips are zero in the pattern's value.
func addressPatternOf(c *Component) addressPattern {
	return addressPattern{addressMask(int(c.Offset), c.Prefix.Bits()), addressOf(c.Prefix.Addr())}
}

func (p *addressPattern) contains(a address) bool {
	return (a.hi^p.value.hi)&p.mask.hi|(a.lo^p.value.lo)&p.mask.lo == 0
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

// Larger packet lengths and flow labels are clamped to these values, because no operator can
// distinguish them.
const (
	oversizeLength    = 1 << 16
	oversizeFlowLabel = 1 << 20
)

// maxPacketValue returns the largest value that packetFields can hold for component type t.
func (t ComponentType) maxPacketValue() uint64 {
	switch t {
	case Port, DestinationPort, SourcePort:
		return 1<<16 - 1
	case PacketLength:
		return oversizeLength
	case TCPFlags:
		return 1<<12 - 1
	case Fragment:
		return 1<<4 - 1
	case FlowLabel:
		return oversizeFlowLabel
	case IPProtocol, ICMPType, ICMPCode, DSCP:
		return 1<<8 - 1
	case DestinationPrefix, SourcePrefix:
		return 0
	}
	return 0
}

// packetFields holds the header fields of a packet in the form that compiled rules test.
type packetFields struct {
	dst, src address
	present  uint8 // available fields, as flags such as needPorts
	// values is indexed by component type and limited to maxPacketValue. The Port element is
	// unused, because a Port component tests SourcePort and DestinationPort.
	values [FlowLabel + 1]uint32
}

// fillFromPacket fills x from p, which must be of family f.
func (x *packetFields) fillFromPacket(p *Packet, f Family) {
	x.dst = addressOf(p.Dst)
	if p.Src.Is4() == (f == IPv4) && p.Src.IsValid() {
		x.src = addressOf(p.Src)
		x.present = needSource
	}
	if p.HasPorts && p.Fragment&(IsFragment|LastFragment) == 0 {
		switch p.Protocol {
		case protoTCP:
			x.present |= needPorts | needTCP
		case protoUDP:
			x.present |= needPorts
		case icmp(f):
			x.present |= needICMP
		}
	}
	x.values[IPProtocol] = uint32(p.Protocol)
	x.values[DestinationPort], x.values[SourcePort] = uint32(p.DstPort), uint32(p.SrcPort)
	x.values[ICMPType], x.values[ICMPCode] = uint32(p.ICMPType), uint32(p.ICMPCode)
	x.values[TCPFlags] = uint32(p.TCPFlags & (1<<12 - 1))
	x.values[PacketLength] = min(p.Length, oversizeLength)
	x.values[DSCP] = uint32(p.DSCP)
	x.values[Fragment] = uint32(p.Fragment & (1<<4 - 1))
	x.values[FlowLabel] = min(p.FlowLabel, oversizeFlowLabel)
}
