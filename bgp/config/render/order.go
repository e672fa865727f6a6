package render

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// A router that receives rules as configuration encodes each NLRI itself and sorts by that
// encoding. RFC 8955 section 5.1 compares octets, and section 4.2.1 lets the encoder choose the
// length of a value. tidegate encodes port 80 in two octets, but a router may use one, so two rules
// can swap places. shortestEncoding models that alternative. Rules are safe to render if both
// encodings put them in the same order.

// rejectOrderInversions moves a rule from s.rules to s.problems if a router could sort it before an
// earlier rule, and that could change how a packet is treated.
func (s *renderSet) rejectOrderInversions() {
	var kept []renderedItem
	for start := 0; start < len(s.rules); {
		end := start + 1
		for end < len(s.rules) && samePrefixes(s.rules[start].item.Rule.Match, s.rules[end].item.Rule.Match) {
			end++
		}
		kept = append(kept, s.dropRulesWithAmbiguousOrder(s.rules[start:end])...)
		start = end
	}
	s.rules = kept
}

// dropRulesWithAmbiguousOrder returns the rules of the group that are safe to render. It records a problem for
// each rule that a router could sort before an earlier one, if that could change how a packet is
// treated. The rules in the group must be sorted and have the same prefixes.
func (s *renderSet) dropRulesWithAmbiguousOrder(group []renderedItem) []renderedItem {
	orders := make([][][]byte, len(group))
	for i, p := range group {
		orders[i] = shortestEncoding(p.item.Rule.Match)
	}
	if slices.IsSortedFunc(orders, compareEncodings) {
		return group
	}
	var kept []int
	for i := range group {
		j := slices.IndexFunc(kept, func(j int) bool {
			return compareEncodings(orders[j], orders[i]) > 0 && ruleOrderAffectsPackets(group[j].item.Rule, group[i].item.Rule)
		})
		if j < 0 {
			kept = append(kept, i)
			continue
		}
		s.problems = append(s.problems, Problem{Item: group[i].item, Reason: fmt.Sprintf(
			"depending on how it encodes numbers, the router could apply this rule before %q, which would change how packets are treated",
			group[kept[j]].item.Rule)})
	}
	out := make([]renderedItem, len(kept))
	for n, i := range kept {
		out[n] = group[i]
	}
	return out
}

// samePrefixes reports whether a and b have the same family, destination and source, so that their
// other components determine their order.
func samePrefixes(a, b flowspec.Match) bool {
	if a.Family != b.Family {
		return false
	}
	for _, t := range []flowspec.ComponentType{flowspec.DestinationPrefix, flowspec.SourcePrefix} {
		x, inA := a.Component(t)
		y, inB := b.Component(t)
		if inA != inB || !x.Equal(y) {
			return false
		}
	}
	return true
}

// ruleOrderAffectsPackets reports whether the order of a and b may affect how a packet is treated. It returns
// false if their actions are equal, or if a numeric component makes their matches disjoint.
func ruleOrderAffectsPackets(a, b flowspec.Rule) bool {
	if slices.Equal(a.Actions, b.Actions) {
		return false
	}
	for _, x := range a.Match.Components {
		y, ok := b.Match.Component(x.Type)
		numeric := len(x.Ops) > 0 && !x.Type.IsBitmask()
		if ok && numeric && len(flowspec.CommonRanges(matchedRanges(x), matchedRanges(y))) == 0 {
			return false
		}
	}
	return true
}

// shortestEncoding returns the encoding that a router may choose for each non-prefix component of
// m: numbers as ranges, and each value in as few octets as possible.
func shortestEncoding(m flowspec.Match) [][]byte {
	var out [][]byte
	for _, c := range m.Components {
		if len(c.Ops) == 0 {
			continue
		}
		if !c.Type.IsBitmask() {
			c = flowspec.Values(c.Type, matchedRanges(c)...)
		}
		b := []byte{byte(c.Type)}
		for i, op := range c.Ops {
			b = appendShortestOp(b, op, i == len(c.Ops)-1)
		}
		out = append(out, b)
	}
	return out
}

func appendShortestOp(b []byte, op flowspec.Op, last bool) []byte {
	const endOfList, widthShift = 0x80, 4 // RFC 8955 section 4.2.1
	o := byte(op.Flags)
	if last {
		o |= endOfList
	}
	switch {
	case op.Value <= 0xff:
		return append(b, o, byte(op.Value))
	case op.Value <= 0xffff:
		return binary.BigEndian.AppendUint16(append(b, o|1<<widthShift), uint16(op.Value))
	}
	return binary.BigEndian.AppendUint32(append(b, o|2<<widthShift), uint32(op.Value))
}

// compareEncodings compares two lists of encoded components as RFC 8955 section 5.1 does: by type,
// then by octets, and finally with the longer list first.
func compareEncodings(a, b [][]byte) int {
	for i := range min(len(a), len(b)) {
		if c := bytes.Compare(a[i], b[i]); c != 0 {
			return c
		}
	}
	return cmp.Compare(len(b), len(a))
}
