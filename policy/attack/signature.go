package attack

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/reason"
)

// Limits for the contents of one signal.
const (
	MaxSignatures  = 8
	MaxExplanation = 512 // bytes
)

// TruncateExplanation shortens text to at most MaxExplanation bytes of valid UTF-8. The cluster
// refuses a signal whose explanation is longer.
func TruncateExplanation(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), MaxExplanation)], "")
}

// CleanShare is the largest fraction of a legitimate service that a signature may match and still
// count as clean.
const CleanShare = 0.05

// Signature is a match that a detector has derived for a part of an attack's traffic.
type Signature struct {
	Match flowspec.Match `level:"4"` // match without a destination
	// AttackShare is the fraction of the attack, from 0 to 1, that the signature matches. It is 0
	// if not stated.
	AttackShare float64 `level:"4"`
	// LegitimateShare is the matched fraction, from 0 to 1, of the most affected legitimate
	// service. It is valid only if Measured is true.
	LegitimateShare         float64 `level:"4"`
	Measured                bool    `level:"4"`
	LegitimateBitsPerSecond float64 `level:"4"`
}

// String returns the match, followed by the detector's statistics.
func (g Signature) String() string {
	var figures []string
	if g.AttackShare > 0 {
		figures = append(figures, fmt.Sprintf("%.3g %% of the attack", 100*g.AttackShare))
	}
	if g.Measured {
		figures = append(figures, fmt.Sprintf("%.3g %% of the worst-hit service", 100*g.LegitimateShare))
	}
	if g.LegitimateBitsPerSecond > 0 {
		figures = append(figures, format.Rate(g.LegitimateBitsPerSecond)+" of legitimate traffic")
	}
	if len(figures) == 0 {
		return fmt.Sprintf("%q", g.Match)
	}
	return fmt.Sprintf("%q (%s)", g.Match, strings.Join(figures, ", "))
}

// IsWide reports whether m could match the connections of any new service, because it is restricted
// neither to certain sources nor to a few ports, lengths or ICMP types.
func IsWide(m flowspec.Match) bool {
	narrows := func(t flowspec.ComponentType) bool {
		var values uint64
		for _, r := range m.Takes(t) {
			values += r.Hi - r.Lo + 1
		}
		_, restricted := m.Component(t)
		return restricted && values <= flowspec.MaxSafeValues
	}
	fields := []flowspec.ComponentType{
		flowspec.Port, flowspec.SourcePort, flowspec.DestinationPort, flowspec.PacketLength, flowspec.ICMPType, flowspec.ICMPCode,
	}
	_, namesSources := m.Source()
	return !namesSources && !slices.ContainsFunc(fields, narrows)
}

// Collateral returns the matched fraction of the most affected legitimate service. If the detector
// has not measured it, the fraction is estimated with CommonShare.
func (g Signature) Collateral() float64 {
	if g.Measured {
		return g.LegitimateShare
	}
	share := CommonShare([]flowspec.Match{g.Match})
	if g.LegitimateBitsPerSecond > 0 {
		// Legitimate traffic matches, but its share of a service is unknown.
		return max(share, 0.5)
	}
	return share
}

// HasCleanSignatures reports whether the signal has clean signatures, which were measured to match
// at most CleanShare of any legitimate service. Together they must also cover at least as much of
// the attack as the signal's other signatures.
func (s *Signal) HasCleanSignatures() bool {
	found, balance := false, 0.0
	for _, g := range s.Signatures {
		if g.Measured && g.LegitimateShare <= CleanShare {
			found, balance = true, balance+g.AttackShare
		} else {
			balance -= g.AttackShare
		}
	}
	return found && balance >= 0
}

