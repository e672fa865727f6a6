package judge

import (
	"slices"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

// The senders' response to packet loss is fitted to Linux TCP on a shaped line.
// TestBackOffMatchesRealTCP contains the measurements.
const (
	// halvingLoss is the loss rate at which a mix of connections slows down halfway from its full
	// rate to residualPace.
	halvingLoss = 0.12
	// residualPace is the fraction of its rate that a stream sends under any loss, as new
	// connections and retransmissions.
	residualPace = 0.12
	// crowdLoss is the loss rate up to which new visitors and retransmissions fully compensate for
	// the back-off of a flash crowd's connections.
	crowdLoss = 0.5
	// convergence is the fraction of the difference from the new rate that senders close per
	// second. Higher values make the model oscillate.
	convergence = 0.25
	// stalledPace is the fraction of their rate that failed connections still send.
	stalledPace = 0.04
)

// With strict back-off, senders keep the loss near zero, as fast connections on long paths do.
// These values are assumptions, not measurements.
const (
	strictLoss     = 0.01 // loss rate that senders tolerate
	strictDecrease = 0.95 // new rate relative to delivered rate
	strictResidual = 0.02 // minimum pace, for retransmissions
	strictGrowth   = 1.05 // growth factor per second without loss
	strictStep     = 0.02 // additive growth per second
)

// The kinds of packets in a connection. For each kind that occurs in a connection's stream, a
// packet of that kind must get through, or the connection fails. Only the kind optional is exempt.
const (
	optional = iota
	handshake
	acknowledgement
	shortSegment
	fullSegment
	packetKinds
)

const (
	// longestACK is the IP length of an acknowledgement with timestamps and a SACK block, over
	// IPv6.
	longestACK = 84
	// shortestFullSegment is the size to which QUIC pads its first packet (RFC 9000 section 14.1).
	shortestFullSegment = 1200
	quicPort            = 443
)

// connectionPacketKind returns the role of p in its connection, such as handshake or fullSegment.
// TCP retransmits a segment unchanged, so a discard rule drops every copy. QUIC puts lost data into
// new packets, and depends only on full-size packets.
func connectionPacketKind(p *traffic.Packet) int {
	isTCP := p.Has(traffic.TCP)
	isQUIC := p.Has(traffic.UDP) && (p.SourcePort == quicPort || p.DestinationPort == quicPort)
	switch {
	case (isTCP || isQUIC) && p.Length >= shortestFullSegment:
		return fullSegment
	case !isTCP:
		return optional
	case p.Flags&traffic.SYN != 0:
		return handshake
	case p.Length <= longestACK:
		return acknowledgement
	}
	return shortSegment
}

// meteredStream is a stream together with the effect that the rules and the line have on it.
type meteredStream struct {
	*traffic.Stream
	customer, service int
	rules             Table // rules that overlap its target
	// paths holds the stream's average load per packet, with one entry for each combination of
	// ingress router and matching rules. It is nil if it must be estimated again.
	paths []trafficLoad

	// discarded is the fraction of the stream's packets that discard rules match.
	discarded float64
	// failed is the fraction of the stream's connections that need a discarded packet. It is 0
	// unless the senders adapt to loss.
	failed float64
	// pace is the fraction of their nominal rate that the working connections send.
	pace float64
	// opened is the fraction of the stream's traffic that exists because the customer's firewall
	// has admitted its flows.
	opened float64
	rate   float64 // nominal packets in the current second
	// arrives is the fraction of the nominal rate that reaches the customer.
	arrives float64
}

// estimateRuleShares draws packets to estimate which rules apply to which fraction of the stream,
// and how many of its connections the discard rules break.
func (s *meteredStream) estimateRuleShares(period, draws int) {
	s.discarded = 0
	s.failed = 0
	if len(s.rules) == 0 {
		s.paths = []trafficLoad{{offered: Amount{1, s.MeanLength}}}
		return
	}
	random := traffic.Seeded("judge", s.Seed, period)
	var path Table
	var drawn, discarded [packetKinds]float64
	for n := range draws {
		p := s.Draw(&random, period*redrawSeconds+n%redrawSeconds)
		path = s.rules.appendMatchingRules(path[:0], &p)
		i := slices.IndexFunc(s.paths, func(l trafficLoad) bool { return l.ingress == p.Ingress && slices.Equal(l.path, path) })
		if i < 0 {
			i = len(s.paths)
			s.paths = append(s.paths, trafficLoad{path: slices.Clone(path), ingress: p.Ingress})
		}
		s.paths[i].offered.add(Amount{1, float64(p.Length)}, 1/float64(draws))
		drawn[connectionPacketKind(&p)]++
		if path.hasDiscard() {
			discarded[connectionPacketKind(&p)]++
			s.discarded++
		}
	}
	s.discarded /= float64(draws)
	if !s.Adapts {
		return
	}
	s.failed = s.discarded
	for kind := handshake; kind < packetKinds; kind++ {
		s.failed = max(s.failed, discarded[kind]/max(drawn[kind], 1))
	}
}

// survivingShare returns the fraction of packets that belong to working connections, among the
// packets that no discard rule matches.
func (s *meteredStream) survivingShare() float64 {
	if s.failed <= s.discarded {
		return 1
	}
	return (1 - s.failed) / (1 - s.discarded)
}

// sentShare returns the fraction of the stream's nominal rate that reaches the ingress routers.
func (s *meteredStream) sentShare() float64 {
	return s.opened * ((1-s.failed)*s.pace + s.failed*stalledPace)
}

// adaptSendRateToLoss sets the pace for the next second from the loss that working connections suffered in
// policers and on the line.
func (s *meteredStream) adaptSendRateToLoss(strict bool) {
	if s.rate == 0 {
		s.arrives = 1
		return
	}
	if !s.Adapts || s.failed == 1 {
		return
	}
	loss := max(0, 1-s.arrives/(s.opened*s.pace*(1-s.failed)))
	switch {
	case !strict:
		s.pace += convergence * (s.steadyStateSendRate(loss) - s.pace)
	case loss > strictLoss:
		s.pace = max(s.pace*(1-loss)*strictDecrease, strictResidual)
	default:
		s.pace = min(1, s.pace*strictGrowth+strictStep)
	}
}

// steadyStateSendRate returns the fraction of their nominal rate that the senders maintain under sustained
// loss.
func (s *meteredStream) steadyStateSendRate(loss float64) float64 {
	if s.Crowd {
		return max(residualPace, min(1, (1-loss)/(1-crowdLoss)))
	}
	severity := loss / halvingLoss
	return residualPace + (1-residualPace)/(1+severity*severity)
}
