package signal

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/record"
)

// The signatures of several detectors are normally combined, because each may describe a different
// flood. However, detectors that see different routers know different services. If one reports "udp
// len 200-1400" and another "udp dport !=51820 len 200-1400", the second knows of a service on that
// port, so both rules must exempt it.

const (
	allPorts = 1 << 16
	// maxExemptPorts is the largest number of ports that a match may leave out for them to count as
	// exempted services. It exceeds the number of services on a host, but is below the number of
	// system ports (0-1023), from which reflected floods come.
	maxExemptPorts = 256
)

// exemptPeerServices removes from the signal's matches the ports that other detectors exempt from
// their own discard rules.
func (c *signalEvaluation) exemptPeerServices(peers []*record.Attack) {
	c.peers = peers
	var theirs []flowspec.Match
	for _, peer := range peers {
		theirs = append(theirs, peer.Signatures.Discards...)
	}
	narrowed, _ := c.rewriteMatches(func(m flowspec.Match) []flowspec.Match {
		return []flowspec.Match{withoutPortsExemptedBy(m, theirs)}
	})
	if narrowed {
		c.remarks = append(c.remarks, "ports are left out that another detector's signatures spare, since it may know services there")
	}
}

// withoutPortsExemptedBy returns m without the few service ports that the other matches exempt. Another
// match counts only if it covers m apart from those ports. A match on specific ports is returned
// unchanged, because its flood may be on exactly the port that another match exempts.
func withoutPortsExemptedBy(m flowspec.Match, others []flowspec.Match) flowspec.Match {
	if portCount(m, flowspec.SourcePort) < allPorts/2 || portCount(m, flowspec.DestinationPort) < allPorts/2 {
		return m
	}
	out := m
	for _, other := range others {
		whole, ports := fillPortGaps(other)
		if sharesMostPacketLengths(m, other) {
			whole = lifecycle.WithoutComponent(whole, flowspec.PacketLength)
		}
		if len(ports.Components) > 0 && attack.NearlyCovers([]flowspec.Match{whole}, []flowspec.Match{m}) {
			out = attack.Common(out, ports)
		}
	}
	return out
}

// sharesMostPacketLengths reports whether other matches more than half of the packet lengths of m,
// so that both probably describe the same flood.
func sharesMostPacketLengths(m, other flowspec.Match) bool {
	const ethernetMTU = 1500 // Longer packets rarely cross the Internet.
	own := flowspec.CommonRanges(m.Takes(flowspec.PacketLength), []flowspec.Range{{Hi: ethernetMTU}})
	return 2*valueCount(flowspec.CommonRanges(own, other.Takes(flowspec.PacketLength))) > valueCount(own)
}

// fillPortGaps returns m with the small gaps in its port ranges filled. The second result is a
// match that holds only the port components of m that had such gaps, unchanged.
func fillPortGaps(m flowspec.Match) (whole, withGaps flowspec.Match) {
	whole.Family = m.Family
	withGaps.Family = m.Family
	for _, c := range m.Components {
		isPort := c.Type == flowspec.DestinationPort || c.Type == flowspec.SourcePort
		if !isPort || len(m.Takes(c.Type)) < 2 {
			whole.Components = append(whole.Components, c)
			continue
		}
		ranges := m.Takes(c.Type)
		span := flowspec.Range{Lo: ranges[0].Lo, Hi: ranges[len(ranges)-1].Hi}
		width := span.Hi - span.Lo + 1
		if width-portCount(m, c.Type) > maxExemptPorts {
			whole.Components = append(whole.Components, c)
			continue
		}
		withGaps.Components = append(withGaps.Components, c)
		if width < allPorts {
			whole.Components = append(whole.Components, flowspec.Values(c.Type, span))
		}
	}
	return whole, withGaps
}

// portCount returns the number of source or destination ports, according to side, that m matches.
func portCount(m flowspec.Match, side flowspec.ComponentType) uint64 {
	if _, named := m.Component(side); !named {
		return allPorts
	}
	return valueCount(m.Takes(side))
}

func valueCount(ranges []flowspec.Range) (n uint64) {
	for _, r := range ranges {
		n += r.Hi - r.Lo + 1
	}
	return n
}

// replaceWiderPeerMitigations makes the draft replace other detectors' mitigations that are like
// the draft, except that they also match services that the draft exempts. Otherwise those
// mitigations would keep blocking the services until their own detectors report again.
func (c *signalEvaluation) replaceWiderPeerMitigations() {
	p := c.draft
	for _, a := range c.peers {
		m, ok := c.s.Mitigation(a.Mitigation)
		if !ok || m == c.current || m.Phase != record.Active {
			continue
		}
		if m.Policy != p.PolicyName || m.Action != p.Action || slices.Contains(p.Replaced, m) {
			continue
		}
		var spared []flowspec.Match
		for _, wide := range m.AttackMatches() {
			spared = append(spared, withoutPortsExemptedBy(wide, p.Variants))
		}
		addsOnlyServices := attack.NearlyCovers(p.Variants, spared) && !draft.SameMatches(m.AttackMatches(), spared)
		if addsOnlyServices && draft.TargetsWithin(m.Targets, p.Targets) {
			p.Replaced = append(p.Replaced, m)
		}
	}
}
