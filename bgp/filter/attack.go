package filter

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// maxPortEntries limits the number of filter entries for one signature. Each combination of a
// source port and a destination port range needs one entry.
const maxPortEntries = 32

// Attack holds the input for a filter against one attack on a link.
type Attack struct {
	Targets []netip.Prefix // attacked addresses of one link
	// Signatures holds the matches of the traffic to discard. They have no destination component,
	// and none of the component types that the function Lacking returns.
	Signatures []flowspec.Match
	// Checked holds sentences for the filter's header comment. They describe the traffic that the
	// signatures do not match.
	Checked []string
}

// Lacking returns the component types that some formats cannot express. Signatures for PrintAttack
// must be derived without them.
func Lacking() []flowspec.ComponentType {
	return []flowspec.ComponentType{
		flowspec.SourcePrefix, flowspec.Port, flowspec.ICMPCode, flowspec.TCPFlags, flowspec.PacketLength, flowspec.DSCP, flowspec.FlowLabel,
	}
}

// PrintAttack returns a filter that discards traffic to the targets that matches the signatures,
// except for BGP, BFD, ICMP errors and neighbour discovery. A signature that the formats cannot
// express exactly is omitted with a warning, and never widened. If no signature remains,
// PrintAttack returns "".
func PrintAttack(f Format, a Attack) string {
	return printAttacks(f, []Attack{a}, false)
}

// PrintAttacks is like PrintAttack, but for several links. It returns one filter per address
// family, because an interface accepts only one. Each link is filtered only by its own signatures,
// because traffic that floods one link may be legitimate on another. The filter's name does not
// depend on the links, so loading new output replaces the previous filter.
func PrintAttacks(f Format, attacks []Attack) string {
	return printAttacks(f, attacks, true)
}

func printAttacks(f Format, attacks []Attack, combined bool) string {
	p := &filterWriter{Config: Config{Outside: []string{"IFACE"}}, commentPrefix: "!", attackEntries: map[string][]entry{}, severalAttacks: combined}
	for _, a := range attacks {
		if len(a.Targets) == 0 {
			continue
		}
		entries, checked := a.filterEntries()
		for _, sentence := range checked {
			if len(attacks) > 1 {
				sentence = a.Targets[0].Addr().String() + ": " + sentence
			}
			p.Checked = append(p.Checked, sentence)
		}
		if len(entries) > 0 {
			p.addAttack(a.Targets, entries)
		}
	}
	if len(p.Blocks) == 0 {
		return ""
	}
	p.orderedBlocks = p.Blocks
	return p.render(f)
}

// addAttack adds the targets to the block that already has the same filter entries, or else creates
// a new block. Sharing blocks reduces the number of terms on routers that use prefix lists.
func (p *filterWriter) addAttack(targets []netip.Prefix, entries []entry) {
	for i, b := range p.Blocks {
		if fmt.Sprint(p.attackEntries[b.Name]) == fmt.Sprint(entries) {
			// The entries were compared as text above, because they are not comparable with ==.
			p.Blocks[i].Prefixes = slices.Concat(b.Prefixes, targets)
			return
		}
	}
	name := "attack-" + strings.NewReplacer(".", "-", ":", "-").Replace(targets[0].Addr().String())
	p.Blocks = append(p.Blocks, Block{Name: name, Prefixes: targets, Denying: true})
	p.attackEntries[name] = entries
}

// filterEntries returns the filter entries for the attack, and the sentences for the header
// comment. The entries are nil if no signature can be expressed.
func (a *Attack) filterEntries() ([]entry, []string) {
	var fragments, others []entry
	checked := slices.Clone(a.Checked)
	for _, m := range a.Signatures {
		matches := signatureMatches(m)
		if matches == nil {
			checked = append(checked, fmt.Sprintf("WARNING: %q cannot be written as an access list, so that traffic still passes.", m))
		}
		for _, one := range matches {
			if one.fragments {
				fragments = append(fragments, entry{counter: "fragments", note: "Fragments of the attack.", match: one})
			} else {
				others = append(others, entry{counter: "attack", note: "Attack traffic.", match: one})
			}
		}
	}
	if len(fragments)+len(others) == 0 {
		return nil, checked
	}
	// Fragment entries come first, because on some routers fragments match any port condition.
	return slices.Concat(fragments, essentialEntries(a.Targets[0].Addr().Is6()), others), checked
}

// essentialEntries returns the entries that permit the traffic that a link and its sessions need.
// The neighbours are unknown, so BGP and BFD are permitted from any source.
func essentialEntries(ipv6 bool) []entry {
	permit := func(counter, note string, m match) entry {
		m.unlimited = true
		return entry{counter, note, true, m}
	}
	icmp := []uint8{3, 11, 12}
	if ipv6 {
		icmp = []uint8{1, 2, 3, 4, 135, 136}
	}
	return []entry{
		permit("bgp", "BGP.", match{protocol: "tcp", port: portRange{179, 179}}),
		permit("bgp", "BGP.", match{protocol: "tcp", sourcePort: 179}),
		permit("bfd", "BFD.", match{protocol: "udp", port: portRange{3784, 3785}}), // RFC 5881
		permit("bfd", "BFD.", match{protocol: "udp", port: portRange{4784, 4784}}), // RFC 5883
		permit("icmp", "ICMP errors and neighbour discovery.", match{protocol: "icmp", icmp: icmp}),
	}
}

