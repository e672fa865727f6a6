package attack

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// MaxVariants is the maximum number of matches per destination of a mitigation. See MatchLimit for
// the exception.
const MaxVariants = 32

// The IP protocol numbers that vectors use.
const (
	protoICMP   = 1
	ProtoTCP    = 6
	ProtoUDP    = 17
	protoGRE    = 47
	protoESP    = 50
	protoICMPv6 = 58
)

// Shape describes the packets that a mitigation matches, apart from their destination. In its list
// fields, nil matches any value, and an empty non-nil list never occurs.
type Shape struct {
	family           flowspec.Family
	protocols        []uint8 // sorted
	sourcePorts      []flowspec.Range
	destinationPorts []flowspec.Range
	lengths          []flowspec.Range
	sources          []flowspec.Component // source prefixes
	// flagsSet and flagsUnset are the TCP flags that must be set and clear. If both are zero, any
	// flags match.
	flagsSet, flagsUnset uint16
	// alsoFragments is true if non-initial fragments match as well.
	alsoFragments bool
	// onlyFragments is true if only fragments match, including first fragments.
	onlyFragments bool
	// anyFragmentLength is true if non-initial fragments match regardless of the field lengths.
	anyFragmentLength bool
	Notes             []string
}

// ShapeOf returns the shape of a vector, narrowed by the signal's hints. It returns a reason
// instead if the hints contradict the vector or are too vague.
func ShapeOf(info *VectorInfo, sig *Signal, f flowspec.Family) (*Shape, reason.Reason) {
	sh := &Shape{family: f, flagsSet: info.FlagsSet, flagsUnset: info.FlagsUnset, alsoFragments: info.Fragments, onlyFragments: info.OnlyFragments}
	sig = sh.applyPortZeroHint(info, sh.addVectorNotes(info, sig))
	sh.protocols = protocolsForFamily(info.Protocols, f)
	if len(sig.Protocols) > 0 {
		hinted := space.SortedSet(protocolsForFamily(sig.Protocols, f), cmp.Compare[uint8])
		if sh.protocols == nil {
			sh.protocols = hinted
		} else if sh.protocols = commonProtocols(sh.protocols, hinted); len(sh.protocols) == 0 {
			return nil, reason.Contradiction.Textf("vector %s is protocol %s, but the signal names %s: no packet is both",
				info.Name, reason.List(protocolsForFamily(info.Protocols, f), protocolText), reason.List(hinted, protocolText))
		}
	}
	if info.NeedsProtocol && sh.protocols == nil {
		return nil, reason.TooVague.Textf("vector %s without a protocol would match every packet to the target: "+
			"name at least a protocol", info.Name)
	}
	sh.sourcePorts = info.SourcePorts
	if len(sig.SourcePorts) > 0 {
		hinted := flowspec.JoinRanges(sig.SourcePorts)
		if sh.sourcePorts == nil {
			sh.sourcePorts = hinted
		} else if sh.sourcePorts = flowspec.CommonRanges(sh.sourcePorts, hinted); len(sh.sourcePorts) == 0 {
			return nil, reason.Contradiction.Textf("vector %s comes from port %s, but the signal names source port %s: "+
				"no packet is both", info.Name, reason.List(info.SourcePorts, RangeText), reason.List(hinted, RangeText))
		}
	}
	if len(sig.DestinationPorts) > 0 {
		sh.destinationPorts = flowspec.JoinRanges(sig.DestinationPorts)
	}
	if len(sig.PacketLengths) > 0 {
		sh.lengths = flowspec.JoinRanges(sig.PacketLengths)
	}
	for _, p := range space.Outermost(sig.SourcePrefixes) {
		sh.sources = append(sh.sources, flowspec.Source(p))
	}
	sh.reconcilePortsAndProtocols()
	return sh, reason.Reason{}
}

// addVectorNotes adds the vector's known side effects and gaps to sh.Notes. It returns the signal,
// without its port hints if the vector matches only fragments.
func (sh *Shape) addVectorNotes(info *VectorInfo, sig *Signal) *Signal {
	for _, n := range []string{info.Hits, info.Leaks} {
		if n != "" {
			sh.Notes = append(sh.Notes, n)
		}
	}
	if !info.OnlyFragments || len(sig.SourcePorts)+len(sig.DestinationPorts) == 0 {
		return sig
	}
	sh.Notes = append(sh.Notes, "fragments after the first carry no ports: those that the signal names are not matched")
	cp := *sig
	cp.SourcePorts, cp.DestinationPorts = nil, nil
	return &cp
}

