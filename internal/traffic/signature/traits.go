package signature

import (
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/line/congestion"
)

// trafficTraits describes the behavior of some traffic, such as its senders and packet sizes, as
// opposed to its header values.
type trafficTraits struct {
	sampleTotals
	senders Senders
	sources int // number of distinct sampled sources
	// effectiveSources is the number of equally large sources that would recur as often in the
	// samples. With few samples it is too low.
	effectiveSources float64
	// manySources is true if the traffic is spread over more than MaxTransferSources sources.
	manySources bool
	// manySourceNetworks is like manySources, but counts networks instead of addresses.
	manySourceNetworks bool
	// recurring is true if the samples prove that flows recur. With few samples it may be false
	// even though the senders are not classified as Flowless.
	recurring bool
	// familiar is true if most of the traffic comes from a few networks that the baseline knows.
	familiar bool
	// requested is true if outbound samples show that the targets request the traffic.
	requested bool
	// novel is true if a candidate match separates the traffic from the baseline.
	novel bool
	// suspect is true if the traffic is not requested and the function IsSuspectPacket is true for most of
	// it, even if it has too few sources to count as unwanted.
	suspect  bool
	bulk     bool // mean packet length above bulkLength
	fullSize bool // mean packet length above FullDatagram
	// mostlyFull is true if most of the bits are in packets of at least FullDatagram.
	mostlyFull bool
	// mayBackOff is true if most of the traffic uses a protocol that may have congestion control.
	mayBackOff bool
	tcp        bool

	// dnsResponses is true if most of the traffic consists of DNS responses over UDP.
	dnsResponses bool
	// transactions is true if the traffic may be queries or their responses, whose flows do not
	// recur although they are legitimate.
	transactions bool
	connections  bool // most of the traffic is TCP or QUIC

	// halfFilled is true if the packets are too long to be acknowledgements, but most of the bits
	// are in packets below FullDatagram.
	halfFilled bool
	// neverPushes is true if the traffic is TCP that lacks the PSH flag; see LacksPSHFlag.
	neverPushes bool
	// botsImitateTCP is true if many sources send half-filled segments that nobody has requested, and
	// none of their segments has the PSH flag.
	botsImitateTCP bool
	// unacknowledged is true if outbound samples show that the targets do not reply to it.
	unacknowledged bool
	// mayHideTransfer is true if the traffic may be a tunnel that carries a transfer.
	mayHideTransfer bool
}

// trafficKind classifies the traffic by how much it resembles legitimate use.
func (t *trafficTraits) trafficKind() congestion.Traffic {
	few := t.senders == FewNetworks
	servers := few && (t.tcp || t.sources <= maxServerSources)
	fewBulkServers := servers && t.bulk && !t.manySources
	expected := t.requested || t.familiar || !t.novel
	switch {
	case t.senders == Flowless && (expected || t.transactions):
		return congestion.Unresponsive
	case t.senders == Flowless || (t.suspect && t.novel):
		return congestion.Spoofed
	case fewBulkServers && t.connections:
		return congestion.Transfer
	case servers && t.fullSize, fewBulkServers && t.mostlyFull:
		return congestion.Stream
	case fewBulkServers:
		return congestion.Tunnel
	case expected, t.mayBackOff && (t.fullSize || t.transactions):
		return congestion.Crowd
	case t.mayBackOff:
		return congestion.Bots
	}
	return congestion.Unresponsive
}

// resemblesUploads reports whether the traffic may be the uploads of a flash crowd: full-sized
// packets of connections from more networks than a transfer has, with no sign of an imitation.
func (t *trafficTraits) resemblesUploads() bool {
	return t.connections && t.mostlyFull && t.manySourceNetworks && !t.neverPushes && !t.unacknowledged
}

// provenExcess returns the lower confidence bound of the excess.
func (t *trafficTraits) provenExcess() Rate {
	return rateLowerBound(t.rate, t.variance).Times(t.excess.shareOf(t.rate))
}

