package signature

// A rate limit also tests its senders: transfers and tunnels slow down to it, and floods do not. The
// caller reports the result in Input.Unyielding.

// isUnyieldingFlood reports whether the samples, whose traits are t, have not slowed down under a rate
// limit, are no replies, and go to one UDP port that offers no service. They may then be discarded
// although their flows recur, however few their senders are.
func (d *derivation) isUnyieldingFlood(t *trafficTraits, samples []*annotatedSample) bool {
	if len(d.Unyielding) == 0 || t.requested || t.familiar {
		return false
	}
	// The clients of a new game or telephone service do not slow down either.
	if mayBeRealTime := t.manySources && !t.bulk; mayBeRealTime {
		return false
	}
	port, _ := dominantKey(samples, func(p *annotatedSample) uint16 { return p.DstPort })
	for _, p := range d.outbound {
		if answers := p.Protocol == protoUDP && p.hasPortHeader() && p.SrcPort == port; answers {
			return false
		}
	}
	return excessShare(samples, func(p *annotatedSample) bool {
		toPort := p.Protocol == protoUDP && p.hasPortHeader() && p.DstPort == port
		mayBeWanted := p.SrcPort < firstUserPort || p.HasCongestionControl() || p.HasTunnelHeader() || matchesAny(d.Services, p)
		return toPort && !mayBeWanted && matchesAny(d.Unyielding, p)
	}) > dominantShare
}
