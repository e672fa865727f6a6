package signature

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// An attacker who keeps changing the vector is always some seconds ahead of rules that follow each
// change. If such an attack does harm, its rules also cover protocols that its targets do not use.

// groupByVector groups matches by their protocols and amplifiers. It splits a signature that
// several amplifiers share, and omits matches for non-initial fragments, which accompany another
// vector.
func groupByVector(matches []flowspec.Match) map[string][]flowspec.Match {
	vectors := map[string][]flowspec.Match{}
	add := func(m flowspec.Match) {
		key := fmt.Sprint(m.Takes(flowspec.IPProtocol))
		if from := m.Takes(flowspec.SourcePort); len(from) == 1 && from[0].Lo == from[0].Hi {
			key += string(amplifiers()[uint16(from[0].Lo)])
		}
		vectors[key] = append(vectors[key], m)
	}
	for _, m := range matches {
		ports := amplifierPorts(m)
		for _, port := range ports {
			from := flowspec.Values(flowspec.SourcePort, flowspec.One(uint64(port.lo)))
			add(flowspec.Match{Family: m.Family, Components: []flowspec.Component{flowspec.Proto(protoUDP), from}})
		}
		_, byFragment := m.Component(flowspec.Fragment)
		_, bySourcePort := m.Component(flowspec.SourcePort)
		if ports == nil && (bySourcePort || !byFragment) {
			add(m)
		}
	}
	return vectors
}

// isRotating reports whether the matches add a vector to at least two active ones, of which the
// attacker has abandoned at least one. The latest vector cannot be required to be abandoned too,
// because its samples are still recent when its successor is found.
func (d *derivation) isRotating(matches, active []flowspec.Match) bool {
	earlier := groupByVector(active)
	if len(earlier) < 2 || len(groupByVector(slices.Concat(active, matches))) == len(earlier) {
		return false
	}
	newest := slices.MaxFunc(d.current, func(a, b *annotatedSample) int { return cmp.Compare(a.Last, b.Last) })
	recent := filterSamples(d.current, func(p *annotatedSample) bool { return newest.Last-p.Last < abandonedVectorSeconds })
	for _, vector := range earlier {
		if !slices.ContainsFunc(recent, func(p *annotatedSample) bool { return matchesAny(vector, p) }) {
			return true
		}
	}
	return false
}

// widenForRotation returns the matches, extended by those for unused protocols if the attack is
// rotating. The wider matches replace the ones that they contain. Each is added only if the function
// accept returns true for the resulting list. A short or sparse baseline cannot show that a protocol
// is unused, so it prevents any extension.
func (d *derivation) widenForRotation(matches, active []flowspec.Match, accept func([]flowspec.Match) bool) []flowspec.Match {
	if d.Learning || d.baseline.sparse || !d.isRotating(matches, active) {
		return matches
	}
	for _, wide := range d.unusedProtocolMatches() {
		wider := append(slices.DeleteFunc(slices.Clone(matches), func(m flowspec.Match) bool { return m.Inside(wide) }), wide)
		if !slices.ContainsFunc(matches, wide.Inside) && accept(wider) {
			matches = wider
		}
	}
	return matches
}

// widenSignatures applies widenForRotation to signatures, if their traffic is proven to do harm. It
// ignores the active rate limit, which may cover the new protocol only until the samples justify a
// discard.
func (d *derivation) widenSignatures(signatures []flowspec.Match) []flowspec.Match {
	return d.widenForRotation(signatures, d.Previous, func(wider []flowspec.Match) bool {
		permitted := len(wider) <= MaxSignatures && !slices.ContainsFunc(wider, d.overlapsDemoted) && d.fitsRouters(wider)
		return permitted && d.isSafeToDiscard(wider) && d.matchesHarmfulTraffic(signatures)
	})
}

// matchesHarmfulTraffic reports whether the excess that the matches select would overload the
// customer if there were no rules.
func (d *derivation) matchesHarmfulTraffic(matches []flowspec.Match) bool {
	excess := computeExcess(d.current, d.baseline.samples)
	t := d.traitsOf(filterSamples(excess, func(p *annotatedSample) bool { return matchesAny(matches, p) }))
	t.novel = true
	harm, _ := d.evaluateHarm(&t, sumSamples(d.current), d.findings)
	return harm == provenHarm
}

// widenLimit applies widenForRotation to the rate limit of option p. It never widens the limit to
// traffic that a discard matches.
func (r *reliefPlanner) widenLimit(p reliefOption) reliefOption {
	discards := slices.Concat(r.signatures, p.discards)
	wide := r.widenForRotation(p.limits, r.activeMatches(), func(wider []flowspec.Match) bool {
		added := wider[len(wider)-1]
		overlaps := slices.ContainsFunc(discards, func(m flowspec.Match) bool { return !m.Disjoint(added) })
		return !overlaps && r.isFeasible(&reliefOption{discards: p.discards, limits: wider})
	})
	if slices.EqualFunc(wide, p.limits, flowspec.Match.Equal) {
		return p
	}
	return r.scoreOption(reliefOption{discards: p.discards, limits: wide})
}

// unusedProtocolMatches returns matches for GRE, ESP, large pings and UDP between user ports, unless
// the targets use them. They spare what any host may receive without being sampled: UDP on system
// ports, ordinary pings, and all ICMP errors, on which path MTU discovery depends (RFC 1191, RFC
// 8201).
func (d *derivation) unusedProtocolMatches() (out []flowspec.Match) {
	icmp, echoRequest, echoReply := uint8(protoICMP), uint64(8), uint64(0)
	if d.capabilities.family == flowspec.IPv6 {
		icmp = protoICMPv6
		echoRequest, echoReply = 128, 129 // RFC 4443 section 4
	}
	largePings := []flowspec.Component{
		flowspec.Proto(icmp),
		flowspec.Values(flowspec.ICMPType, flowspec.Range{Lo: echoRequest, Hi: echoRequest}, flowspec.Range{Lo: echoReply, Hi: echoReply}),
		flowspec.Values(flowspec.PacketLength, flowspec.Range{Lo: maxTypicalICMPLength + 1, Hi: math.MaxUint16}),
	}
	userPorts := flowspec.Range{Lo: firstUserPort, Hi: math.MaxUint16}
	udp := []flowspec.Component{flowspec.Proto(protoUDP), flowspec.Values(flowspec.DestinationPort, userPorts), flowspec.Values(flowspec.SourcePort, userPorts)}
	for _, components := range [][]flowspec.Component{{flowspec.Proto(protoGRE)}, {flowspec.Proto(protoESP)}, largePings, udp} {
		if m, err := flowspec.NewMatch(d.capabilities.family, components...); err == nil && d.isUnused(m) {
			out = append(out, m)
		}
	}
	return out
}

// isUnused reports whether m matches no baseline sample and no declared or shared service, and
// whether the targets send no such packets themselves.
func (d *derivation) isUnused(m flowspec.Match) bool {
	declared := slices.ContainsFunc(slices.Concat(d.Services, d.Shared), func(service flowspec.Match) bool { return !m.Disjoint(service) })
	// Hosts answer a flood of pings, so outbound ICMP is no sign of use.
	sent := slices.ContainsFunc(d.outbound, func(p *annotatedSample) bool { return !p.hasICMPHeader() && p.MayMatch(&m) })
	received := slices.ContainsFunc(d.baseline.samplesMatching(m), func(p *annotatedSample) bool { return !p.service.stray })
	return !declared && !sent && !received
}