// reconcilePortsAndProtocols restricts a shape with ports to TCP and UDP, the only protocols that
// have ports. If the shape has neither protocol, it drops the ports instead.
func (sh *Shape) reconcilePortsAndProtocols() {
	if sh.sourcePorts == nil && sh.destinationPorts == nil {
		return
	}
	withPorts := []uint8{ProtoTCP, ProtoUDP}
	if sh.protocols == nil {
		sh.protocols = withPorts
		return
	}
	keep := commonProtocols(sh.protocols, withPorts)
	if len(keep) == 0 {
		// Flow records put the ICMP type and code, or zeros, into the port fields.
		sh.sourcePorts, sh.destinationPorts = nil, nil
		sh.alsoFragments = false
		sh.Notes = append(sh.Notes, fmt.Sprintf("%s: protocol %s has none", IgnoredPorts, reason.List(sh.protocols, protocolText)))
		return
	}
	if len(keep) < len(sh.protocols) {
		sh.Notes = append(sh.Notes, fmt.Sprintf("only %s is matched: of the protocols %s %s",
			reason.List(keep, protocolText), reason.List(sh.protocols, protocolText), IgnoredProtocols))
	}
	sh.protocols = keep
}

// Variants returns the matches, without a destination, that together cover the shape. They stay
// within the safe subset of FlowSpec: a list that is too long for one component is split over
// several matches. Variants also appends to sh.Notes.
func (sh *Shape) Variants() ([]flowspec.Match, reason.Reason) {
	var out [][]flowspec.Component
	icmp := icmpProtocol(sh.family)
	others := sh.protocols
	if i, found := slices.BinarySearch(sh.protocols, icmp); found && !sh.onlyFragments {
		others = append(slices.Clone(sh.protocols[:i]), sh.protocols[i+1:]...)
		proto := flowspec.Proto(icmp)
		out = append(out, []flowspec.Component{proto, flowspec.Values(flowspec.ICMPType, filterableICMPTypes(sh.family)...)},
			[]flowspec.Component{proto, flowspec.Fragments(flowspec.IsFragment)})
		sh.Notes = append(sh.Notes, exemptICMPNote(sh.family))
	}
	switch {
	case sh.protocols == nil && sh.onlyFragments:
		out = append(out, []flowspec.Component{AnyFragment()})
	case sh.protocols == nil:
		out = append(out, nil)
		sh.Notes = append(sh.Notes, "every packet to the destinations is taken, whatever its protocol: also path MTU discovery, "+
			"and the answers to connections that the customer opened itself")
	}
	for chunk := range slices.Chunk(others, flowspec.MaxSafeValues) {
		out = append(out, sh.componentsWithPortsAndFlags(flowspec.Proto(chunk...))...)
	}
	out = crossProduct(out, rangeComponents(flowspec.PacketLength, sh.lengths))
	if sh.alsoFragments && sh.anyFragmentLength {
		out = append(out, []flowspec.Component{flowspec.Proto(others...), flowspec.Fragments(flowspec.IsFragment)})
	}
	out = crossProduct(out, sh.sources)
	if len(out) > MaxVariants {
		return nil, reason.TooManyVariants.Textf("the signal needs %d matches for each destination, at most %d are permitted: "+
			"name fewer ports, lengths or source prefixes", len(out), MaxVariants)
	}
	matches := make([]flowspec.Match, 0, len(out))
	for _, comps := range out {
		if len(comps) == 0 {
			matches = append(matches, flowspec.Match{Family: sh.family})
			continue
		}
		m, err := flowspec.NewMatch(sh.family, comps...)
		if err != nil {
			return nil, reason.UnsafeMatch.Textf("the signal makes no valid match: %v", err)
		}
		// Use the canonical form, as operator requests do, so that the same packets yield the same
		// rule.
		matches = append(matches, m.Canonical())
	}
	slices.SortFunc(matches, flowspec.Compare)
	return matches, reason.Reason{}
}

// FragmentsTaken is the note for a mitigation that has a rule for non-initial fragments.
const FragmentsTaken = "fragments after the first carry no ports: they are taken whatever their ports were"

// componentsWithPortsAndFlags returns the component lists that combine the protocol component proto
// with the shape's ports and TCP flags. If the shape requires it, it adds a list for non-initial
// fragments, which carry neither ports nor flags.
func (sh *Shape) componentsWithPortsAndFlags(proto flowspec.Component) [][]flowspec.Component {
	out := [][]flowspec.Component{{proto}}
	out = crossProduct(out, rangeComponents(flowspec.SourcePort, sh.sourcePorts))
	out = crossProduct(out, rangeComponents(flowspec.DestinationPort, sh.destinationPorts))
	if sh.flagsSet|sh.flagsUnset != 0 {
		out = crossProduct(out, []flowspec.Component{flowspec.FlagsExcept(sh.flagsSet, sh.flagsUnset)})
	}
	switch {
	case sh.onlyFragments:
		out = crossProduct(out, []flowspec.Component{AnyFragment()})
	case sh.alsoFragments:
		if !sh.anyFragmentLength {
			out = append(out, []flowspec.Component{proto, flowspec.Fragments(flowspec.IsFragment)})
		}
		sh.Notes = append(sh.Notes, FragmentsTaken)
	case sh.sourcePorts != nil || sh.destinationPorts != nil:
		sh.Notes = append(sh.Notes, "non-initial fragments carry no ports and pass unfiltered")
	}
	return out
}

