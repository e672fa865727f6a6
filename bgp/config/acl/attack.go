package acl

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Attack holds the input for a filter against one attack on a link or on backbone addresses.
type Attack struct {
	Targets []netip.Prefix // attacked addresses of one link
	// Signatures holds the matches of the traffic to discard. They have no destination component,
	// and none of the component types that the function Lacking returns.
	Signatures []flowspec.Match
	// Simpler holds signatures without lengths and TCP flags that are also safe to discard. They
	// are added in a format that cannot express all of the field Signatures.
	Simpler []flowspec.Match
	// Checked holds sentences for the filter's header comment. They describe the traffic that the
	// signatures do not match.
	Checked []string
}

// PrintAttack returns a filter that discards traffic to the targets that matches the signatures,
// except for BGP, BFD, ICMP errors and neighbour discovery. A signature that the format cannot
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
	p := &filterWriter{Config: Config{Outside: []string{"IFACE"}}, attackEntries: map[string][]entry{}, severalAttacks: combined}
	for _, a := range attacks {
		if len(a.Targets) == 0 {
			continue
		}
		entries, checked := a.filterEntries(f)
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
		if sameEntries(p.attackEntries[b.Name], entries) {
			p.Blocks[i].Prefixes = slices.Concat(b.Prefixes, targets)
			return
		}
	}
	name := "attack-" + strings.NewReplacer(".", "-", ":", "-").Replace(targets[0].Addr().String())
	p.Blocks = append(p.Blocks, Block{Name: name, Prefixes: targets, Denying: true})
	p.attackEntries[name] = entries
}

// sameEntries compares two lists as text, because entries are not comparable with ==.
func sameEntries(a, b []entry) bool { return fmt.Sprint(a) == fmt.Sprint(b) }

// filterEntries returns the filter entries for the attack, and the sentences for the header
// comment. The entries are nil if the format can express no signature.
func (a *Attack) filterEntries(f Format) ([]entry, []string) {
	var fragments, others []entry
	checked := slices.Clone(a.Checked)
	signatures := a.Signatures
	if slices.ContainsFunc(signatures, func(m flowspec.Match) bool { return !Expresses(f, m) }) {
		signatures = slices.Concat(signatures, a.Simpler)
	}
	for _, m := range signatures {
		// Port 0 is omitted, because some routers read it in non-initial fragments.
		matches, obstacle := signatureMatches(f, m, 1)
		if matches == nil {
			checked = append(checked, omissionWarning(m.String(), obstacle))
		}
		if len(m.Components) == 1 && len(matches) == 1 && matches[0].protocol == "udp" && m.Family == flowspec.IPv4 {
			// On IOS XR and EOS, the entries that permit BFD also permit non-initial fragments of
			// any UDP packet, so an earlier entry must discard those fragments.
			matches = append(matches, match{protocol: "udp", fragments: true})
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
	return slices.Concat(fragments, controlTrafficEntries(a.Targets[0].Addr().Is6()), others), checked
}

// omissionWarning returns the header's warning about a signature that a filter lacks.
func omissionWarning(omitted, obstacle string) string {
	return fmt.Sprintf("WARNING: %q is omitted, so that traffic still passes: this format cannot express %s.", omitted, obstacle)
}

// controlTrafficEntries returns the entries that permit the traffic that a link and its sessions need.
// The neighbours are unknown, so BGP and BFD are permitted from any source.
func controlTrafficEntries(ipv6 bool) []entry {
	permit := func(counter, note string, m match) entry {
		m.unlimited = true
		return entry{counter: counter, note: note, needed: true, match: m}
	}
	icmp := []uint8{3, 11, 12}
	if ipv6 {
		icmp = []uint8{1, 2, 3, 4, 135, 136}
	}
	return []entry{
		permit("bgp", "BGP.", match{protocol: "tcp", port: valueRange{179, 179}}),
		permit("bgp", "BGP.", match{protocol: "tcp", sourcePort: valueRange{179, 179}}),
		permit("bfd", "BFD.", match{protocol: "udp", port: valueRange{3784, 3785}}), // RFC 5881
		permit("bfd", "BFD.", match{protocol: "udp", port: valueRange{4784, 4784}}), // RFC 5883
		permit("icmp", "ICMP errors and neighbour discovery.", match{protocol: "icmp", icmp: icmp}),
	}
}

// writeAttackHeader is the variant of writeHeader for a filter against attacks.
func (p *filterWriter) writeAttackHeader(source string, apply, read, remove func()) {
	if p.Provider {
		p.writeRequestHeader(source, apply, read, remove)
		return
	}
	var targets []string
	for _, b := range p.orderedBlocks {
		for _, target := range b.Prefixes {
			targets = append(targets, target.Addr().String())
		}
	}
	p.writeComment("tidegate: filter against an attack on %s. It DISCARDS the attack's packets, and passes all others.", strings.Join(targets, ", "))
	p.writeComment("BGP, BFD and ICMP errors are permitted from any source, so a flood that imitates them also passes.")
	p.writeInstructions(source, "WHERE: inbound, on each interface to transit providers and peers (IFACE).", apply, read, remove)
}
