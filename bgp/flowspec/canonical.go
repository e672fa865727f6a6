package flowspec

import (
	"cmp"
	"math/bits"
	"slices"
)

// Canonical returns an equivalent match in which each condition is normalized, so that reordering a
// list does not change the Key:
//   - Numbers become sorted ranges that neither overlap nor touch ("sport 123|53" becomes "sport
//     53|123", and "!=80" becomes "<=79|>=81"). Short lists of protocols stay single values.
//   - Flags that must be set are merged into one operator, and so are flags that must be clear.
//   - Alternatives are sorted, and a test of a single bit has one form ("!ack" equals "!any:ack").
//
// Unlike Simplify, it normalizes each component separately and drops none, even if it excludes no
// packet, because an engineer may have written it for a particular router. Two equivalent matches
// may therefore have different canonical forms. Unsatisfiable and invalid components are left
// unchanged. The result shares no memory with m.
func (m Match) Canonical() Match {
	out := Match{Family: m.Family, Components: slices.Clone(m.Components)}
	for i := range out.Components {
		c := &out.Components[i]
		c.Ops = slices.Clone(c.Ops)
		switch {
		case c.Type.IsPrefix() || c.validate(m.Family) != nil:
		case c.Type.IsBitmask():
			c.Ops = canonicalBitmaskOps(c.Type, c.Ops)
		default:
			c.Ops = canonicalNumericOps(c, m.Family)
		}
	}
	return out
}

func canonicalNumericOps(c *Component, f Family) []Op {
	spans := c.appendMatchedRanges(nil, f)
	if len(spans) == 0 {
		return c.Ops
	}
	if c.Type == IPProtocol {
		spans = expandToSingleValues(spans)
	}
	return numericOpsForRanges(spans, c.Type, f)
}

// expandToSingleValues expands spans into single values, or returns spans unchanged if that would
// yield more than MaxSafeValues. It is used for protocols, because a range of protocol numbers is
// hard to read.
func expandToSingleValues(spans []Range) []Range {
	var out []Range
	for _, s := range spans {
		for v := s.Lo; v <= s.Hi; v++ {
			out = append(out, One(v))
			if len(out) > MaxSafeValues {
				return spans
			}
		}
	}
	return out
}

// canonicalBitmaskOps returns the canonical form of a list of bitmask operators. Because the list
// is an OR of its terms (RFC 8955 section 4.2.1.2), standalone "any bit set" terms are merged into
// one operator, and so are standalone "any bit clear" terms.
func canonicalBitmaskOps(t ComponentType, ops []Op) []Op {
	if slices.ContainsFunc(ops, func(o Op) bool { return o.Value == 0 }) {
		// An empty mask has the same result for every packet, so the list is left unchanged.
		return ops
	}
	var groups [][]Op
	var anySet, anyClear uint64
	for i := 0; i < len(ops); {
		end := i + 1
		for end < len(ops) && ops[end].Flags&And != 0 {
			end++
		}
		group := canonicalAndGroup(ops[i:end])
		i = end
		only := group[0]
		switch not, single := only.Flags&Not != 0, bits.OnesCount64(only.Value) == 1; {
		case len(group) > 1 || !single && not != (only.Flags&All != 0):
			groups = append(groups, group)
		case not:
			anyClear |= only.Value
		default:
			anySet |= only.Value
		}
	}
	if anySet != 0 {
		groups = append(groups, []Op{{Value: anySet}})
	}
	if anyClear != 0 {
		groups = append(groups, []Op{{Flags: Not | All, Value: anyClear}})
	}
	slices.SortFunc(groups, func(a, b []Op) int { return slices.CompareFunc(a, b, compareOps) })
	groups = slices.CompactFunc(groups, func(a, b []Op) bool { return slices.Equal(a, b) })
	return flattenAndGroups(t, groups)
}

// flattenAndGroups flattens AND groups into one list of operators, and normalizes each test of a
// single bit.
func flattenAndGroups(t ComponentType, groups [][]Op) []Op {
	var out []Op
	for _, g := range groups {
		for i, o := range g {
			if bits.OnesCount64(o.Value) == 1 {
				o.Flags &= Not
				if o.Flags == 0 && t == TCPFlags {
					o.Flags = All // the form that Flags produces
				}
			}
			if i > 0 {
				o.Flags |= And
			}
			out = append(out, o)
		}
	}
	return out
}

// canonicalAndGroup normalizes a group of ANDed operators. It returns one operator for the bits
// that must be set, one for the bits that must be clear, and then the remaining operators, sorted.
// The And flag is cleared in the result.
func canonicalAndGroup(ops []Op) []Op {
	var set, unset uint64
	var rest []Op
	for _, o := range ops {
		o.Flags &= Not | All
		single := bits.OnesCount64(o.Value) == 1
		switch {
		case o.Flags == All, single && o.Flags == 0:
			set |= o.Value
		case o.Flags == Not, single && o.Flags == Not|All:
			unset |= o.Value
		default:
			rest = append(rest, o)
		}
	}
	var out []Op
	if set != 0 {
		out = append(out, Op{Flags: All, Value: set})
	}
	if unset != 0 {
		out = append(out, Op{Flags: Not, Value: unset})
	}
	slices.SortFunc(rest, compareOps)
	return append(out, slices.Compact(rest)...)
}

func compareOps(a, b Op) int {
	return cmp.Or(cmp.Compare(a.Flags, b.Flags), cmp.Compare(a.Value, b.Value))
}
