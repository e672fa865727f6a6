package signature

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// A discard rule also drops every retransmission. It therefore breaks each connection that depends
// on one matched packet, however small a share of the traffic those packets are. This file
// estimates how many connections break.

// quicPort is the UDP port of HTTP/3.
const quicPort = 443

// HasCongestionControl reports whether the packet appears to belong to a connection with congestion control:
// established TCP, or QUIC.
func (s *Sample) HasCongestionControl() bool {
	if s.Protocol == protoTCP {
		return s.mayBeEstablishedTCP()
	}
	return s.hasPortHeader() && (s.SrcPort == quicPort || s.DstPort == quicPort)
}

// mayBeTunnel reports whether the packet may belong to a site-to-site VPN: it is ESP, or UDP with
// the same user port at both ends, as with WireGuard.
func (s *Sample) mayBeTunnel() bool {
	if s.Protocol == protoESP {
		return true
	}
	sameUserPort := s.SrcPort == s.DstPort && s.SrcPort >= firstUserPort
	return s.Protocol == protoUDP && s.hasPortHeader() && sameUserPort
}

// HasTunnelHeader is like mayBeTunnel, but also accepts the other protocols that encapsulate IP
// packets, and the customary UDP ports of tunnels at either end.
func (s *Sample) HasTunnelHeader() bool {
	const ipInIP, ipv6InIP = 4, 41
	const openVPN, l2tp, espInUDP, vxlan, geneve, wireGuard = 1194, 1701, 4500, 4789, 6081, 51820
	if s.Protocol == protoUDP && s.hasPortHeader() {
		ports := []uint16{openVPN, l2tp, espInUDP, vxlan, geneve, wireGuard}
		return s.mayBeTunnel() || slices.Contains(ports, s.SrcPort) || slices.Contains(ports, s.DstPort)
	}
	return slices.Contains([]uint8{protoESP, protoGRE, ipInIP, ipv6InIP}, s.Protocol)
}

// mayBeEstablishedTCP reports whether the packet may be a segment of an established TCP connection.
func (s *Sample) mayBeEstablishedTCP() bool {
	acknowledges := s.TCPFlags&flowspec.ACK != 0 || s.Unknown.Has(missingfields.TCPFlags)
	isSegment := s.Protocol == protoTCP && s.hasPortHeader()
	return isSegment && acknowledges && s.handshakeFlags() == 0
}

// essentialPackets returns synthetic packets that a connection similar to the given sample needs in
// order to start. The index i selects among the typical sizes. Such packets may be too rare to be
// sampled: a file server receives one full-sized segment, the TLS ClientHello, for thousands of
// acknowledgements.
func essentialPackets(like *annotatedSample, i int) []*annotatedSample {
	packet := func(length uint32, flags uint16) *annotatedSample {
		p := *like
		p.Length = length
		p.TCPFlags = flags
		p.Unknown = 0
		p.LengthSlack = 0
		p.Fragment = 0
		return &p
	}
	if like.Protocol == protoUDP {
		// QUIC Initial datagrams are padded to at least 1,200 octets (RFC 9000 section 14.1).
		initials := [...]uint32{1200, 1250, 1252, 1350}
		return []*annotatedSample{packet(like.ipHeaderLength()+8+initials[i%len(initials)], 0)}
	}
	// MTUs of Ethernet, PPPoE and tunnels.
	mtus := [...]uint32{1500, 1500, 1500, 1500, 1500, 1492, 1480, 1420, 1400, 1280}
	// Without and with TCP timestamps.
	headers := [...]uint32{20, 32, 32}
	return []*annotatedSample{packet(mtus[i%len(mtus)], flowspec.ACK), packet(like.ipHeaderLength()+headers[i%len(headers)], flowspec.ACK)}
}

// connectionModel models the TCP or QUIC connections of one service.
type connectionModel struct {
	samples []*annotatedSample
	// essential holds, for each modeled connection, the packets that it needs in order to start
	// (see essentialPackets).
	essential [][]*annotatedSample
	// meanPackets is the mean number of packets in a TCP connection. It is 0 if no handshake was
	// sampled.
	meanPackets float64
}

// connectionsByService returns a model for each service that carries TCP or QUIC connections. It
// computes the models on the first call and caches them.
func (b *baseline) connectionsByService() map[*service]*connectionModel {
	if b.connections != nil {
		return b.connections
	}
	b.connections = map[*service]*connectionModel{}
	for _, p := range b.samples {
		carriesConnections := p.HasCongestionControl() && (p.Protocol == protoTCP || p.service.port == quicPort)
		if !carriesConnections || p.service.stray {
			continue
		}
		if b.connections[p.service] == nil {
			b.connections[p.service] = &connectionModel{}
		}
		c := b.connections[p.service]
		c.samples = append(c.samples, p)
	}
	for s, c := range b.connections {
		for i := range modeledConnections {
			c.essential = append(c.essential, essentialPackets(c.samples[i*len(c.samples)/modeledConnections], i))
		}
		key := s.serviceKey
		key.handshake = flowspec.SYN
		if key.side == sourcePort {
			key.handshake |= flowspec.ACK
		}
		if opened := b.services[key]; opened != nil && opened.rate.Packets > 0 {
			c.meanPackets = s.rate.Packets / opened.rate.Packets
		}
	}
	return b.connections
}

// brokenShare returns the estimated share of the connections that break because they depend on a
// discarded packet.
func (c *connectionModel) brokenShare(discarded func(*annotatedSample) bool) float64 {
	failed := 0.0
	for _, packets := range c.essential {
		if len(filterSamples(packets, discarded)) > 0 {
			failed++
		}
	}
	var evidence, lost float64
	for _, p := range c.samples {
		closing := p.TCPFlags&(flowspec.RST|flowspec.FIN) != 0
		if p.assumed || closing {
			continue
		}
		// A rule on addresses or ports drops whole connections, which the loop above has already
		// counted.
		if discarded(p) && !discarded(essentialPackets(p, 0)[0]) {
			evidence += p.evidence
			lost += p.rate.Packets / p.service.rate.Packets
		}
	}
	if evidence < minBreakingSamples { // Any rule hits one or two samples by chance.
		lost = 0
	}
	return max(failed/modeledConnections, 1-math.Pow(1-min(lost, 1), c.meanPackets))
}

// sparesConnections reports whether discarding the matches breaks at most maxConnectionLoss of the
// connections of each service.
func (b *baseline) sparesConnections(matches []flowspec.Match) bool {
	for _, c := range b.connectionsByService() {
		if c.brokenShare(func(p *annotatedSample) bool { return matchesAny(matches, p) }) > maxConnectionLoss {
			return false
		}
	}
	return true
}

// servicesBrokenBy returns the services for which the discard rules break a clearly larger share of
// the connections than of the packets. For each such service, the outcome's field passes is the
// share of the undropped packets that belong to working connections.
func (b *baseline) servicesBrokenBy(rules *ruleChain) map[*service]packetOutcome {
	out := map[*service]packetOutcome{}
	for s, c := range b.connectionsByService() {
		var by uint64
		discarded := func(p *annotatedSample) bool {
			f := rules.outcomeFor(p.withReportedLength())
			if f.passes > 0 || f.redirected > 0 {
				return false
			}
			by = f.owner
			return true
		}
		packets := sumSamples(filterSamples(c.samples, discarded)).rate.worstShareOf(sumSamples(c.samples).rate)
		if broken := c.brokenShare(discarded); broken > packets+minExtraConnectionLoss {
			out[s] = packetOutcome{passes: (1 - broken) / (1 - packets), owner: by}
		}
	}
	return out
}
