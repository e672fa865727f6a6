package attack

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy/reason"
)

// Limits of one signal.
const (
	MaxSignatures  = 8
	MaxExplanation = 512 // bytes
)

// CleanShare is the largest share of a legitimate service that a clean signature matches.
const CleanShare = 0.05

// Signature is a match for a part of an attack.
type Signature struct {
	Match       flowspec.Match `level:"4"` // without a destination
	AttackShare float64        `level:"4"` // 0 to 1; 0: not stated
	// LegitimateShare is the matched share of the worst-hit legitimate service, 0 to 1. It is valid only if Measured.
	LegitimateShare         float64 `level:"4"`
	Measured                bool    `level:"4"`
	LegitimateBitsPerSecond float64 `level:"4"`
}

// String returns the match and the detector's figures.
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

// Collateral is the matched share of the worst-hit legitimate service: as measured, or else estimated.
func (g Signature) Collateral() float64 {
	if g.Measured {
		return g.LegitimateShare
	}
	share := CommonShare([]flowspec.Match{g.Match})
	if g.LegitimateBitsPerSecond > 0 { // an unknown share of a service
		return max(share, 0.5)
	}
	return share
}

// HasCleanSignatures reports whether signatures that were measured as clean cover at least as much of the attack as the others.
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

// Matches returns the signature within the safe subset, without the ICMP types of path MTU and neighbour discovery.
func (g Signature) Matches() ([]flowspec.Match, reason.Reason) {
	var out []flowspec.Match
	for _, m := range withoutVitalICMP(g.Match) {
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

// withoutVitalICMP splits m around the exempt ICMP types. Some of the parts may be empty.
func withoutVitalICMP(m flowspec.Match) []flowspec.Match {
	n := uint64(icmpOf(m.Family))
	protocols, types := m.Takes(flowspec.IPProtocol), m.Takes(flowspec.ICMPType)
	if m.Family == flowspec.IPv6 && slices.Equal(protocols, values(protoICMP)) {
		return withoutVitalICMP(with(m, flowspec.Proto(protoICMPv6)))
	}
	icmp, allowed := with(m, flowspec.Proto(uint8(n))), flowspec.CommonRanges(types, sparedTypes(m.Family))
	// ICMP errors and neighbour discovery are not fragmented (RFC 4443 section 2.4, RFC 6980).
	whole := slices.ContainsFunc(m.TakesFragments(), func(bits uint8) bool { return bits&^flowspec.DontFragment == 0 })
	matchesWholeICMP := overlap(protocols, flowspec.One(n)) != 0 && whole && !icmp.Empty()
	if !matchesWholeICMP || slices.Equal(allowed, types) {
		return []flowspec.Match{m}
	}
	others := flowspec.CommonRanges(protocols, []flowspec.Range{{Hi: n - 1}, {Lo: n + 1, Hi: 255}})
	out := []flowspec.Match{with(m, flowspec.Values(flowspec.IPProtocol, others...)), with(icmp, flowspec.Values(flowspec.ICMPType, allowed...))}
	if codes := harmlessUnreachables(m); len(codes) > 0 {
		unreachable := with(icmp, flowspec.Values(flowspec.ICMPType, flowspec.One(icmpUnreachable)))
		out = append(out, with(unreachable, flowspec.Values(flowspec.ICMPCode, codes...)))
	}
	if later := with(icmp, flowspec.Fragments(flowspec.IsFragment)); later.Inside(m) {
		out = append(out, later)
	}
	return out
}

// Of ICMP destination unreachable, path MTU discovery needs only fragmentation needed (RFC 1191 section 4).
const (
	icmpUnreachable         = 3
	icmpFragmentationNeeded = 4
	lastUnreachableCode     = 15 // RFC 1812 section 5.2.7.1
)

// harmlessUnreachables returns the codes of destination unreachable that m takes and that may be filtered. If m names no code,
// they are the assigned ones: a router that takes a single code in a rule can hold these.
func harmlessUnreachables(m flowspec.Match) []flowspec.Range {
	if m.Family != flowspec.IPv4 || overlap(m.Takes(flowspec.ICMPType), flowspec.One(icmpUnreachable)) == 0 {
		return nil
	}
	last := uint64(lastUnreachableCode)
	if _, named := m.Component(flowspec.ICMPCode); named {
		last = 255
	}
	harmless := []flowspec.Range{{Hi: icmpFragmentationNeeded - 1}, {Lo: icmpFragmentationNeeded + 1, Hi: last}}
	return flowspec.CommonRanges(m.Takes(flowspec.ICMPCode), harmless)
}

// with returns m with c in place of its component of that type.
func with(m flowspec.Match, c flowspec.Component) flowspec.Match {
	m.Components = append(slices.DeleteFunc(slices.Clone(m.Components), func(o flowspec.Component) bool { return o.Type == c.Type }), c)
	slices.SortFunc(m.Components, func(a, b flowspec.Component) int { return int(a.Type) - int(b.Type) })
	return m
}

// NearlyCovers reports whether each inner match lies in an outer one whose port and length ranges are 2 % longer at both ends.
func NearlyCovers(outer, inner []flowspec.Match) bool {
	padded := slices.Clone(outer)
	for i, m := range outer {
		for _, t := range []flowspec.ComponentType{flowspec.DestinationPort, flowspec.SourcePort, flowspec.PacketLength} {
			if _, ok := m.Component(t); !ok {
				continue
			}
			padded[i] = with(padded[i], flowspec.Values(t, padRanges(m.Takes(t))...))
		}
	}
	return !slices.ContainsFunc(inner, func(m flowspec.Match) bool { return !slices.ContainsFunc(padded, m.Inside) })
}

// padRanges lengthens sorted ranges by their sampling noise. It closes no gap between them, since a gap spares a service.
func padRanges(ranges []flowspec.Range) []flowspec.Range {
	out := make([]flowspec.Range, len(ranges))
	for i, r := range ranges {
		slack := min((r.Hi-r.Lo)/50, r.Lo/20) // an open range must not swallow the small values
		out[i] = flowspec.Range{Lo: r.Lo - slack, Hi: min(r.Hi+slack, math.MaxUint16)}
		if i > 0 && out[i].Lo <= out[i-1].Hi+1 {
			out[i-1].Hi = ranges[i-1].Hi
			out[i].Lo = r.Lo
		}
	}
	return out
}

// matches returns what the vector matches without hints; none for the vectors that name no kind of packet.
func (v Vector) matches(f flowspec.Family) []flowspec.Match {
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
	return slices.ContainsFunc(v.matches(m.Family), m.Inside)
}

// Overlaps reports whether some packets of m belong to the vector.
func (v Vector) Overlaps(m flowspec.Match) bool {
	return slices.ContainsFunc(v.matches(m.Family), func(o flowspec.Match) bool { return !m.Disjoint(o) })
}

// Within reports whether v is a special case of another vector.
func (v Vector) Within(other Vector, f flowspec.Family) bool {
	return !slices.ContainsFunc(v.matches(f), func(m flowspec.Match) bool { return !other.Contains(m) })
}

// Unspecific reports whether a match takes TCP or UDP packets whatever their ports, flags and sources are.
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