// traitsOf computes the traits of the traffic in the samples. It estimates the numbers of flows,
// sources and networks from how often two samples share one, which does not depend on the sampling
// rate.
func (d *derivation) traitsOf(samples []*annotatedSample) trafficTraits {
	t := trafficTraits{sampleTotals: sumSamples(samples), sources: countSources(samples), requested: d.requestEvidenceFor(samples) == wasRequested}
	samples = d.withoutLaterFragments(samples)
	flows := map[flowKey]float64{}
	networks := map[netip.Prefix]float64{}
	sources := map[netip.Addr]float64{}
	var packets, flowPairs, networkPairs, sourcePairs float64
	for _, p := range samples {
		inRecord := p.Packets * p.Packets * (1 - 1/float64(p.Count)) / 2 * p.keepProbability()
		flow := p.fiveTuple()
		network := p.sourceNetwork(senderNetworkBitsIPv4, senderNetworkBitsIPv6)
		flowPairs += p.Packets*flows[flow] + inRecord
		networkPairs += p.Packets*networks[network] + inRecord
		sourcePairs += p.Packets*sources[p.Src] + inRecord
		sources[p.Src] += p.Packets
		flows[flow] += p.Packets
		networks[network] += p.Packets
		packets += p.Packets
	}
	pairs := packets * packets / 2
	unseen := unseenPairs * packets * packets / float64(len(samples)*len(samples))

	// A few heavy networks must not make traffic from many other networks look like a transfer.
	distributed := pairs > manyNetworks*(networkPairs+unseen) || isMostlyFromSmallNetworks(networks, packets)
	segments := holdsForMajority(samples, (*annotatedSample).mayBeEstablishedTCP)
	mostConnections := manyConnections * float64(max(d.Customers, 1))
	mostFlows := min(max(t.rate.Packets/minFlowPacketRate, manyFlows), mostConnections)
	if segments {
		mostFlows = mostConnections
	}
	switch {
	case pairs > mostFlows*(flowPairs+unseen):
		t.senders = Flowless
	case distributed:
		t.senders = ManyNetworks
	default:
		t.senders = FewNetworks
	}
	t.effectiveSources = pairs / (sourcePairs + unseen)
	t.manySources = pairs > MaxTransferSources*(sourcePairs+unseen)
	t.manySourceNetworks = pairs > MaxTransferSources*(networkPairs+unseen)
	t.recurring = pairs < mostFlows*LowerBound(flowPairs, flowPairs*unseen)
	t.familiar = !distributed && holdsForMajority(samples, func(p *annotatedSample) bool {
		return d.baseline.sourceNetworks()[p.sourceNetwork(knownNetworkBitsIPv4, knownNetworkBitsIPv6)]
	})
	t.suspect = !t.requested && excessShare(samples, func(p *annotatedSample) bool { return IsSuspectPacket(&p.Sample) }) > dominantShare
	t.bulk = t.excess.HasLargePackets()
	t.dnsResponses = holdsForMajority(samples, (*annotatedSample).isDNSResponse)
	answers := holdsForMajority(samples, func(p *annotatedSample) bool { return p.hasPortHeader() && p.SrcPort < firstUserPort })
	t.transactions = answers || t.excess.MeanLength() < maxTransactionLength
	t.tcp = holdsForMajority(samples, func(p *annotatedSample) bool { return p.Protocol == protoTCP })
	t.connections = holdsForMajority(samples, (*annotatedSample).HasCongestionControl)
	t.fullSize = t.excess.MeanLength() > FullDatagram
	full := sumSamples(filterSamples(samples, func(p *annotatedSample) bool { return p.Length >= FullDatagram }))
	all := sumSamples(samples)
	t.mostlyFull = full.excess.Bits >= all.excess.Bits/2
	t.halfFilled = all.excess.MeanLength() > maxTransactionLength && !t.mostlyFull
	pushed := excessShare(samples, func(p *annotatedSample) bool { return p.mayBePushed })
	t.neverPushes = t.tcp && LacksPSHFlag(pushed, all.sampled)
	t.botsImitateTCP = t.manySources && t.halfFilled && t.neverPushes && !t.requested && d.sourcesNeverPush(sources)
	t.mayBackOff = holdsForMajority(samples, func(p *annotatedSample) bool {
		return p.HasCongestionControl() || (t.fullSize && p.Protocol == protoUDP)
	})
	if d.Assessment.Starvation != congestion.NotStarved {
		d.addTransferTraits(&t, samples)
	}
	return t
}

// sourcesNeverPush reports whether all current TCP traffic from the sources lacks the PSH flag. A
// candidate's own samples cannot show that, because its conditions on flags and lengths may exclude
// the few segments that have the flag.
func (d *derivation) sourcesNeverPush(sources map[netip.Addr]float64) bool {
	own := filterSamples(d.current, func(p *annotatedSample) bool { return p.Protocol == protoTCP && sources[p.Src] > 0 })
	all := sumSamples(own)
	pushed := sumSamples(filterSamples(own, func(p *annotatedSample) bool { return p.mayBePushed }))
	return LacksPSHFlag(pushed.rate.Packets/all.rate.Packets, all.sampled)
}

// addTransferTraits sets further traits that tell an imitation from a real transfer. They matter
// only while the baseline traffic is starved.
func (d *derivation) addTransferTraits(t *trafficTraits, samples []*annotatedSample) {
	t.unacknowledged = d.isUnacknowledged(samples)

	// A tunnel may use any UDP port. Without another sign, it has a single sender, and causes no
	// more loss than the connections within it would.
	looksLikeTunnel := holdsForMajority(samples, (*annotatedSample).HasTunnelHeader) || t.requested || t.familiar
	oneSender := t.effectiveSources < maxTunnelSources && !d.Assessment.LossExceedsTransfers()
	t.mayHideTransfer = t.senders == FewNetworks && !t.manySources && t.mostlyFull && !t.suspect && (looksLikeTunnel || oneSender)
}

