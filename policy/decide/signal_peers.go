package decide

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/space"
)

// Collectors that get the flows of different routers know different services. Each one's signature holds the attack and spares the
// services that it knows, so only the packets that both would discard are known to be safe to discard.

// agreeWith narrows the signal's discards to what the other reporters of the same attack discard too.
func (c *signalCase) agreeWith(peers, siblings []*policy.Attack) {
	mine := slices.Clone(c.attack.Attack.Signatures.Discards)
	for _, a := range siblings {
		mine = append(mine, a.Signatures.Discards...)
	}
	narrowed := false
	for i, peer := range peers {
		if slices.ContainsFunc(peers[:i], func(earlier *policy.Attack) bool { return sameReporter(peer, earlier) }) {
			continue
		}
		var theirs []flowspec.Match
		for _, a := range peers[i:] {
			if sameReporter(a, peer) {
				theirs = append(theirs, a.Signatures.Discards...)
			}
		}
		changed, _ := c.rewriteMatches(func(m flowspec.Match) []flowspec.Match { return agreed(m, mine, theirs) })
		narrowed = narrowed || changed
	}
	if narrowed {
		c.remarks = append(c.remarks, "narrowed to what another collector's signatures match too, since it may know other services")
	}
	c.peers = peers
}

// agreed returns what is left of m, one of mine, beside another reporter's matches. A match about a vector that the other has not
// reported stays whole.
func agreed(m flowspec.Match, mine, theirs []flowspec.Match) []flowspec.Match {
	if attack.NearlyCovers(theirs, []flowspec.Match{m}) {
		return []flowspec.Match{m}
	}
	var out []flowspec.Match
	for _, other := range meeting(m, theirs) {
		aboutAnotherVector := !nested(m, other) && slices.ContainsFunc(mine, func(own flowspec.Match) bool { return nested(own, other) })
		if !aboutAnotherVector {
			out = append(out, attack.Common(m, other))
		}
	}
	if len(out) == 0 {
		return []flowspec.Match{m}
	}
	return out
}

// nested reports whether one match lies in the other, but for sampling noise.
func nested(a, b flowspec.Match) bool {
	one, other := []flowspec.Match{a}, []flowspec.Match{b}
	return attack.NearlyCovers(one, other) || attack.NearlyCovers(other, one)
}

// replaceWider has the draft take the place of the peers' mitigations that only widen its matches. Otherwise these would go on cutting
// a service until their own collectors report again.
func (c *signalCase) replaceWider() {
	p := c.draft
	for _, a := range c.peers {
		m, ok := c.s.Mitigation(a.Mitigation)
		if !ok || m == c.current || m.Phase != policy.Active || m.Policy != p.policy || m.Action != p.action || slices.Contains(p.gathered, m) {
			continue
		}
		hasOtherVector := slices.ContainsFunc(m.AttackMatches(), func(wide flowspec.Match) bool {
			return !slices.ContainsFunc(p.variants, func(own flowspec.Match) bool { return nested(wide, own) })
		})
		if !hasOtherVector && targetsWithin(m.Targets, p.targets) && !attack.NearlyCovers(p.variants, m.AttackMatches()) {
			p.gathered = append(p.gathered, m)
		}
	}
}

// mayNarrowTo reports whether a's discards still stop its flood if they are narrowed to those of another report on some of its targets.
// A report of another vector, or on only a part of the targets, may be about another flood, so its matches must show that it is not.
func mayNarrowTo(a *policy.Attack, other *policy.Attack) bool {
	covered := space.Covered(a.Targets, other.Targets)
	if covered && a.Vector == other.Vector {
		return true
	}
	met := false
	for _, own := range a.Signatures.Discards {
		theirs := meeting(own, other.Signatures.Discards)
		sameFlood := func(m flowspec.Match) bool { return onlySpares(own, m) || (covered && sameLengths(own, m)) }
		if len(theirs) > 0 && !slices.ContainsFunc(theirs, sameFlood) {
			return false
		}
		met = met || len(theirs) > 0
	}
	return met
}

// maxSparedPorts is more than the services of a host, and less than the system ports, from which reflected floods come.
const maxSparedPorts = 256

// onlySpares reports whether other takes all packets of own, but for those of a few ports.
func onlySpares(own, other flowspec.Match) bool {
	rest := other
	rest.Components = slices.DeleteFunc(slices.Clone(other.Components), func(c flowspec.Component) bool {
		if c.Type != flowspec.DestinationPort && c.Type != flowspec.SourcePort {
			return false
		}
		spared := uint64(1 << 16)
		for _, r := range other.Takes(c.Type) {
			spared -= r.Hi - r.Lo + 1
		}
		return spared <= maxSparedPorts
	})
	return attack.NearlyCovers([]flowspec.Match{rest}, []flowspec.Match{own})
}

// sameLengths reports whether one match lies in the other and both name the same packet lengths, which two floods seldom have.
func sameLengths(a, b flowspec.Match) bool {
	_, named := a.Component(flowspec.PacketLength)
	return named && slices.Equal(a.Takes(flowspec.PacketLength), b.Takes(flowspec.PacketLength)) && nested(a, b)
}
