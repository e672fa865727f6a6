package attack

import (
	"math"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Common returns the intersection of two matches as a single match. If one component cannot express
// both conditions, the result keeps the component of m. This happens, for example, with two TCP
// flag lists of which neither contains the other.
func Common(m, other flowspec.Match) flowspec.Match {
	out := m
	for _, c := range other.Components {
		existing, both := m.Component(c.Type)
		switch {
		case !both || singleComponentMatch(m.Family, c).Inside(singleComponentMatch(m.Family, existing)):
			out = withComponent(out, c)
		case c.Type.IsPrefix() || c.Type.IsBitmask():
		default:
			if shared := flowspec.CommonRanges(m.Takes(c.Type), other.Takes(c.Type)); len(shared) > 0 {
				out = withComponent(out, flowspec.Values(c.Type, shared...))
			}
		}
	}
	return out
}

// Avoiding narrows m in one component, so that it has no packet in common with the second match. It
// returns false if it finds no such match. Ports are tried first, because they distinguish vectors
// and preserve most of m.
func Avoiding(m, other flowspec.Match) (flowspec.Match, bool) {
	if m.Disjoint(other) {
		return m, true
	}
	for _, t := range [...]flowspec.ComponentType{flowspec.SourcePort, flowspec.DestinationPort, flowspec.PacketLength, flowspec.IPProtocol} {
		if _, ok := other.Component(t); !ok {
			continue
		}
		left := flowspec.CommonRanges(m.Takes(t), complementRanges(other.Takes(t)))
		if len(left) == 0 {
			continue
		}
		if rest := withComponent(m, flowspec.Values(t, left...)); !rest.Empty() && rest.Disjoint(other) {
			return rest, true
		}
	}
	return flowspec.Match{}, false
}

// complementRanges returns the 16-bit values that are not in the sorted ranges.
func complementRanges(ranges []flowspec.Range) []flowspec.Range {
	var out []flowspec.Range
	next := uint64(0)
	for _, r := range ranges {
		if r.Lo > next {
			out = append(out, flowspec.Range{Lo: next, Hi: r.Lo - 1})
		}
		next = r.Hi + 1
	}
	if next <= math.MaxUint16 {
		out = append(out, flowspec.Range{Lo: next, Hi: math.MaxUint16})
	}
	return out
}

// singleComponentMatch returns a match that consists only of c.
func singleComponentMatch(f flowspec.Family, c flowspec.Component) flowspec.Match {
	return flowspec.Match{Family: f, Components: []flowspec.Component{c}}
}
