package signature

import (
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/congestion"
)

const (
	// manyReflectors is an upper bound of the number of servers from which a client receives bulk
	// responses.
	manyReflectors = 20
	// manyNetworks is an upper bound of the number of source networks (IPv4 /16, IPv6 /32) from
	// which a CDN or a set of partners sends.
	manyNetworks = 100
	// manyFlows is the effective number of 5-tuples above which traffic counts as Flowless.
	manyFlows = 20000
	// manyConnections replaces manyFlows for established TCP and at high packet rates, because a
	// flash crowd or a batch farm has tens of thousands of connections.
	manyConnections = 200000
	// minFlowPacketRate is the rate, in packets per second, below which a flow is too slow to be a
	// conversation.
	slowestFlow = 5
	// bulkLength is the mean packet length, in bytes, above which traffic may be a data transfer.
	bulkLength = 600
	// FullDatagram is the mean packet length, in bytes, from which UDP traffic may be a transfer
	// with its own congestion control, such as BitTorrent.
	FullDatagram = 1200
	// unseenPairs is added to the number of sample pairs that share a flow, source or network, so
	// that a handful of samples is not mistaken for diverse traffic.
	unseenPairs = 2
	// minReplyRatio is the number of outbound packets per inbound packet above which the inbound
	// traffic counts as requested. Bulk TCP stays above it even with delayed and aggregated
	// acknowledgements.
	fewReplies = 0.03
	// minExpectedReplies is the number of outbound samples that must be expected for their absence
	// to be conclusive. If three are expected, none is seen by chance once in 20 times; if ten are
	// expected, once in 20,000.
	expectedSamples = 10
)

// trafficTraits describes the behavior of some traffic, such as its senders and packet sizes, as
// opposed to its header values.
type traits struct {
	totals
	senders Senders
	sources int // number of distinct sampled sources
	// manySources is true if the traffic is spread over more than manyReflectors sources.
	dozens bool
	// recurring is true if the samples prove that flows recur. With few samples, senders may be
	// other than Flowless without such proof.
	recurring bool
	// familiar is true if most of the traffic comes from a few networks that the baseline knows.
	familiar bool
	// requested is true if outbound samples show that the targets request the traffic.
	requested bool
	// novel is true if a candidate match separates the traffic from the baseline.
	novel bool
	// suspect is true if the traffic is not requested and mostly meets Suspect, even if it has too
	// few sources to count as unwanted.
	suspect  bool
	bulk     bool // mean packet length above bulkLength
	fullSize bool // mean packet length above FullDatagram
	// mayBackOff is true if most of the traffic uses a protocol that may have congestion control.
	mayYield bool
	tcp      bool

	// transactions is true if the traffic may be queries or their responses, whose flows do not
	// recur although they are legitimate.
	transactions bool
	connections  bool // most of the traffic is TCP or QUIC
}

// trafficKind classifies the traffic by how much it resembles legitimate use.
func (t *traits) kind() congestion.Traffic {
	few := t.senders == FewNetworks
	servers := few && (t.tcp || t.sources <= manyNetworks)
	fewBulkServers := servers && t.bulk && !t.dozens
	expected := t.requested || t.familiar || !t.novel
	switch {
	case t.senders == Flowless && (expected || t.transactions):
		return congestion.Unresponsive
	case t.senders == Flowless || (t.suspect && t.novel):
		return congestion.Spoofed
	case fewBulkServers && t.connections:
		return congestion.Transfer
	case servers && t.fullSize:
		return congestion.Stream
	case fewBulkServers:
		return congestion.Tunnel
	case expected, t.mayYield && (t.fullSize || t.transactions):
		return congestion.Crowd
	case t.mayYield:
		return congestion.Bots
	}
	return congestion.Unresponsive
}

// provenExcess returns the lower confidence bound of the excess.
func (t *traits) provenExcess() Rate {
	return lowerBound(t.rate, t.variance).Times(t.excess.shareOf(t.rate))
}

// traitsOf computes the traits of the traffic in the samples. It estimates the numbers of flows,
// sources and networks from how often two samples share one, which does not depend on the sampling
// rate.
func (d *derivation) traitsOf(points []*point) traits {
	t := traits{totals: sum(points), sources: countSources(points), requested: d.requests(points) == asked}
	points = d.withPorts(points)
	flows := map[flowKey]float64{}
	networks := map[netip.Prefix]float64{}
	sources := map[netip.Addr]float64{}
	var packets, flowPairs, networkPairs, sourcePairs float64
	for _, p := range points {
		inRecord := p.Packets * p.Packets * (1 - 1/float64(p.Count)) / 2 * p.keptShare()
		flow := p.flow()
		network := p.network(16, 32)
		flowPairs += p.Packets*flows[flow] + inRecord
		networkPairs += p.Packets*networks[network] + inRecord
		sourcePairs += p.Packets*sources[p.Src] + inRecord
		sources[p.Src] += p.Packets
		flows[flow] += p.Packets
		networks[network] += p.Packets
		packets += p.Packets
	}
	pairs := packets * packets / 2
	unseen := unseenPairs * packets * packets / float64(len(points)*len(points))
	known := d.baseline.networks()

	// A few heavy networks must not make traffic from many other networks look like a transfer.
	distributed := pairs > manyNetworks*(networkPairs+unseen) || mostlyLight(networks, packets)
	segments := majority(points, (*point).established)
	mostFlows := min(max(t.rate.Packets/slowestFlow, manyFlows), manyConnections)
	if segments {
		mostFlows = manyConnections
	}
	switch {
	case pairs > mostFlows*(flowPairs+unseen):
		t.senders = Flowless
	case distributed:
		t.senders = ManyNetworks
	default:
		t.senders = FewNetworks
	}
	t.dozens = pairs > manyReflectors*(sourcePairs+unseen)
	t.recurring = pairs < mostFlows*LowerBound(flowPairs, flowPairs*unseen)
	t.familiar = !distributed && majority(points, func(p *point) bool { return known[p.network(22, 48)] })
	t.suspect = !t.requested && share(points, func(p *point) bool { return Suspect(&p.Sample) }) > mostly
	t.bulk = t.excess.Bulk()
	answers := majority(points, func(p *point) bool { return p.ports() && p.SrcPort < firstUserPort })
	t.transactions = answers || t.excess.MeanLength() < bulkLength/2
	t.tcp = majority(points, func(p *point) bool { return p.Protocol == protoTCP })
	t.connections = majority(points, (*point).Responsive)
	t.fullSize = t.excess.MeanLength() > FullDatagram
	t.mayYield = majority(points, func(p *point) bool { return p.Responsive() || (t.fullSize && p.Protocol == protoUDP) })
	return t
}

