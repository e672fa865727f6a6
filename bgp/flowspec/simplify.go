package flowspec

import (
	"fmt"
	"net/netip"
	"slices"
)

// MaxSplit is the maximum number of matches into which SafeSplit splits one match.
const MaxSplit = 1000

// Simplify returns the simplest match that is equivalent to m. Two matches match the same packets
// if and only if their simplified forms are Equal. Values are sorted, overlapping and adjacent
// ranges are merged, and "not equal" and constant operators become ranges. A range that ends at the
// field's maximum uses one operator. Redundant conditions are removed, such as "proto tcp|udp" with
// ports, a source of 0.0.0.0/0, or "frag !is-fragment" with TCP flags.
//
// The result is equivalent according to the RFCs. A removed condition may still matter to a
// non-conforming router, such as one that reads ports from packets that have none, so announce the
// original match. Simplify returns an error if m is invalid, and ErrNoPacket if m matches no
// packet.
func (m Match) Simplify() (Match, error) {
	if err := m.Validate(); err != nil {
		return Match{}, err
	}
	if m.Empty() {
		return Match{}, fmt.Errorf("cannot simplify %q: %w", m.String(), ErrNoPacket)
	}
	s := simplifier{m: []Match{m}, f: m.Family}
	for i := range m.Components {
		if c := m.Components[i]; c.Type.IsPrefix() && c.Prefix.Bits() > 0 {
			s.out = append(s.out, c)
		}
	}
	fragments := withoutHeader.possibleFragments(s.f)
	switch need := m.requiredHeaderFields(); {
	case need == 0:
		s.addNumeric(IPProtocol)
	case need&needICMP != 0:
		fragments = withICMP.possibleFragments(s.f)
		s.addICMP()
	default:
		fragments = withTCP.possibleFragments(s.f)
		s.addTransport()
	}
	if taken := m.matchedFragments(s.f) & fragments; taken != fragments {
		s.out = append(s.out, Component{Type: Fragment, Ops: simplestFragmentOps(taken, fragments, s.f)})
	}
	for _, t := range [...]ComponentType{PacketLength, DSCP, FlowLabel} {
		if t.In(s.f) {
			s.addNumeric(t)
		}
	}
	if len(s.out) == 0 {
		s.out = append(s.out, matchAllDestination(s.f))
	}
	return NewMatch(s.f, s.out...)
}

// matchAllDestination returns the destination component that matches every address of family f.
func matchAllDestination(f Family) Component {
	zero := netip.IPv4Unspecified()
	if f == IPv6 {
		zero = netip.IPv6Unspecified()
	}
	return Destination(netip.PrefixFrom(zero, 0))
}

// A simplifier collects the components of the simplified form of a match.
type simplifier struct {
	m   []Match // the input match, as a slice of one
	f   Family
	out []Component
}

// addNumeric adds the simplified component of the numeric type t, unless it would match every
// value. It reports whether it added one.
func (s *simplifier) addNumeric(t ComponentType) bool {
	spans := commonSpans(nil, s.m, t)
	if isFullRange(spans, t, s.f) {
		return false
	}
	s.out = append(s.out, Component{Type: t, Ops: numericOpsForRanges(spans, t, s.f)})
	return true
}

func (s *simplifier) addICMP() {
	kind, code := s.addNumeric(ICMPType), s.addNumeric(ICMPCode)
	if !kind && !code { // The match must still require an ICMP header.
		s.out = append(s.out, matchAnyValue(ICMPType))
	}
}

// matchAnyValue returns a component that matches every packet that has the field t.
func matchAnyValue(t ComponentType) Component {
	return Component{Type: t, Ops: []Op{{Flags: GT | EQ}}}
}

// addTransport adds the simplified conditions on ports and TCP flags, and the protocol if it is not
// implied.
func (s *simplifier) addTransport() {
	ports := s.addPorts()
	if c, ok := s.m[0].Component(TCPFlags); ok {
		if ops := simplestFlagOps(&c); ops != nil {
			s.out = append(s.out, Component{Type: TCPFlags, Ops: ops})
			return
		}
	}
	tcp, udp := haveCommonPacketInClass(s.m, withTCP, new(Packet)), haveCommonPacketInClass(s.m, withUDP, new(Packet))
	switch {
	case !udp:
		s.out = append(s.out, Proto(protoTCP))
	case !tcp:
		s.out = append(s.out, Proto(protoUDP))
	}
	if !ports {
		s.out = append(s.out, matchAnyValue(Port))
	}
}

// addPorts adds the simplified port conditions, and reports whether it added any. A "port"
// component excludes only the pairs in which neither port is in its list, so it is kept only if the
// other port conditions allow such pairs.
func (s *simplifier) addPorts() bool {
	src, dst := commonSpans(nil, s.m, SourcePort), commonSpans(nil, s.m, DestinationPort)
	either := commonSpans(nil, s.m, Port)
	srcIn, dstIn := intersectSpans(slices.Clone(src), 0, either), intersectSpans(slices.Clone(dst), 0, either)
	all := []Range{{Hi: Port.upperBound(s.f)}}
	switch {
	case len(dstIn) == 0:
		src, either = srcIn, all
	case len(srcIn) == 0:
		dst, either = dstIn, all
	case rangesWithin(src, either) || rangesWithin(dst, either):
		either = all
	default:
		either = joinSpans(slices.Concat(srcIn, dstIn), 0)
	}
	some := false
	for _, x := range []struct {
		t     ComponentType
		spans []Range
	}{{Port, either}, {DestinationPort, dst}, {SourcePort, src}} {
		if !isFullRange(x.spans, x.t, s.f) {
			some = true
			s.out = append(s.out, Component{Type: x.t, Ops: numericOpsForRanges(x.spans, x.t, s.f)})
		}
	}
	return some
}

