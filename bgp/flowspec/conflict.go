package flowspec

import (
	"fmt"
	"slices"
)

// Conflict returns a sentence that explains why no packet can match m, or "" if some packet can. m
// must be valid, and its prefixes are ignored. Routers accept an unsatisfiable rule silently, so
// its author would rely on protection that does not exist.
func (m Match) Conflict() string {
	for i := range m.Components {
		if c := &m.Components[i]; !c.isSatisfiable() {
			return fmt.Sprintf("no packet matches: no value satisfies %q", c.String())
		}
	}
	header, needed, conflict := m.requiredProtocols()
	if conflict != "" || header == nil {
		return conflict
	}
	if c, ok := m.Component(IPProtocol); ok && !slices.ContainsFunc(needed, func(n uint8) bool { return c.numeric(uint64(n)) }) {
		return fmt.Sprintf("no packet matches: %q requires protocol %s, but the match specifies %q",
			header.String(), protocolNames(needed), c.String())
	}
	if c, ok := m.Component(Fragment); ok && !slices.ContainsFunc(fragmentStates(), func(bits uint8) bool {
		return bits&(IsFragment|LastFragment) == 0 && c.mask(uint64(bits))
	}) {
		return fmt.Sprintf("no packet matches: %q selects only non-initial fragments, which lack the header that %q needs",
			c.String(), header.String())
	}
	if !m.portsSatisfiable() {
		return "no packet matches: no pair of source and destination ports satisfies all port conditions"
	}
	return ""
}

// requiredProtocols returns the protocols that have all the transport header fields that m tests,
// and the component that restricts them most. That component is nil if m tests no such field. If no
// protocol has all the fields, the result conflict explains why.
func (m Match) requiredProtocols() (header *Component, needed []uint8, conflict string) {
	for i := range m.Components {
		c := &m.Components[i]
		protocols := c.Type.protocolsWithField(m.Family)
		if protocols == nil {
			continue
		}
		if header == nil {
			header, needed = c, protocols
			continue
		}
		both := slices.DeleteFunc(slices.Clone(protocols), func(n uint8) bool { return !slices.Contains(needed, n) })
		if len(both) == 0 {
			return nil, nil, fmt.Sprintf("no packet matches: %q requires protocol %s, but %q requires %s",
				header.String(), protocolNames(needed), c.String(), protocolNames(protocols))
		}
		if len(both) < len(needed) {
			header, needed = c, both
		}
	}
	return header, needed, ""
}

// protocolsWithField returns the protocols whose transport header has the field t (RFC 8955 section
// 4.2.2), or nil if t is not a transport header field.
func (t ComponentType) protocolsWithField(f Family) []uint8 {
	switch t {
	case Port, DestinationPort, SourcePort:
		return []uint8{protoTCP, protoUDP}
	case ICMPType, ICMPCode:
		return []uint8{icmp(f)}
	case TCPFlags:
		return []uint8{protoTCP}
	case DestinationPrefix, SourcePrefix, IPProtocol, PacketLength, DSCP, Fragment, FlowLabel:
		return nil
	}
	return nil
}

func protocolNames(numbers []uint8) string {
	s := ""
	for i, n := range numbers {
		if i > 0 {
			s += " or "
		}
		for _, known := range IPProtocol.names() {
			if known.Value == uint64(n) {
				s += known.Text
				break
			}
		}
	}
	return s
}

// fragmentStates returns every combination of fragment bits that a packet can have.
func fragmentStates() []uint8 {
	var out []uint8
	for _, dont := range [...]bool{false, true} {
		for _, more := range [...]bool{false, true} {
			for offset := range uint16(2) {
				out = append(out, FragmentBits(dont, more, offset))
			}
		}
	}
	return out
}

// isSatisfiable reports whether c, considered alone, matches any value.
func (c *Component) isSatisfiable() bool {
	switch {
	case c.Type.IsPrefix():
		return true
	case c.Type == Fragment:
		return slices.ContainsFunc(fragmentStates(), func(bits uint8) bool { return c.mask(uint64(bits)) })
	case c.Type.IsBitmask():
		for v := range c.Type.maxValue(IPv4) + 1 {
			if c.mask(v) {
				return true
			}
		}
		return false
	}
	return slices.ContainsFunc(c.appendBoundaryValues(nil), c.numeric)
}

// appendBoundaryValues appends the values at which the result of a numeric component can change. If
// the component matches any value, it matches one of these.
func (c *Component) appendBoundaryValues(to []uint64) []uint64 {
	most := c.Type.maxValue(IPv6)
	to = append(to, 0, most)
	for _, op := range c.Ops {
		if op.Value > 0 {
			to = append(to, op.Value-1)
		}
		to = append(to, op.Value)
		if op.Value < most {
			to = append(to, op.Value+1)
		}
	}
	return to
}

// portsSatisfiable reports whether some pair of source and destination ports satisfies all port
// conditions of m. It must test pairs, because the "port" component applies to both ports.
func (m Match) portsSatisfiable() bool {
	var conditions []Component
	var corners []uint64
	for _, t := range [...]ComponentType{Port, DestinationPort, SourcePort} {
		if c, ok := m.Component(t); ok {
			conditions = append(conditions, c)
			corners = c.appendBoundaryValues(corners)
		}
	}
	slices.Sort(corners)
	corners = slices.Compact(corners)
	for _, src := range corners {
		for _, dst := range corners {
			p := Packet{SrcPort: uint16(src), DstPort: uint16(dst)}
			if !slices.ContainsFunc(conditions, func(c Component) bool { return !c.matchesPort(&p) }) {
				return true
			}
		}
	}
	return len(conditions) == 0
}
