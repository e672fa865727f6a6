package signature

import (
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/congestion"
)

const (
	// manyReflectors is more servers than a client gets bulk answers from.
	manyReflectors = 20
	// manyNetworks is more source networks (/16, IPv6 /32) than a CDN or a set of partners sends from.
	manyNetworks = 100
	// manyFlows is the effective number of 5-tuples from which packets no longer look like parts of conversations.
	manyFlows = 20000
	// manyConnections replaces it for TCP segments and at high rates: a crowd or a batch farm has tens of thousands of connections.
	manyConnections = 200000
	// slowestFlow is the packet rate of a flow below which it carries no conversation.
	slowestFlow = 5
	// bulkLength is the mean packet length from which traffic can be a data transfer.
	bulkLength = 600
	// FullDatagram is the mean packet length from which UDP can be a transfer with its own congestion control, such as BitTorrent's.
	FullDatagram = 1200
	// unseenPairs are added to the pairs of samples that share a flow or a network, so that a few samples do not pass for diverse.
	unseenPairs = 2
	// fewReplies is the number of outbound packets for each inbound one below which nobody has asked for the inbound ones.
	// Bulk TCP with delayed and aggregated acknowledgements stays above it.
	fewReplies = 0.03
	// expectedSamples of them make their absence certain. With three, chance shows none once in twenty times; with ten, once in 20,000.
	expectedSamples = 10
)

// traits is how traffic behaves, as opposed to what its headers say.
type traits struct {
	totals
	senders   Senders
	sources   int  // in the samples
	dozens    bool // it is spread over more sources than a client gets bulk answers from
	recurring bool // the samples prove that flows recur; with few samples, senders are only presumed to have flows
	familiar  bool // most of it comes from a few networks that the baseline knows
	requested bool // outbound samples show that the targets ask for it
	novel     bool // a box separates it from the baseline
	suspect   bool // it has a shape that no transfer has, but too few sources to count as unwanted
	bulk      bool // its packets are large
	fullSize  bool // they are as large as transfers make them
	mayYield  bool // its protocol may have congestion control
	tcp       bool

	transactions bool // it may be queries or their answers, whose flows do not recur either
	connections  bool // most of it is TCP or QUIC
}

// kind says how much the traffic resembles legitimate use.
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

// traitsOf estimates the number of flows and networks from how often two samples share one, which does not depend on the sampling rate.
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

	// A few heavy networks must not make the many others pass for a transfer.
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

// mostlyLight reports whether most packets come from networks that each send less than one in manyNetworks of them.
func mostlyLight(networks map[netip.Prefix]float64, packets float64) bool {
	light := 0.0
	for _, own := range networks {
		if own*manyNetworks < packets {
			light += own
		}
	}
	return light > (1-causeShare)*packets
}

// withPorts replaces later fragments by the first ones, if there are any. Without ports, all datagrams of a source look like one flow.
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

// evidence is what outbound samples say about inbound traffic.
type evidence uint8

const (
	noEvidence evidence = iota // outbound traffic is not sampled, or too thinly
	unasked                    // the targets send next to nothing to these ports
	asked                      // they send requests or acknowledgements in proportion
)

// requests tells whether the targets have asked for answers from the points' source ports. It takes the usual answers for the usual
// requests, so that a busy resolver's queries do not vouch for a flood.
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
	// Hosts answer unexpected segments with resets, which ask for nothing.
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

// unacknowledged reports whether outbound samples show that the targets send nothing but resets to the points' main sources.
// Congestion control needs feedback, so this is no transfer, whatever it looks like.
func (d *derivation) unacknowledged(points []*point) bool {
	sources := map[netip.Addr]float64{}
	for _, p := range points {
		sources[p.Src] += p.gain
	}
	heavy := func(source netip.Addr) bool { return sources[source]*manyNetworks > 1 } // unlike the usual clients of the same service
	points = filter(points, func(p *point) bool { return heavy(p.Src) })
	replies := filter(d.outbound, func(p *point) bool { return heavy(p.Dst) && p.ports() && p.TCPFlags&flowspec.RST == 0 })
	// A long flow has one record, which may be yet to come, and the way out may be sampled more thinly.
	records := float64(len(points))
	if sent := sum(d.outbound).rate.Packets; sent > 0 {
		records = min(records, float64(len(d.outbound))*sum(points).rate.Packets/sent)
	}
	return d.BothDirections && len(replies) == 0 && fewReplies*records >= expectedSamples
}