func isFullRange(spans []Range, t ComponentType, f Family) bool {
	return len(spans) == 1 && spans[0] == Range{Hi: t.upperBound(f)}
}

// numericOpsForRanges returns the numeric operators that match spans, which must be a non-empty,
// sorted list of ranges of component type t.
func numericOpsForRanges(spans []Range, t ComponentType, f Family) []Op {
	var out []Op
	for _, r := range spans {
		switch {
		case r.Lo > t.maxValue(f): // IPv6 lengths above 65535
			out = append(out, Op{Flags: GT, Value: t.maxValue(f)})
		case r.Lo == r.Hi:
			out = append(out, Op{Flags: EQ, Value: r.Lo})
		case r.Hi == t.upperBound(f):
			out = append(out, Op{Flags: GT | EQ, Value: r.Lo})
		case r.Lo == 0:
			out = append(out, Op{Flags: LT | EQ, Value: r.Hi})
		default:
			out = append(out, Op{Flags: GT | EQ, Value: r.Lo}, Op{Flags: And | LT | EQ, Value: r.Hi})
		}
	}
	return out
}

// SafeSplit returns matches within the safe subset (see CheckSafe) that together match exactly the
// packets of m. If m is safe, it is the only result. Safe conditions are left unchanged. Other
// conditions are rewritten as ranges, and are spread over several matches if they have too many
// values. The resulting matches may overlap.
//
// It returns an error if m has an offset (ErrUnsafeOffset), if m matches no packet (ErrNoPacket),
// or if more than MaxSplit matches would be needed (ErrTooManyValues).
func (m Match) SafeSplit() ([]Match, error) {
	if err := m.Validate(); err != nil {
		return nil, err
	}
	if m.Empty() {
		return nil, fmt.Errorf("cannot split %q: %w", m.String(), ErrNoPacket)
	}
	out := []Match{{Family: m.Family}}
	for i := range m.Components {
		c := &m.Components[i]
		if c.Offset != 0 {
			return nil, refuse(ErrUnsafeOffset, "cannot split %q: a %s with an offset cannot be expressed by other conditions", m.String(), c.Type)
		}
		alternatives := safeComponents(c, m.Family)
		if len(alternatives) == 0 { // c matches every packet
			continue
		}
		if len(out)*len(alternatives) > MaxSplit {
			return nil, refuse(ErrTooManyValues, "cannot split %q: more than %d rules", m.String(), MaxSplit)
		}
		var next []Match
		for _, o := range out {
			for _, a := range alternatives {
				next = append(next, Match{Family: m.Family, Components: append(slices.Clip(o.Components), a)})
			}
		}
		out = next
	}
	for i := range out {
		if len(out[i].Components) == 0 {
			out[i].Components = []Component{matchAllDestination(m.Family)}
		}
		if err := CheckSafe(out[i]); err != nil {
			return nil, fmt.Errorf("cannot split %q: %w", m.String(), err)
		}
	}
	return out, nil
}

// safeComponents returns components within the safe subset whose union is equivalent to c. It
// returns nil if c is unsafe but matches every packet, and so can be dropped. c must match at least
// one value.
func safeComponents(c *Component, f Family) []Component {
	if CheckSafe(Match{Family: f, Components: []Component{*c}}) == nil {
		return []Component{*c}
	}
	var ops []Op
	switch c.Type {
	case TCPFlags:
		ops = simplestFlagOps(c)
		if ops == nil {
			// This operator matches any flags, but still requires a TCP header.
			ops = []Op{{Flags: All}}
		}
	case Fragment:
		m := Match{Family: f, Components: []Component{*c}}
		taken, all := m.matchedFragments(f), withoutHeader.possibleFragments(f)
		if taken == all {
			return nil
		}
		ops = simplestFragmentOps(taken, all, f)
	default:
		spans := c.appendMatchedRanges(nil, f)
		if isFullRange(spans, c.Type, f) && c.Type.requiredFields() == 0 {
			return nil
		}
		ops = numericOpsForRanges(spans, c.Type, f)
	}
	var out []Component
	for _, some := range splitOps(ops, MaxSafeValues) {
		out = append(out, Component{Type: c.Type, Ops: some})
	}
	return out
}

// splitOps splits an operator list into the fewest lists of at most n operators whose union is
// equivalent to it. Operators joined by AND, which must come in pairs, stay together. It places the
// pairs first, n/2 per list, and then fills the gaps with single operators.
func splitOps(ops []Op, n int) [][]Op {
	var pairs, singles [][]Op
	for i := 0; i < len(ops); {
		end := i + 1
		for end < len(ops) && ops[end].Flags&And != 0 {
			end++
		}
		if end-i > 1 {
			pairs = append(pairs, ops[i:end])
		} else {
			singles = append(singles, ops[i:end])
		}
		i = end
	}
	var out [][]Op
	for _, group := range slices.Concat(pairs, singles) {
		k := slices.IndexFunc(out, func(o []Op) bool { return len(o)+len(group) <= n })
		if k < 0 {
			out = append(out, nil)
			k = len(out) - 1
		}
		out[k] = append(out[k], group...)
	}
	return out
}