// Matches converts the signature to matches within the safe subset of FlowSpec. It excludes the
// ICMP types that path MTU discovery and neighbour discovery need.
func (g Signature) Matches() ([]flowspec.Match, reason.Reason) {
	var out []flowspec.Match
	for _, m := range withoutExemptICMPTypes(g.Match) {
		if m.Validate() != nil || m.Empty() {
			continue
		}
		split, err := m.Canonical().SafeSplit()
		if err != nil {
			return nil, reason.UnsafeMatch.Textf("%q cannot be announced safely: %v", g.Match, err)
		}
		for _, part := range split {
			out = append(out, part.Canonical())
		}
	}
	if len(out) == 0 && g.Match.Empty() {
		return nil, reason.Contradiction.Textf("no packet matches %q: its components exclude each other", g.Match)
	}
	if len(out) == 0 {
		return nil, reason.Contradiction.Textf("%q matches nothing that may be filtered: path MTU and neighbour discovery are exempt", g.Match)
	}
	return out, reason.Reason{}
}

// withoutExemptICMPTypes splits m into matches that exclude the exempt ICMP types. Some of the
// results may match no packet.
func withoutExemptICMPTypes(m flowspec.Match) []flowspec.Match {
	n := uint64(icmpProtocol(m.Family))
	protocols, types := m.Takes(flowspec.IPProtocol), m.Takes(flowspec.ICMPType)
	if m.Family == flowspec.IPv6 && slices.Equal(protocols, singleValueRanges(protoICMP)) {
		return withoutExemptICMPTypes(withComponent(m, flowspec.Proto(protoICMPv6)))
	}
	icmp, allowed := withComponent(m, flowspec.Proto(uint8(n))), flowspec.CommonRanges(types, filterableICMPTypes(m.Family))
	// ICMP errors and neighbour discovery are not fragmented (RFC 4443 section 2.4, RFC 6980).
	whole := slices.ContainsFunc(m.TakesFragments(), func(bits uint8) bool { return bits&^flowspec.DontFragment == 0 })
	matchesWholeICMP := countCommonValues(protocols, flowspec.One(n)) != 0 && whole && !icmp.Empty()
	if !matchesWholeICMP || slices.Equal(allowed, types) {
		return []flowspec.Match{m}
	}
	others := flowspec.CommonRanges(protocols, []flowspec.Range{{Hi: n - 1}, {Lo: n + 1, Hi: 255}})
	out := []flowspec.Match{withComponent(m, flowspec.Values(flowspec.IPProtocol, others...)), withComponent(icmp, flowspec.Values(flowspec.ICMPType, allowed...))}
	if codes := filterableUnreachableCodes(m); len(codes) > 0 {
		unreachable := withComponent(icmp, flowspec.Values(flowspec.ICMPType, flowspec.One(icmpUnreachable)))
		out = append(out, withComponent(unreachable, flowspec.Values(flowspec.ICMPCode, codes...)))
	}
	if later := withComponent(icmp, flowspec.Fragments(flowspec.IsFragment)); later.Inside(m) {
		out = append(out, later)
	}
	return out
}

// Path MTU discovery needs only the code "fragmentation needed" of ICMP destination unreachable
// (RFC 1191 section 4).
const (
	icmpUnreachable         = 3
	icmpFragmentationNeeded = 4
	lastUnreachableCode     = 15 // RFC 1812 section 5.2.7.1
)

// filterableUnreachableCodes returns the codes of ICMP destination unreachable that m matches and
// that may be filtered. If m does not restrict the code, the result is limited to the assigned
// codes, so that it also fits on a router that supports only one code per rule.
func filterableUnreachableCodes(m flowspec.Match) []flowspec.Range {
	if m.Family != flowspec.IPv4 || countCommonValues(m.Takes(flowspec.ICMPType), flowspec.One(icmpUnreachable)) == 0 {
		return nil
	}
	last := uint64(lastUnreachableCode)
	if _, named := m.Component(flowspec.ICMPCode); named {
		last = 255
	}
	harmless := []flowspec.Range{{Hi: icmpFragmentationNeeded - 1}, {Lo: icmpFragmentationNeeded + 1, Hi: last}}
	return flowspec.CommonRanges(m.Takes(flowspec.ICMPCode), harmless)
}

