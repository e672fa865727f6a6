package attack

import (
	"math"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Common returns a match inside m that takes the packets of both m and other. Where one component cannot say both conditions, as
// for two lists of TCP flags that cross, it keeps that of m.
func Common(m, other flowspec.Match) flowspec.Match {
	out := m
	for _, c := range other.Components {
		mine, both := m.Component(c.Type)
		switch {
		case !both || only(m.Family, c).Inside(only(m.Family, mine)):
			out = with(out, c)
		case c.Type.IsPrefix() || c.Type.IsBitmask():
		default:
			if shared := flowspec.CommonRanges(m.Takes(c.Type), other.Takes(c.Type)); len(shared) > 0 {
				out = with(out, flowspec.Values(c.Type, shared...))
			}
		}
	}
	return out
}

// Avoiding returns m narrowed in one component so that it takes no packet of other; false if that leaves nothing. Ports are tried
// first, since they tell vectors apart and leave most of m.
func Avoiding(m, other flowspec.Match) (flowspec.Match, bool) {
	if m.Disjoint(other) {
		return m, true
	}
	for _, t := range [...]flowspec.ComponentType{flowspec.SourcePort, flowspec.DestinationPort, flowspec.PacketLength, flowspec.IPProtocol} {
		if _, ok := other.Component(t); !ok {
			continue
		}
		left := flowspec.CommonRanges(m.Takes(t), complement(other.Takes(t)))
		if len(left) == 0 {
			continue
		}
		if rest := with(m, flowspec.Values(t, left...)); !rest.Empty() && rest.Disjoint(other) {
			return rest, true
		}
	}
	return flowspec.Match{}, false
}

// complement returns the 16-bit values that sorted ranges do not hold.
func complement(ranges []flowspec.Range) []flowspec.Range {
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

// only is the match of one component.
func only(f flowspec.Family, c flowspec.Component) flowspec.Match {
	return flowspec.Match{Family: f, Components: []flowspec.Component{c}}
}
