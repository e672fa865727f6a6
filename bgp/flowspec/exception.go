package flowspec

import (
	"cmp"
	"slices"
)

// An Exception describes packets to exclude from a match: those of one IP protocol whose
// destination port (0 to 65535) is in Ports. If Ports is empty, it covers all packets of the
// protocol. Only TCP and UDP have ports.
type Exception struct {
	Protocol uint8
	Ports    []Range
}

// Match returns the exception as a match of family f.
func (e Exception) Match(f Family) Match {
	m := Match{Family: f, Components: []Component{Proto(e.Protocol)}}
	if len(e.Ports) > 0 {
		m.Components = append(m.Components, Values(DestinationPort, e.Ports...))
	}
	return m
}

// Except returns matches that together match the packets of m that are in none of the exceptions.
// The matches are within the safe subset (see CheckSafe), unless no exception overlaps m, in which
// case the result is m unchanged. An empty result means that no packet remains. The result never
// matches more packets than m.
//
// Packets without a transport header cannot be tested for a port. For a protocol with excepted
// ports, non-initial fragments are still matched as m matches them. Packets that are truncated
// before their ports are no longer matched, because no match could select them without also
// selecting packets that have ports.
func (m Match) Except(exceptions ...Exception) ([]Match, error) {
	ports := exceptedPorts(&m, exceptions)
	if len(ports) == 0 {
		return []Match{m}, nil
	}
	rest := commonSpans(nil, []Match{m}, IPProtocol)
	if header, needed, _ := m.requiredProtocols(); header != nil {
		var some []Range
		for _, n := range needed {
			some = append(some, One(uint64(n)))
		}
		rest = intersectSpans(rest, 0, joinSpans(some, 0))
	}
	var out []Match
	for _, p := range ports {
		rest = removeValue(rest, 0, uint64(p.protocol))
		out = append(out, m.exceptPorts(p)...)
	}
	rest = joinSpans(rest, 0)
	if len(rest) > 0 {
		out = append(out, m.withComponent(Values(IPProtocol, rest...)))
	}
	var safe []Match
	for _, o := range out {
		if o.Empty() {
			continue
		}
		split, err := o.SafeSplit()
		if err != nil {
			return nil, err
		}
		safe = append(safe, split...)
	}
	slices.SortFunc(safe, Compare)
	return slices.CompactFunc(safe, Match.Equal), nil
}

// protocolPorts holds the excepted destination ports of one protocol, sorted and merged. If ports
// is empty, the whole protocol is excepted.
type protocolPorts struct {
	protocol uint8
	ports    []Range
}

// exceptedPorts merges the exceptions that overlap m by protocol, and returns them sorted by
// protocol.
func exceptedPorts(m *Match, exceptions []Exception) []protocolPorts {
	var out []protocolPorts
	for _, e := range exceptions {
		if m.Disjoint(e.Match(m.Family)) {
			continue
		}
		i, known := slices.BinarySearchFunc(out, e.Protocol, func(p protocolPorts, n uint8) int { return cmp.Compare(p.protocol, n) })
		switch {
		case !known:
			out = slices.Insert(out, i, protocolPorts{e.Protocol, joinSpans(slices.Clone(e.Ports), 0)})
		case len(out[i].ports) == 0 || len(e.Ports) == 0:
			out[i].ports = nil
		default:
			out[i].ports = joinSpans(append(out[i].ports, e.Ports...), 0)
		}
	}
	return out
}

// exceptPorts returns matches for the packets of m that have the protocol of p and are not sent to
// one of its ports.
func (m *Match) exceptPorts(p protocolPorts) []Match {
	if len(p.ports) == 0 {
		return nil
	}
	ofProtocol := m.withComponent(Proto(p.protocol))
	var out []Match
	if open := intersectSpans(commonSpans(nil, []Match{*m}, DestinationPort), 0, complementRanges(p.ports, DestinationPort.maxValue(m.Family))); len(open) > 0 {
		out = append(out, ofProtocol.withComponent(Component{Type: DestinationPort, Ops: numericOpsForRanges(open, DestinationPort, m.Family)}))
	}
	if m.requiredHeaderFields() != 0 {
		return out
	}
	var later uint16 // values of non-initial fragments
	for v := range uint16(16) {
		if v&IsFragment != 0 {
			later |= 1 << v
		}
	}
	all := withoutHeader.possibleFragments(m.Family)
	switch taken := m.matchedFragments(m.Family) & later; taken {
	case 0:
	case all & later:
		out = append(out, ofProtocol.withComponent(Fragments(IsFragment)))
	default:
		out = append(out, ofProtocol.withComponent(Component{Type: Fragment, Ops: simplestFragmentOps(taken, all, m.Family)}))
	}
	return out
}

// complementRanges returns the values in [0, most] that are outside the given ranges, which must be
// sorted and merged.
func complementRanges(ranges []Range, most uint64) []Range {
	var out []Range
	next := uint64(0)
	for _, r := range ranges {
		if r.Lo > next {
			out = append(out, Range{next, r.Lo - 1})
		}
		next = r.Hi + 1
	}
	if next <= most {
		out = append(out, Range{next, most})
	}
	return out
}

// withComponent returns a copy of m that contains c, replacing any component of the same type.
func (m *Match) withComponent(c Component) Match {
	out := Match{Family: m.Family}
	for _, o := range m.Components {
		if o.Type != c.Type {
			out.Components = append(out.Components, o)
		}
	}
	i, _ := slices.BinarySearchFunc(out.Components, c.Type, func(o Component, t ComponentType) int { return cmp.Compare(o.Type, t) })
	out.Components = slices.Insert(out.Components, i, c)
	return out
}