// withComponent returns a copy of m in which c replaces any component of the same type.
func withComponent(m flowspec.Match, c flowspec.Component) flowspec.Match {
	m.Components = append(slices.DeleteFunc(slices.Clone(m.Components), func(o flowspec.Component) bool { return o.Type == c.Type }), c)
	slices.SortFunc(m.Components, func(a, b flowspec.Component) int { return int(a.Type) - int(b.Type) })
	return m
}

// NearlyCovers reports whether each match of the second list is contained in a match of the first
// list, allowing for sampling noise. For this, each port and length range of the first list is
// extended at both ends by up to 2 % of its width.
func NearlyCovers(outer, inner []flowspec.Match) bool {
	padded := slices.Clone(outer)
	for i, m := range outer {
		for _, t := range []flowspec.ComponentType{flowspec.DestinationPort, flowspec.SourcePort, flowspec.PacketLength} {
			if _, ok := m.Component(t); !ok {
				continue
			}
			padded[i] = withComponent(padded[i], flowspec.Values(t, padRanges(m.Takes(t))...))
		}
	}
	return !slices.ContainsFunc(inner, func(m flowspec.Match) bool { return !slices.ContainsFunc(padded, m.Inside) })
}

// padRanges extends sorted ranges at both ends to allow for sampling noise. It never closes a gap
// between two ranges, because such a gap may exempt a service.
func padRanges(ranges []flowspec.Range) []flowspec.Range {
	out := make([]flowspec.Range, len(ranges))
	for i, r := range ranges {
		// The padding is 2 % of the width, but at most 5 % of the lower end, so that a very wide
		// range does not grow to include the small values.
		slack := min((r.Hi-r.Lo)/50, r.Lo/20)
		out[i] = flowspec.Range{Lo: r.Lo - slack, Hi: min(r.Hi+slack, math.MaxUint16)}
		if i > 0 && out[i].Lo <= out[i-1].Hi+1 {
			out[i-1].Hi = ranges[i-1].Hi
			out[i].Lo = r.Lo
		}
	}
	return out
}

// defaultMatches returns the vector's matches for a signal without hints. It returns nil for
// vectors that do not imply a kind of packet, such as carpet bombing.
func (v Vector) defaultMatches(f flowspec.Family) []flowspec.Match {
	info, _ := InfoOf(v)
	sh, r := ShapeOf(&info, &Signal{}, f)
	if r.Code != "" || v == VectorCarpetBombing {
		return nil
	}
	out, _ := sh.Variants()
	return out
}

// Contains reports whether all packets of m belong to the vector.
func (v Vector) Contains(m flowspec.Match) bool {
	return slices.ContainsFunc(v.defaultMatches(m.Family), m.Inside)
}

// Overlaps reports whether some packets of m belong to the vector.
func (v Vector) Overlaps(m flowspec.Match) bool {
	return slices.ContainsFunc(v.defaultMatches(m.Family), func(o flowspec.Match) bool { return !m.Disjoint(o) })
}

// Within reports whether v is a special case of another vector.
func (v Vector) Within(other Vector, f flowspec.Family) bool {
	return !slices.ContainsFunc(v.defaultMatches(f), func(m flowspec.Match) bool { return !other.Contains(m) })
}

// Unspecific reports whether m matches TCP or UDP packets regardless of their ports, flags and
// sources.
func Unspecific(m flowspec.Match) bool {
	narrows := func(c flowspec.Component) bool {
		return c.Type != flowspec.IPProtocol && c.Type != flowspec.PacketLength
	}
	transport := func(r flowspec.Range) bool {
		const tcp, udp = 6, 17
		hasTCP := r.Lo <= tcp && tcp <= r.Hi
		hasUDP := r.Lo <= udp && udp <= r.Hi
		return hasTCP || hasUDP
	}
	_, named := m.Component(flowspec.IPProtocol)
	return !slices.ContainsFunc(m.Components, narrows) && (!named || slices.ContainsFunc(m.Takes(flowspec.IPProtocol), transport))
}
