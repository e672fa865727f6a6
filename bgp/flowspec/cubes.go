package flowspec

import "slices"

// A cube is a product term over bits. It matches the values in which all bits of the mask set are 1
// and all bits of the mask unset are 0.
type cube struct{ set, unset uint64 }

// simplestFlagOps returns the simplest operator list that matches the same TCP flags as c, or nil
// if c matches all flags. c must match at least one value.
func simplestFlagOps(c *Component) []Op {
	var named uint64
	for _, op := range c.Ops {
		named |= op.Value
	}
	taken := truthTable(named, c.mask)
	if !slices.Contains(taken, false) {
		return nil
	}
	return bitmaskOpsForProductTerms(coveringProductTerms(taken, taken, splitBits(named)))
}

// simplestFragmentOps returns the simplest operator list that matches the fragment values in the
// set matched, and no other values of the set possible. It may or may not match impossible values.
// In both sets, bit v represents the fragment value v.
func simplestFragmentOps(matched, possible uint16, f Family) []Op {
	named := Fragment.maxValue(f)
	must := truthTable(named, func(v uint64) bool { return matched>>v&1 != 0 })
	may := truthTable(named, func(v uint64) bool { return matched>>v&1 != 0 || possible>>v&1 == 0 })
	return bitmaskOpsForProductTerms(coveringProductTerms(must, may, splitBits(named)))
}

// splitBits returns each set bit of v as a separate value, highest first.
func splitBits(v uint64) []uint64 {
	var out []uint64
	for bit := uint64(1) << 63; bit != 0; bit >>= 1 {
		if v&bit != 0 {
			out = append(out, bit)
		}
	}
	return out
}

// truthTable returns the result of f for each subset of the given bit mask, in ascending order.
func truthTable(named uint64, f func(uint64) bool) []bool {
	var out []bool
	for v := uint64(0); ; v = (v - named) & named { // the next subset
		out = append(out, f(v))
		if v == named {
			return out
		}
	}
}

// coveringProductTerms returns an irredundant set of cubes (product terms). Their union is true wherever
// the truth table must is true, and false wherever the truth table may is false. Both tables range
// over the given bits, of which bits[0] selects the upper half. The result depends only on the
// Boolean functions, and not on bits that do not affect them. See Minato, "Fast generation of
// irredundant sum-of-products forms from binary decision diagrams", 1992.
func coveringProductTerms(must, may []bool, bits []uint64) []cube {
	out, _ := irredundantCover(must, may, bits)
	return out
}

// irredundantCover implements coveringProductTerms recursively. It also returns the truth table of the
// union of the cubes.
func irredundantCover(must, may []bool, bits []uint64) ([]cube, []bool) {
	holds := make([]bool, len(must))
	if !slices.Contains(must, true) {
		return nil, holds
	}
	if !slices.Contains(may, false) {
		for i := range holds {
			holds[i] = true
		}
		return []cube{{}}, holds
	}
	half := len(must) / 2
	bit, rest := bits[0], bits[1:]
	// A value that is allowed in only one half needs a cube that tests this bit. The remaining
	// values are covered by cubes that apply to both halves.
	zero, holdsZero := irredundantCover(andNot(must[:half], may[half:]), may[:half], rest)
	one, holdsOne := irredundantCover(andNot(must[half:], may[:half]), may[half:], rest)
	left, mayBoth := make([]bool, half), make([]bool, half)
	for i := range left {
		uncoveredZero := must[i] && !holdsZero[i]
		uncoveredOne := must[half+i] && !holdsOne[i]
		left[i] = uncoveredZero || uncoveredOne
		mayBoth[i] = may[i] && may[half+i]
	}
	out, holdsBoth := irredundantCover(left, mayBoth, rest)
	for i := range holdsBoth {
		holds[i], holds[half+i] = holdsBoth[i] || holdsZero[i], holdsBoth[i] || holdsOne[i]
	}
	for _, c := range zero {
		out = append(out, cube{c.set, c.unset | bit})
	}
	for _, c := range one {
		out = append(out, cube{c.set | bit, c.unset})
	}
	return out, holds
}

// andNot returns the truth table that is true where a is true and b is false.
func andNot(a, b []bool) []bool {
	out := slices.Clone(a)
	for i := range out {
		out[i] = out[i] && !b[i]
	}
	return out
}

// bitmaskOpsForProductTerms returns the bitmask operators that match the union of cubes. Single-bit cubes
// are merged: the set bits into one "any of" operator, and the clear bits into one "not all of"
// operator.
func bitmaskOpsForProductTerms(cubes []cube) []Op {
	var set, unset uint64
	var others []Op
	for _, c := range cubes {
		switch {
		case c.unset == 0 && c.set&(c.set-1) == 0 && c.set != 0:
			set |= c.set
		case c.set == 0 && c.unset&(c.unset-1) == 0 && c.unset != 0:
			unset |= c.unset
		case c.unset == 0:
			others = append(others, Op{Flags: All, Value: c.set})
		case c.set == 0:
			others = append(others, Op{Flags: Not, Value: c.unset})
		default:
			others = append(others, Op{Flags: All, Value: c.set}, Op{Flags: And | Not, Value: c.unset})
		}
	}
	var out []Op
	switch {
	case set&(set-1) != 0:
		out = append(out, Op{Value: set})
	case set != 0:
		out = append(out, Op{Flags: All, Value: set})
	}
	switch {
	case unset&(unset-1) != 0:
		out = append(out, Op{Flags: Not | All, Value: unset})
	case unset != 0:
		out = append(out, Op{Flags: Not, Value: unset})
	}
	return append(out, others...)
}
