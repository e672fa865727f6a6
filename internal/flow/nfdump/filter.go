package nfdump

import (
	"slices"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
)

// filter selects the records that match at least one of a list of FlowSpec matches. If the list is
// empty, it selects all records.
type filter struct {
	groups  []matchGroup
	unknown []flow.Unknown
}

// matchGroup is the compiled form of a flow.Group: matches that differ only in one prefix.
type matchGroup struct {
	flow.Group
	prefixes           bart.Lite
	flags              func(*record) bool // nil matches any flags
	laterFragmentsOnly bool
}

func newFilter(where []flowspec.Match) *filter {
	groups := flow.GroupMatches(where)
	f := &filter{groups: make([]matchGroup, len(groups))}
	for i, from := range groups {
		g := &f.groups[i]
		g.Of, g.Common.Family = from.Of, from.Common.Family
		for _, p := range from.Prefixes {
			g.prefixes.Insert(p)
		}
		for _, c := range from.Common.Components {
			switch c.Type {
			case flowspec.TCPFlags:
				g.flags = f.tcpFlagsPredicate(from.Common)
			case flowspec.Fragment:
				g.laterFragmentsOnly = !slices.ContainsFunc(from.Common.TakesFragments(), func(bits uint8) bool { return bits&flowspec.IsFragment == 0 })
				f.addUnknown(c.Type)
			case flowspec.FlowLabel:
				f.addUnknown(c.Type)
			default:
				g.Common.Components = append(g.Common.Components, c)
			}
		}
	}
	return f
}

func (f *filter) addUnknown(t flowspec.ComponentType) {
	if u := (flow.Unknown{Component: t}); !slices.Contains(f.unknown, u) {
		f.unknown = append(f.unknown, u)
	}
}

// tcpFlagsPredicate returns a function that reports whether a packet of a record could have had TCP
// flags that m matches.
func (f *filter) tcpFlagsPredicate(m flowspec.Match) func(*record) bool {
	named, values := m.TakesFlags()
	if named > 0xff {
		f.addUnknown(flowspec.TCPFlags)
	}
	return func(r *record) bool {
		return r.Protocol == 6 && slices.ContainsFunc(values, func(v uint16) bool {
			v &= 0xff
			return r.TCPFlags&named == v || r.samples() > 1 && r.TCPFlags&v == v
		})
	}
}

func (f *filter) matches(r *record) bool {
	for i := range f.groups {
		switch g := &f.groups[i]; {
		case r.Dst.Is6() != (g.Common.Family == flowspec.IPv6):
		case g.Of == flowspec.DestinationPrefix && !g.prefixes.Contains(r.Dst), g.Of == flowspec.SourcePrefix && !g.prefixes.Contains(r.Src):
		case g.laterFragmentsOnly && r.SrcPort|r.DstPort != 0, g.flags != nil && !g.flags(r):
		case len(g.Common.Components) == 0 || g.Common.Matches(&r.Packet):
			return true
		}
	}
	return len(f.groups) == 0
}
