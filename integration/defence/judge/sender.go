package judge

import (
	"slices"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

// The response to packet loss is fitted to Linux TCP on a shaped line. TestBackOffMatchesRealTCP has the measurements.
const (
	// halvingLoss is the loss at which a mix of connections has given up half of what it can.
	halvingLoss = 0.12
	// residualPace is the share that is sent under any loss: new connections and retransmissions.
	residualPace = 0.12
	// crowdLoss is the loss up to which new visitors and retransmissions make up for all that a crowd's connections yield.
	crowdLoss = 0.5
	// convergence is the part of the way to the new rate that senders go in a second. With more, the model oscillates.
	convergence = 0.25
	// stalledPace is the share of their rate that failed connections still send.
	stalledPace = 0.04
)

// With strict back-off, senders keep the loss near zero, as fast connections on long paths do. These values are assumed.
const (
	strictLoss     = 0.01 // is tolerated
	strictDecrease = 0.95 // of what arrived
	strictResidual = 0.02 // retransmissions
	strictGrowth   = 1.05 // in a second without loss
	strictStep     = 0.02 // is added to that
)

// The kinds of packets. A connection needs at least one of each kind that its stream has, except for the optional ones.
const (
	optional = iota
	handshake
	acknowledgement
	shortSegment
	fullSegment
	packetKinds
)

const (
	// longestACK is the IP length of an acknowledgement with timestamps and a SACK block, over IPv6.
	longestACK = 84
	// shortestFullSegment is the size to which QUIC pads its first packet (RFC 9000 section 14.1).
	shortestFullSegment = 1200
	quicPort            = 443
)

// kindOf classifies a packet. TCP retransmits a segment as it was, so a discard takes every copy.
// QUIC puts lost data into new packets, and depends only on those of full size.
func kindOf(p *traffic.Packet) int {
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

// meteredStream is a stream, and what the rules and the line do to it.
type meteredStream struct {
	*traffic.Stream
	customer, service int
	rules             Table  // that touch its target
	paths             []load // for each packet of the stream; nil if they must be drawn again

	discarded float64 // the share of its packets that discards match
	failed    float64 // the share of its connections that need such a packet; 0 unless its senders adapt
	pace      float64 // the share of their rate that the other connections send
	rate      float64 // packets that the senders want to send in this second
	arrives   float64 // the share of them that reaches the customer
}

// drawPaths finds out which rules act on which share of the packets, and how many connections the discards break.
func (s *meteredStream) drawPaths(period, draws int) {
	s.discarded = 0
	s.failed = 0
	if len(s.rules) == 0 {
		s.paths = []load{{offered: Amount{1, s.MeanLength}}}
		return
	}
	random := traffic.Seeded("judge", s.Seed, period)
	var path Table
	var drawn, discarded [packetKinds]float64
	for n := range draws {
		p := s.Draw(&random, period*redrawSeconds+n%redrawSeconds)
		path = s.rules.appendPath(path[:0], &p)
		i := slices.IndexFunc(s.paths, func(l load) bool { return l.ingress == p.Ingress && slices.Equal(l.path, path) })
		if i < 0 {
			i = len(s.paths)
			s.paths = append(s.paths, load{path: slices.Clone(path), ingress: p.Ingress})
		}
		s.paths[i].offered.add(Amount{1, float64(p.Length)}, 1/float64(draws))
		drawn[kindOf(&p)]++
		if path.discards() {
			discarded[kindOf(&p)]++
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

// surviving returns the share of the packets outside all discards that belong to working connections.
func (s *meteredStream) surviving() float64 {
	if s.failed <= s.discarded {
		return 1
	}
	return (1 - s.failed) / (1 - s.discarded)
}

// sent returns the share of the stream's rate that reaches the ingress routers.
func (s *meteredStream) sent() float64 { return (1-s.failed)*s.pace + s.failed*stalledPace }

// react sets the pace of the next second from the loss that working connections had in policers and on the line.
func (s *meteredStream) react(strict bool) {
	if s.rate == 0 {
		s.arrives = 1
		return
	}
	if !s.Adapts || s.failed == 1 {
		return
	}
	loss := max(0, 1-s.arrives/(s.pace*(1-s.failed)))
	switch {
	case !strict:
		s.pace += convergence * (s.steadyPace(loss) - s.pace)
	case loss > strictLoss:
		s.pace = max(s.pace*(1-loss)*strictDecrease, strictResidual)
	default:
		s.pace = min(1, s.pace*strictGrowth+strictStep)
	}
}

// steadyPace returns the share of their rate that the senders keep up under a lasting loss.
func (s *meteredStream) steadyPace(loss float64) float64 {
	if s.Crowd {
		return max(residualPace, min(1, (1-loss)/(1-crowdLoss)))
	}
	severity := loss / halvingLoss
	return residualPace + (1-residualPace)/(1+severity*severity)
}