// LacksPSHFlag reports whether TCP traffic has too few segments with the PSH flag to come from a real
// TCP stack, which sets it when it has sent all queued data (RFC 9293 section 3.9.1.2). The
// arguments are the share of the packets that have the flag, and the number of sampled packets.
func LacksPSHFlag(pushedShare, sampled float64) bool {
	return sampled >= minPushSamples && pushedShare < minPushedShare
}

// isMostlyFromSmallNetworks reports whether more than smallNetworksShare of the packets come from
// networks that each send less than 1/manyNetworks of the total.
func isMostlyFromSmallNetworks(networks map[netip.Prefix]float64, packets float64) bool {
	light := 0.0
	for _, own := range networks {
		if own*manyNetworks < packets {
			light += own
		}
	}
	return light > smallNetworksShare*packets
}

// withoutLaterFragments removes the non-initial fragments from the samples, because without ports
// all datagrams of a source look like one flow. If no samples remain, it uses the current first
// fragments of the same protocol instead. It returns the input unchanged if the result would be too
// small.
func (d *derivation) withoutLaterFragments(samples []*annotatedSample) []*annotatedSample {
	out := filterSamples(samples, func(p *annotatedSample) bool { return !p.isLaterFragment() })
	if len(out) == 0 && len(samples) > 0 {
		out = filterSamples(d.current, func(p *annotatedSample) bool { return p.Protocol == samples[0].Protocol && p.mayBeFirstFragment() })
	}
	if len(out) < minTraitSamples {
		return samples
	}
	return out
}

func countSources(samples []*annotatedSample) int {
	sources := map[netip.Addr]bool{}
	for _, p := range samples {
		sources[p.Src] = true
	}
	return len(sources)
}

// requestEvidence indicates whether outbound samples show that the targets requested some inbound
// traffic.
type requestEvidence uint8

const (
	// noEvidence means that outbound traffic is not sampled, or that its samples are inconclusive.
	noEvidence requestEvidence = iota
	// notRequested means that the targets send almost no additional traffic to the source ports of
	// the inbound traffic.
	notRequested
	// wasRequested means that the targets send requests or acknowledgements in proportion to the
	// inbound traffic.
	wasRequested
)

// requestEvidenceFor determines whether the targets have sent requests to the source ports of the
// given inbound samples. It subtracts the baseline rate of responses from the outbound rate, so
// that the normal queries of a busy resolver do not make a flood look requested.
func (d *derivation) requestEvidenceFor(answers []*annotatedSample) requestEvidence {
	if len(d.outbound) == 0 && !d.BothDirections {
		return noEvidence
	}
	type port struct {
		protocol uint8
		number   uint16
	}
	ports := map[port]bool{}
	for _, p := range answers {
		if p.hasPortHeader() {
			ports[port{p.Protocol, p.SrcPort}] = true
		}
	}
	if len(ports) == 0 {
		return noEvidence
	}
	// Hosts answer unexpected segments with resets, so resets do not count as requests.
	sent := sumSamples(filterSamples(d.outbound, func(p *annotatedSample) bool {
		return p.hasPortHeader() && ports[port{p.Protocol, p.DstPort}] && p.TCPFlags&flowspec.RST == 0
	}))
	usual := sumSamples(filterSamples(d.baseline.samples, func(p *annotatedSample) bool { return p.hasPortHeader() && ports[port{p.Protocol, p.SrcPort}] }))
	received := sumSamples(answers)
	growth := sent.rate.Packets - usual.rate.Packets
	needed := minReplyRatio * received.excess.Packets
	switch {
	case rateLowerBound(sent.rate, sent.variance).Packets-usual.rate.Packets > needed:
		return wasRequested
	case d.BothDirections && growth < needed/unrequestedDivisor && minReplyRatio*received.sampled >= minExpectedReplies:
		return notRequested
	}
	return noEvidence
}

// isUnacknowledged reports whether outbound samples show that the targets send no TCP, UDP or tunnel
// packets other than resets to the main sources of the given samples. Congestion control needs
// feedback, so such traffic cannot be a transfer, even if it looks like one.
func (d *derivation) isUnacknowledged(samples []*annotatedSample) bool {
	sources := map[netip.Addr]float64{}
	for _, p := range samples {
		sources[p.Src] += p.gain
	}
	// Only heavy sources count, which excludes the normal clients of the same service.
	heavy := func(source netip.Addr) bool { return sources[source]*heavySourceDivisor > 1 }
	samples = filterSamples(samples, func(p *annotatedSample) bool { return heavy(p.Src) })
	replies := filterSamples(d.outbound, func(p *annotatedSample) bool {
		return heavy(p.Dst) && (p.hasPortHeader() || p.HasTunnelHeader()) && p.TCPFlags&flowspec.RST == 0
	})
	// Count records rather than packets, because a long flow has a single record that may not have
	// been exported yet. Outbound traffic may also be sampled more sparsely.
	records := float64(len(samples))
	if sent := sumSamples(d.outbound).rate.Packets; sent > 0 {
		records = min(records, float64(len(d.outbound))*sumSamples(samples).rate.Packets/sent)
	}
	return d.BothDirections && len(replies) == 0 && minReplyRatio*records >= minExpectedReplies
}