// AnyFragment returns a component that matches every fragment, including the first.
func AnyFragment() flowspec.Component {
	return flowspec.Fragments(flowspec.IsFragment | flowspec.FirstFragment)
}

// crossProduct returns every combination of a list from lists with one component from comps. If
// comps is empty, it returns lists unchanged.
func crossProduct(lists [][]flowspec.Component, comps []flowspec.Component) [][]flowspec.Component {
	if len(comps) == 0 {
		return lists
	}
	out := make([][]flowspec.Component, 0, len(lists)*len(comps))
	for _, l := range lists {
		for _, c := range comps {
			out = append(out, append(slices.Clone(l), c))
		}
	}
	return out
}

// rangeComponents returns components of type t that together match the ranges, which must be joined
// and sorted. Each has at most flowspec.MaxSafeValues operator-value pairs. A single value needs
// one pair, and a range needs two.
func rangeComponents(t flowspec.ComponentType, ranges []flowspec.Range) []flowspec.Component {
	var out []flowspec.Component
	first, pairs := 0, 0
	for i, r := range ranges {
		need := 2
		if r.Lo == r.Hi {
			need = 1
		}
		if pairs+need > flowspec.MaxSafeValues {
			out = append(out, flowspec.Values(t, ranges[first:i]...))
			first, pairs = i, 0
		}
		pairs += need
	}
	if first < len(ranges) {
		out = append(out, flowspec.Values(t, ranges[first:]...))
	}
	return out
}

// filterableICMPTypes returns the ICMP types that may be filtered. It excludes ICMPv4 destination
// unreachable (RFC 792 type 3), which carries path MTU discovery. For ICMPv6, it excludes the error
// messages 1-4, including packet too big (RFC 4443 type 2), and neighbour discovery (133-137).
func filterableICMPTypes(f flowspec.Family) []flowspec.Range {
	if f == flowspec.IPv6 {
		return []flowspec.Range{flowspec.One(0), {Lo: 5, Hi: 132}, {Lo: 138, Hi: 255}}
	}
	return []flowspec.Range{{Lo: 0, Hi: 2}, {Lo: 4, Hi: 255}}
}

func exemptICMPNote(f flowspec.Family) string {
	if f == flowspec.IPv6 {
		return "ICMPv6 types 1-4 (errors, path MTU discovery) and 133-137 (neighbour discovery) are exempt"
	}
	return "ICMP type 3 (unreachable, path MTU discovery) is exempt"
}

func icmpProtocol(f flowspec.Family) uint8 {
	if f == flowspec.IPv6 {
		return protoICMPv6
	}
	return protoICMP
}

// protocolsForFamily returns a copy of protocols in which ICMP and ICMPv6 are replaced by the ICMP
// protocol of the family f.
func protocolsForFamily(protocols []uint8, f flowspec.Family) []uint8 {
	protocols = slices.Clone(protocols)
	for i, n := range protocols {
		if n == protoICMP || n == protoICMPv6 {
			protocols[i] = icmpProtocol(f)
		}
	}
	return protocols
}

// commonProtocols returns the protocols that are in both a and b.
func commonProtocols(a, b []uint8) []uint8 {
	var out []uint8
	for _, v := range a {
		if slices.Contains(b, v) {
			out = append(out, v)
		}
	}
	return out
}

// RangeText formats a range for messages, such as "53" or "100-200".
func RangeText(r flowspec.Range) string {
	if r.Lo == r.Hi {
		return fmt.Sprint(r.Lo)
	}
	return fmt.Sprintf("%d-%d", r.Lo, r.Hi)
}

func protocolText(n uint8) string {
	switch n {
	case protoICMP:
		return "1 (icmp)"
	case ProtoTCP:
		return "6 (tcp)"
	case ProtoUDP:
		return "17 (udp)"
	case protoGRE:
		return "47 (gre)"
	case protoESP:
		return "50 (esp)"
	case protoICMPv6:
		return "58 (icmpv6)"
	}
	return fmt.Sprint(n)
}

// AllVectors returns the names of the known vectors.
func AllVectors() []Vector {
	infos := Vectors()
	out := make([]Vector, len(infos))
	for i, info := range infos {
		out[i] = info.Name
	}
	return out
}

// MaxProtocols is the maximum number of protocols in one signal.
const MaxProtocols = 64