// signatureMatches converts a signature into access list matches. It returns nil if the formats
// cannot express the signature.
func signatureMatches(m flowspec.Match) []match {
	has := func(t flowspec.ComponentType) bool {
		_, ok := m.Component(t)
		return ok
	}
	protocols := m.Takes(flowspec.IPProtocol)
	if slices.ContainsFunc(Lacking(), has) || len(protocols) != 1 || protocols[0].Lo != protocols[0].Hi {
		return nil
	}
	one := match{protocol: protocolKeyword(m.Family, protocols[0].Lo)}
	if has(flowspec.Fragment) {
		wholeOrFirst := slices.ContainsFunc(m.TakesFragments(), func(bits uint8) bool { return bits&flowspec.IsFragment == 0 })
		if wholeOrFirst || m.Family == flowspec.IPv6 || len(m.Components) > 2 {
			return nil
		}
		one.fragments = true
		return []match{one}
	}
	if has(flowspec.ICMPType) {
		for _, t := range expandRanges(m.Takes(flowspec.ICMPType)) {
			one.icmp = append(one.icmp, uint8(t))
		}
		if len(one.icmp) == 0 || one.protocol != "icmp" {
			return nil
		}
	}
	if len(m.Components) == 1 && one.protocol == "udp" && m.Family == flowspec.IPv4 {
		// On IOS XR and EOS, the entries that permit BFD also permit non-initial fragments of any
		// UDP packet, so an earlier entry must discard those fragments.
		return []match{{protocol: "udp", fragments: true}, one}
	}
	hasPorts := has(flowspec.SourcePort) || has(flowspec.DestinationPort)
	if hasPorts && one.protocol != "tcp" && one.protocol != "udp" {
		return nil
	}
	return one.expandPortCombinations(m)
}

// expandPortCombinations returns a copy of m for each combination of a source port and a
// destination port range in the signature. It returns nil if there are more than maxPortEntries
// combinations.
func (m match) expandPortCombinations(signature flowspec.Match) []match {
	sources := []uint64{0}
	if _, ok := signature.Component(flowspec.SourcePort); ok {
		sources = slices.DeleteFunc(expandRanges(signature.Takes(flowspec.SourcePort)), func(port uint64) bool { return port == 0 })
	}
	destinations := []portRange{{}}
	if _, ok := signature.Component(flowspec.DestinationPort); ok {
		destinations = nil
		for _, r := range signature.Takes(flowspec.DestinationPort) {
			if r.Hi > 0 { // in a match, port 0 means any port
				destinations = append(destinations, portRange{uint16(max(r.Lo, 1)), uint16(r.Hi)})
			}
		}
	}
	if len(sources)*len(destinations) > maxPortEntries {
		return nil
	}
	var out []match
	for _, source := range sources {
		for _, destination := range destinations {
			m.sourcePort = uint16(source)
			m.port = destination
			out = append(out, m)
		}
	}
	return out
}

// expandRanges returns the individual values in ranges, or nil if there are more than
// maxPortEntries.
func expandRanges(ranges []flowspec.Range) (out []uint64) {
	for _, r := range ranges {
		if uint64(len(out))+r.Hi-r.Lo >= maxPortEntries {
			return nil
		}
		for v := r.Lo; v <= r.Hi; v++ {
			out = append(out, v)
		}
	}
	return out
}

func protocolKeyword(f flowspec.Family, number uint64) string {
	switch {
	case number == 6:
		return "tcp"
	case number == 17:
		return "udp"
	case number == 1 && f == flowspec.IPv4, number == 58 && f == flowspec.IPv6:
		return "icmp"
	}
	return strconv.FormatUint(number, 10)
}

// writeAttackHeader is the variant of writeHeader for a filter against attacks.
func (p *filterWriter) writeAttackHeader(source string, apply, read, remove func()) {
	var targets []string
	for _, b := range p.orderedBlocks {
		for _, target := range b.Prefixes {
			targets = append(targets, target.Addr().String())
		}
	}
	p.writeComment("tidegate: filter against an attack on %s. It DISCARDS the attack's packets, and passes all others.", strings.Join(targets, ", "))
	p.writeComment("BGP, BFD and ICMP errors are permitted from any source, so a flood that imitates them also passes.")
	for _, c := range p.Checked {
		p.writeComment("%s", c)
	}
	p.writeComment("")
	p.writeComment("%s", source)
	p.writeComment("WHERE: inbound, on each interface to transit providers and peers (IFACE).")
	apply()
	p.writeComment("COUNTERS:")
	read()
	p.writeComment("TO REMOVE IT:")
	remove()
	p.line("%s", p.commentPrefix)
}
