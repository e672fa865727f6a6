package flowspec

import "slices"

// A compiledMatch is the match of one rule, prepared for testing against packetFields.
type compiledMatch struct {
	required   uint8 // required fields, as flags such as needPorts
	continues  bool  // true if later rules are evaluated too
	hasOffset  bool  // true if a prefix has an offset
	src, dst   addressPattern
	components []compiledComponent
}

// A compiledComponent holds the values that one numeric or bitmask component matches.
type compiledComponent struct {
	kind ComponentType
	// first is the lowest range of values that a numeric component matches.
	first span
	more  []span // remaining ranges, ascending
	// bits holds the values that a bitmask component matches. It is nil for numeric components.
	bits *bitSet
}

// A span is the inclusive range of values from lo to lo+size.
type span struct{ lo, size uint32 }

func compileMatch(r *Rule) compiledMatch {
	t := compiledMatch{continues: r.continuesEvaluation()}
	for i := range r.Match.Components {
		c := &r.Match.Components[i]
		t.required |= c.Type.requiredFields()
		switch {
		case c.Type == DestinationPrefix:
			t.dst = addressPatternOf(c)
			t.hasOffset = t.hasOffset || c.Offset != 0
		case c.Type == SourcePrefix:
			t.src = addressPatternOf(c)
			t.hasOffset = t.hasOffset || c.Offset != 0
		default:
			t.components = append(t.components, compileComponent(c))
		}
	}
	return t
}

func compileComponent(c *Component) compiledComponent {
	t := compiledComponent{kind: c.Type, first: span{lo: 1<<32 - 1}} // initially matches no value
	if c.Type.IsBitmask() {
		t.bits = c.matchingBitmasks()
		return t
	}
	for i, r := range appendSpans(nil, c.Ops, c.Type.maxPacketValue()) {
		s := span{lo: uint32(r.Lo), size: uint32(r.Hi - r.Lo)}
		if i == 0 {
			t.first = s
		} else {
			t.more = append(t.more, s)
		}
	}
	return t
}

// matches reports whether the packet f satisfies all components of the rule.
func (t *compiledMatch) matches(f *packetFields) bool {
	if !t.matchesAddresses(f) {
		return false
	}
	for i := range t.components {
		switch x := &t.components[i]; {
		case x.bits != nil:
			if !x.bits.has(f.values[x.kind]) {
				return false
			}
		case x.kind == Port:
			if !x.matchesNumber(f.values[SourcePort]) && !x.matchesNumber(f.values[DestinationPort]) {
				return false
			}
		default:
			if !x.matchesNumber(f.values[x.kind]) {
				return false
			}
		}
	}
	return true
}

// matchesAddresses reports whether the packet's addresses match, and the packet has all the fields
// that the rule tests.
func (t *compiledMatch) matchesAddresses(f *packetFields) bool {
	return t.required&^f.present == 0 && t.dst.contains(f.dst) && t.src.contains(f.src)
}

// matchesNumber reports whether v is in one of the component's ranges.
func (x *compiledComponent) matchesNumber(v uint32) bool {
	if v-x.first.lo <= x.first.size {
		return true
	}
	return len(x.more) > 0 && slices.ContainsFunc(x.more, func(s span) bool { return v-s.lo <= s.size })
}

// A bitSet is a set of bitmask values below 4096.
type bitSet [1 << 6]uint64

func (b *bitSet) has(v uint32) bool { return b[v/64%64]>>(v%64)&1 != 0 }

// matchingBitmasks returns the set of field values that the bitmask component c matches.
func (c *Component) matchingBitmasks() *bitSet {
	var named uint64 // bits that the operators test
	for _, op := range c.Ops {
		named |= op.Value
	}
	out := new(bitSet)
	for v := range uint32(c.Type.maxPacketValue()) + 1 {
		relevant := v & uint32(named)
		// Only the tested bits decide whether a value matches. If v has other bits too, the result
		// for its tested bits alone has already been computed.
		var matches bool
		if relevant == v {
			matches = c.mask(uint64(v))
		} else {
			matches = out.has(relevant)
		}
		if matches {
			out[v/64] |= 1 << (v % 64)
		}
	}
	return out
}
