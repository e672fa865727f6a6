package collector

import (
	"math"
	"net/netip"
	"slices"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
)

// filter selects the flows that match at least one of a list of FlowSpec matches.
type filter struct {
	matchesAll bool
	groups     []matchGroup
	unknown    []flow.Unknown // components that records do not store
	// destinations holds prefixes that contain the destinations of all matches. It is nil if any
	// destination may match.
	destinations []netip.Prefix
}

// matchGroup is the compiled form of a flow.Group: matches that differ only in one prefix.
type matchGroup struct {
	prefixType flowspec.ComponentType
	prefixes   *bart.Lite // nil matches any address
	family     flowspec.Family
	// common holds the shared components, except for TCP flags and those that records do not store.
	common flowspec.Match
	flags  *flagTable // nil matches any flags
}

// flagTable holds, for each value of a flow's TCP flags, whether the flow matches. A flow of
// several packets carries the union of their flags, so it matches if any subset of its flags does.
type flagTable struct{ singlePacket, multiPacket [256]bool }

func newFilter(where []flowspec.Match) *filter {
	f := &filter{matchesAll: len(where) == 0}
	for _, from := range flow.GroupMatches(where) {
		g := matchGroup{prefixType: from.Of, family: from.Common.Family}
		if from.Of != 0 {
			g.prefixes = &bart.Lite{}
			for _, p := range from.Prefixes {
				g.prefixes.Insert(p)
			}
		}
		g.common.Family = from.Common.Family
		for _, c := range from.Common.Components {
			switch c.Type {
			case flowspec.DSCP, flowspec.Fragment, flowspec.FlowLabel:
				if u := (flow.Unknown{Component: c.Type}); !slices.Contains(f.unknown, u) {
					f.unknown = append(f.unknown, u)
				}
			case flowspec.TCPFlags:
				g.flags = newFlagTable(c)
			default:
				g.common.Components = append(g.common.Components, c)
			}
		}
		f.groups = append(f.groups, g)
	}
	for _, m := range where {
		c, ok := m.Component(flowspec.DestinationPrefix)
		if !ok || c.Offset != 0 {
			f.destinations = nil
			break
		}
		f.destinations = append(f.destinations, c.Prefix)
	}
	return f
}

func newFlagTable(c flowspec.Component) *flagTable {
	t, m := &flagTable{}, flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{c}}
	p := flowspec.Packet{Dst: keyAddress([16]byte{10: 0xff, 11: 0xff, 15: 1}), Protocol: 6, HasPorts: true}
	for flags := range t.singlePacket {
		p.TCPFlags = uint16(flags)
		t.singlePacket[flags] = m.Matches(&p)
	}
	for flags := range t.multiPacket {
		for some := range t.singlePacket {
			t.multiPacket[flags] = t.multiPacket[flags] || some&^flags == 0 && t.singlePacket[some]
		}
	}
	return t
}

// matches reports whether a flow matches the filter. Components that records do not store are
// assumed to match.
func (f *filter) matches(k *flowKey, s *trafficSum) bool {
	if f.matchesAll {
		return true
	}
	p := flowspec.Packet{Src: keySource(k.source, k.destination), Dst: keyAddress(k.destination), Protocol: k.protocol, HasPorts: true, SrcPort: k.sourcePort, DstPort: k.destinationPort}
	for i := range f.groups {
		if f.groups[i].matches(k, s, &p) {
			return true
		}
	}
	return false
}

func (g *matchGroup) matches(k *flowKey, s *trafficSum, p *flowspec.Packet) bool {
	if p.Dst.Is4() != (g.family == flowspec.IPv4) {
		return false
	}
	if g.prefixType == flowspec.DestinationPrefix && !g.prefixes.Lookup(p.Dst) {
		return false
	}
	if g.prefixType == flowspec.SourcePrefix && !g.prefixes.Lookup(p.Src) {
		return false
	}
	if g.flags != nil {
		accepted := &g.flags.singlePacket
		if s.samples > 1 {
			accepted = &g.flags.multiPacket
		}
		if k.protocol != 6 || !accepted[k.flags] {
			return false
		}
	}
	m := &g.common
	if len(m.Components) == 0 {
		return true
	}
	if k.protocol == 1 || k.protocol == 58 {
		p.ICMPType, p.ICMPCode = uint8(k.destinationPort>>8), uint8(k.destinationPort)
	}
	p.Length = uint32(min(s.bytes/max(s.packets, 1), math.MaxUint16))
	return m.Matches(p)
}