// isMostlyFromSmallNetworks reports whether more than two thirds of the packets come from networks
// that each send less than 1/manyNetworks of the total.
func mostlyLight(networks map[netip.Prefix]float64, packets float64) bool {
	light := 0.0
	for _, own := range networks {
		if own*manyNetworks < packets {
			light += own
		}
	}
	return light > (1-causeShare)*packets
}

// withoutLaterFragments removes the non-initial fragments from the samples, because without ports
// all datagrams of a source look like one flow. If no samples remain, it uses the current first
// fragments of the same protocol instead. It returns the input unchanged if the result would be too
// small.
func (d *derivation) withPorts(points []*point) []*point {
	out := filter(points, func(p *point) bool { return !p.laterFragment() })
	if len(out) == 0 && len(points) > 0 {
		out = filter(d.current, func(p *point) bool { return p.Protocol == points[0].Protocol && p.startsFragments() })
	}
	if len(out) < minSamples/2 {
		return points
	}
	return out
}

func countSources(points []*point) int {
	sources := map[netip.Addr]bool{}
	for _, p := range points {
		sources[p.Src] = true
	}
	return len(sources)
}

// requestEvidence indicates whether outbound samples show that the targets requested some inbound
// traffic.
type evidence uint8

const (
	// noEvidence means that outbound traffic is not sampled, or that its samples are inconclusive.
	noEvidence evidence = iota
	// notRequested means that the targets send almost no additional traffic to the source ports of
	// the inbound traffic.
	unasked
	// wasRequested means that the targets send requests or acknowledgements in proportion to the
	// inbound traffic.
	asked
)

// requestEvidenceFor determines whether the targets have sent requests to the source ports of the
// given inbound samples. It subtracts the baseline rate of responses from the outbound rate, so
// that the normal queries of a busy resolver do not make a flood look requested.
func (d *derivation) requests(answers []*point) evidence {
	type port struct {
		protocol uint8
		number   uint16
	}
	ports := map[port]bool{}
	for _, p := range answers {
		if p.ports() {
			ports[port{p.Protocol, p.SrcPort}] = true
		}
	}
	// Hosts answer unexpected segments with resets, so resets do not count as requests.
	sent := sum(filter(d.outbound, func(p *point) bool {
		return p.ports() && ports[port{p.Protocol, p.DstPort}] && p.TCPFlags&flowspec.RST == 0
	}))
	usual := sum(filter(d.baseline.points, func(p *point) bool { return p.ports() && ports[port{p.Protocol, p.SrcPort}] }))
	received := sum(answers)
	growth := sent.rate.Packets - usual.rate.Packets
	needed := fewReplies * received.excess.Packets
	switch {
	case len(ports) == 0:
		return noEvidence
	case lowerBound(sent.rate, sent.variance).Packets-usual.rate.Packets > needed:
		return asked
	case d.BothDirections && growth < needed/3 && fewReplies*received.sampled >= expectedSamples:
		return unasked
	}
	return noEvidence
}

// isUnacknowledged reports whether outbound samples show that the targets send no TCP or UDP
// packets other than resets to the main sources of the given samples. Congestion control needs
// feedback, so such traffic cannot be a transfer, even if it looks like one.
func (d *derivation) unacknowledged(points []*point) bool {
	sources := map[netip.Addr]float64{}
	for _, p := range points {
		sources[p.Src] += p.gain
	}
	// Only heavy sources count, which excludes the normal clients of the same service.
	heavy := func(source netip.Addr) bool { return sources[source]*manyNetworks > 1 }
	points = filter(points, func(p *point) bool { return heavy(p.Src) })
	replies := filter(d.outbound, func(p *point) bool { return heavy(p.Dst) && p.ports() && p.TCPFlags&flowspec.RST == 0 })
	// Count records rather than packets, because a long flow has a single record that may not have
	// been exported yet. Outbound traffic may also be sampled more sparsely.
	records := float64(len(points))
	if sent := sum(d.outbound).rate.Packets; sent > 0 {
		records = min(records, float64(len(d.outbound))*sum(points).rate.Packets/sent)
	}
	return d.BothDirections && len(replies) == 0 && fewReplies*records >= expectedSamples
}
