package signature

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// An attacker who keeps changing the protocol is always some seconds ahead of rules that follow
// each change. The rules of such an attack also cover the protocols that its targets do not use.

// isRotating reports whether the new matches, compared with the active ones, show that the attack
// has moved to another protocol, and not for the first time.
func (d *derivation) isRotating(matches, active []flowspec.Match) bool {
	hasNewProtocol := func(m flowspec.Match) bool {
		protocols := flowspec.Match{Family: m.Family}
		protocols.Components = slices.DeleteFunc(slices.Clone(m.Components), func(c flowspec.Component) bool { return c.Type != flowspec.IPProtocol })
		return !slices.ContainsFunc(active, func(old flowspec.Match) bool { return !old.Disjoint(protocols) })
	}
	if len(active) == 0 || !slices.ContainsFunc(matches, hasNewProtocol) {
		return false
	}
	abandoned := func(old flowspec.Match) bool {
		return !slices.ContainsFunc(d.current, func(p *annotatedSample) bool { return p.MayMatch(&old) })
	}
	return d.Evaded || (len(active) > 1 && slices.ContainsFunc(active, abandoned))
}

// widenForRotation returns the matches, extended by those for unused protocols if the attack is
// rotating. The wider matches replace the ones that they contain. Each is added only if the function
// accept returns true for the resulting list.
func (d *derivation) widenForRotation(matches, active []flowspec.Match, accept func([]flowspec.Match) bool) []flowspec.Match {
	if d.Learning || !d.isRotating(matches, active) {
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

// widenSignatures applies widenForRotation to signatures. It ignores the active rate limit, which
// may cover the new protocol only until the samples justify a discard.
func (d *derivation) widenSignatures(signatures []flowspec.Match) []flowspec.Match {
	return d.widenForRotation(signatures, d.Previous, func(wider []flowspec.Match) bool {
		return len(wider) <= MaxSignatures && !slices.ContainsFunc(wider, d.overlapsDemoted) && d.fitsRouters(wider)
	})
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

// unusedProtocolMatches returns matches for the protocols other than TCP that the targets are not
// known to use. They spare what any host may receive without being sampled: UDP on system ports,
// ordinary pings, and all ICMP errors, on which path MTU discovery depends (RFC 1191, RFC 8201).
func (d *derivation) unusedProtocolMatches() (out []flowspec.Match) {
	icmp, echoRequest, echoReply := uint8(protoICMP), uint64(8), uint64(0)
	if d.capabilities.family == flowspec.IPv6 {
		icmp, echoRequest, echoReply = protoICMPv6, 128, 129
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
