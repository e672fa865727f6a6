package profile

import (
	"cmp"
	"math/bits"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// A ternary content-addressable memory (TCAM) compares a field with a value under a mask. A range
// of numbers therefore needs one entry for each prefix that it decomposes into. 512 to 65535 needs
// 7 entries (512/7, 1024/6 … 32768/1), and 256 to 65535 needs 8. 257 to 65535 needs 15: the 7 from
// 512 upward, plus 257, 258/15, 260/14, 264/13, 272/12, 288/11, 320/10 and 384/9. Cisco measured
// exactly these numbers on the NCS 5500 (see TestPriceMatchesCiscoMeasurements).

// An interval is the inclusive range of values from lo to hi.
type interval struct{ lo, hi uint64 }

// A ternaryEntry is one TCAM entry. It matches the values v for which v&mask == value.
type ternaryEntry struct{ value, mask uint64 }

// fieldBits returns the width in bits of the packet field that component type t tests, or 0 for a
// prefix (RFC 8955 section 4.2.2, RFC 8956 section 3.7).
func fieldBits(t flowspec.ComponentType) int {
	switch t {
	case flowspec.IPProtocol, flowspec.ICMPType, flowspec.ICMPCode:
		return 8
	case flowspec.Port, flowspec.DestinationPort, flowspec.SourcePort, flowspec.PacketLength:
		return 16
	case flowspec.TCPFlags:
		return 12
	case flowspec.DSCP:
		return 6
	case flowspec.Fragment:
		return 4
	case flowspec.FlowLabel:
		return 20
	case flowspec.DestinationPrefix, flowspec.SourcePrefix:
		return 0
	}
	return 0
}

// maxFieldValue returns the largest value that a packet can have in a numeric field. An IPv6 packet
// may be longer than the 16 bits of a condition can express (RFC 2675). Such a packet matches ">=
// 1000" but not "1000-65535".
func maxFieldValue(t flowspec.ComponentType) uint64 {
	if t == flowspec.PacketLength {
		return 1<<32 - 1
	}
	return 1<<fieldBits(t) - 1
}

// splitAtOr splits an operator list at each OR. The operators within a resulting group are joined
// by AND, which has higher precedence.
func splitAtOr(ops []flowspec.Op) [][]flowspec.Op {
	var out [][]flowspec.Op
	for i, op := range ops {
		if i == 0 || op.Flags&flowspec.And == 0 {
			out = append(out, nil)
		}
		out[len(out)-1] = append(out[len(out)-1], op)
	}
	return out
}

// groupIntervals returns the values that a group of ANDed numeric operators matches, as sorted,
// disjoint intervals. The argument most is the field's maximum value.
func groupIntervals(group []flowspec.Op, most uint64) []interval {
	out := []interval{{0, most}}
	for _, op := range group {
		out = intersectIntervals(out, opIntervals(op, most))
	}
	return out
}

// opIntervals returns the values that one numeric operator matches. The argument most is the
// field's maximum value.
func opIntervals(op flowspec.Op, most uint64) []interval {
	var out []interval
	if op.Flags&flowspec.LT != 0 && op.Value > 0 {
		out = append(out, interval{0, min(op.Value-1, most)})
	}
	if op.Flags&flowspec.EQ != 0 && op.Value <= most {
		out = append(out, interval{op.Value, op.Value})
	}
	if op.Flags&flowspec.GT != 0 && op.Value < most {
		out = append(out, interval{op.Value + 1, most})
	}
	return mergeIntervals(out)
}

// intersectIntervals returns the intersection of two lists of sorted, disjoint intervals.
func intersectIntervals(a, b []interval) []interval {
	var out []interval
	for len(a) > 0 && len(b) > 0 {
		lo, hi := max(a[0].lo, b[0].lo), min(a[0].hi, b[0].hi)
		if lo <= hi {
			out = append(out, interval{lo, hi})
		}
		if a[0].hi < b[0].hi {
			a = a[1:]
		} else {
			b = b[1:]
		}
	}
	return out
}

// mergeIntervals returns a sorted copy of list in which overlapping and adjacent intervals are
// merged.
func mergeIntervals(list []interval) []interval {
	list = slices.Clone(list)
	slices.SortFunc(list, func(a, b interval) int { return cmp.Compare(a.lo, b.lo) })
	var out []interval
	for _, v := range list {
		if last := len(out) - 1; last >= 0 && (v.lo <= out[last].hi || v.lo-out[last].hi == 1) {
			out[last].hi = max(out[last].hi, v.hi)
			continue
		}
		out = append(out, v)
	}
	return out
}

// matchedIntervals returns the values that a numeric component matches, as sorted, disjoint
// intervals.
func matchedIntervals(c flowspec.Component) []interval {
	var out []interval
	for _, g := range splitAtOr(c.Ops) {
		out = append(out, groupIntervals(g, maxFieldValue(c.Type))...)
	}
	return mergeIntervals(out)
}

// prefixEntries decomposes the interval v into the fewest TCAM entries in prefix form. The argument
// width is the width of the field in bits.
func prefixEntries(v interval, width int) []ternaryEntry {
	limit := uint64(1)<<width - 1
	if v.lo > limit {
		return nil
	}
	hi := min(v.hi, limit)
	var out []ternaryEntry
	for lo := v.lo; ; {
		// Find the largest aligned block that begins at lo and does not extend past hi.
		size := width
		if lo != 0 {
			size = bits.TrailingZeros64(lo)
		}
		for uint64(1)<<size-1 > hi-lo {
			size--
		}
		out = append(out, ternaryEntry{value: lo, mask: limit &^ (uint64(1)<<size - 1)})
		last := lo + (uint64(1)<<size - 1)
		if last >= hi {
			return out
		}
		lo = last + 1
	}
}

// numericEntries returns the TCAM entries of a numeric component as it is written. Each alternative
// in the list is decomposed separately.
func numericEntries(c flowspec.Component) []ternaryEntry {
	var out []ternaryEntry
	for _, g := range splitAtOr(c.Ops) {
		for _, v := range groupIntervals(g, maxFieldValue(c.Type)) {
			out = append(out, prefixEntries(v, fieldBits(c.Type))...)
		}
	}
	return out
}

// maskEntries returns the TCAM entries of a bitmask component as it is written. "All bits set" and
// "no bit set" need one entry each. "Any of n bits" and "not all of n bits" need n entries.
func maskEntries(c flowspec.Component) []ternaryEntry {
	var out []ternaryEntry
	for _, g := range splitAtOr(c.Ops) {
		cubes := []ternaryEntry{{}}
		for _, op := range g {
			cubes = intersectEntries(cubes, opEntries(op))
		}
		out = append(out, cubes...)
	}
	return out
}

// opEntries returns the TCAM entries of one bitmask operator (RFC 8955 section 4.2.1.2).
func opEntries(op flowspec.Op) []ternaryEntry {
	all, not := op.Flags&flowspec.All != 0, op.Flags&flowspec.Not != 0
	if all != not { // all bits set, or no bit set
		e := ternaryEntry{value: op.Value, mask: op.Value}
		if not {
			e.value = 0
		}
		return []ternaryEntry{e}
	}
	var out []ternaryEntry
	for rest := op.Value; rest != 0; rest &= rest - 1 {
		bit := rest & -rest
		e := ternaryEntry{mask: bit}
		if !not {
			e.value = bit
		}
		out = append(out, e)
	}
	return out
}

// intersectEntries returns entries for the values that match both an entry in a and an entry in b.
func intersectEntries(a, b []ternaryEntry) []ternaryEntry {
	var out []ternaryEntry
	for _, x := range a {
		for _, y := range b {
			if (x.value^y.value)&x.mask&y.mask == 0 {
				out = append(out, ternaryEntry{value: x.value | y.value, mask: x.mask | y.mask})
			}
		}
	}
	return out
}

// makeDisjoint returns non-overlapping entries that match the same values as list.
func makeDisjoint(list []ternaryEntry) []ternaryEntry {
	var out []ternaryEntry
	for _, e := range list {
		rest := []ternaryEntry{e}
		for _, taken := range out {
			var next []ternaryEntry
			for _, r := range rest {
				next = append(next, subtractEntry(r, taken)...)
			}
			rest = next
		}
		out = append(out, rest...)
	}
	return out
}

// subtractEntry returns disjoint entries for the values that match a but not b.
func subtractEntry(a, b ternaryEntry) []ternaryEntry {
	if (a.value^b.value)&a.mask&b.mask != 0 {
		return []ternaryEntry{a}
	}
	var out []ternaryEntry
	for rest := b.mask &^ a.mask; rest != 0; rest &= rest - 1 {
		bit := rest & -rest
		out = append(out, ternaryEntry{value: a.value | ^b.value&bit, mask: a.mask | bit})
		a.value, a.mask = a.value|b.value&bit, a.mask|bit
	}
	return out
}
