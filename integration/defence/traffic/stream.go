package traffic

import (
	"cmp"
	"errors"
	"math"
	"net/netip"
)

const (
	mtu        = 1500
	ipv4Header = 20
	ipv6Extra  = 20 // extra bytes of an IPv6 header
	// hostsBelowLink is the number of addresses in a /24 that precede the link's prefix.
	hostsBelowLink = 252
	// Day is the period of the daily traffic cycle, in seconds.
	Day = 86400
	// bulkLength is the minimum mean packet length for a stream to count as a bulk transfer, whose
	// replies are only acknowledgements.
	bulkLength  = 600
	echoRequest = 8
	// crowdPeers is the minimum number of sources for a surge to count as a flash crowd, unless its
	// scenario keys override that. The measured flash crowds had this many sources.
	crowdPeers = 250
)

// Packet holds the header fields of one simulated packet.
type Packet struct {
	Source, Destination         netip.Addr
	SourcePort, DestinationPort uint16
	Length                      uint16 // IP packet length in bytes
	Offset                      uint16 // fragment offset in units of 8 bytes
	Protocol                    uint8
	Flags                       uint8
	ICMPType                    uint8
	Fragment                    uint8
	Outbound                    bool
	Ingress                     uint8 // index of the ingress router
}

// Has reports whether the packet carries a header of the given protocol. Non-initial fragments
// carry none.
func (p *Packet) Has(protocol uint8) bool { return p.Protocol == protocol && p.Offset == 0 }

// Kind classifies a stream as normal traffic, a surge or an attack.
type Kind int

// The kinds of streams. Usual (normal) traffic and surges are legitimate.
const (
	Usual Kind = iota
	Surge
	Attack
)

// streamSpec holds the keys of a stream in a scenario file. README.md explains them.
type streamSpec struct {
	Service, Vector, Like, To       string
	PPS, Mbps                       float64
	Proto, Sport, Dport, Flags, Len distribution
	ICMP                            distribution
	Peers, Nets, Flows, Life        int
	After, Until, Stagger           int
	Ramp, Curve                     float64
	Pulse, Moves                    [2]int
	Out                             *float64
	Adapts, Crowd                   *bool
}

func defaultStream() table {
	return table{
		"sport": "1024-65535", "dport": "1024-65535", "flags": "ack*4 ack+psh", "icmp": echoRequest, "to": "hosts",
		"life": 30, "until": math.MaxInt32 / 2, "ramp": 3, "curve": 1, "pulse": []int{1, 0},
	}
}

// Stream generates the packets of one service or attack vector toward one customer.
type Stream struct {
	Kind       Kind
	Name       string // name of the service or vector
	Target     netip.Prefix
	Start, End int // seconds of the run
	MeanLength float64
	Replies    float64 // outbound packets per arriving packet
	// Adapts is true if the senders slow down when they lose packets.
	Adapts bool
	// Crowd is true if new senders keep arriving, so that the total rate hardly drops under loss.
	Crowd bool
	Seed  Random

	options      Options
	spec         streamSpec
	pps          float64
	maxFragments int // number of fragments of the longest packet
	// peerSeed generates the peers' addresses. It depends on Name, so that a surge comes from the
	// same networks as its service.
	peerSeed Random
	ipv6     bool
}

func (s *Scenario) newStream(kind Kind, spec streamSpec, target netip.Prefix, options Options, random *Random) (*Stream, error) {
	if spec.Proto == nil || spec.Len == nil || spec.PPS+spec.Mbps <= 0 {
		return nil, errors.New("a stream needs proto, len, and pps or mbps")
	}
	if spec.Life < 1 || spec.Pulse[0] < 1 || spec.Ramp <= 0 {
		return nil, errors.New("life, pulse and ramp must be positive")
	}
	begin := s.Start + len(s.Customers)*spec.Stagger
	stream := &Stream{
		Kind: kind, Name: cmp.Or(spec.Vector, spec.Service), Target: target,
		Start: begin + spec.After, End: begin + spec.Until,
		Seed: Random(random.Uint64()), spec: spec, options: options, ipv6: target.Addr().Is6(),
		maxFragments: (spec.Len.highest()-ipv4Header-1)/(mtu-ipv4Header) + 1,
	}
	if stream.ipv6 && stream.maxFragments > 1 {
		return nil, errors.New("IPv6 fragments are not modelled")
	}
	stream.peerSeed = Seeded(options.Seed, s.Name, stream.Name)
	const draws = 2000
	for range draws {
		var p Packet
		stream.drawSize(&p, random)
		stream.MeanLength += float64(p.Length) / draws
	}
	stream.pps = cmp.Or(spec.Mbps*1e6/8/stream.MeanLength, spec.PPS) * (0.85 + 0.3*random.Float())
	if !options.ICMPTypes {
		stream.spec.ICMP = distribution{{echoRequest, echoRequest, 1}}
	}
	if options.Outbound {
		stream.Replies = stream.replyRatio()
	}
	if options.Adaptive {
		stream.Adapts = stream.hasCongestionControl()
		stream.Crowd = stream.isFlashCrowd()
	}
	return stream, nil
}

// replyRatio returns the number of outbound packets per inbound packet, as set by the key "out".
// The default is 0 for attacks, 0.5 for bulk transfers and 1 otherwise.
func (s *Stream) replyRatio() float64 {
	switch {
	case s.spec.Out != nil:
		return *s.spec.Out
	case s.Kind == Attack:
		return 0
	case s.MeanLength >= bulkLength:
		return 0.5
	}
	return 1
}

// hasCongestionControl reports whether the senders slow down under loss, as set by the key
// "adapts". The default is true for legitimate TCP and QUIC connections.
func (s *Stream) hasCongestionControl() bool {
	if s.spec.Adapts != nil {
		return *s.spec.Adapts
	}
	const https = 443
	quic := s.spec.Sport[0].low == https || s.spec.Dport[0].low == https
	controlled := s.spec.Proto[0].low == TCP || quic
	return s.Kind != Attack && s.spec.Flows > 0 && controlled
}

// isFlashCrowd reports whether the stream is a flash crowd, as set by the key "crowd". The default is
// true for a surge with at least crowdPeers sources that does not set the key "adapts".
func (s *Stream) isFlashCrowd() bool {
	if s.spec.Crowd != nil {
		return *s.spec.Crowd
	}
	return s.Kind == Surge && s.spec.Adapts == nil && s.spec.Peers >= crowdPeers
}

// FlowSeconds returns the lifetime of the stream's flows. It returns 0 if each packet is a new flow.
func (s *Stream) FlowSeconds() float64 {
	if s.spec.Flows == 0 {
		return 0
	}
	return float64(s.spec.Life)
}

// AnswersOwnHandshakes reports whether the stream consists of the SYN-ACKs that answer the
// customer's own connection attempts.
func (s *Stream) AnswersOwnHandshakes() bool {
	return s.Kind != Attack && s.spec.Proto[0].low == TCP && s.spec.Flags[0].low == SYN|ACK
}

// Active reports whether the stream sends packets in the given second.
func (s *Stream) Active(second int) bool {
	if s.Kind == Usual {
		return true
	}
	on := s.spec.Pulse[0]
	off := s.spec.Pulse[1]
	return s.Start <= second && second < s.End && (second-s.Start)%(on+off) < on
}

// Rate returns the nominal number of packets in the given second, before any back-off. It includes
// a slow oscillation and random noise. Negative seconds are the history before the run, in which
// normal traffic drops at night.
func (s *Stream) Rate(second int) float64 {
	if !s.Active(second) {
		return 0
	}
	rate := s.pps
	if s.Kind != Usual {
		rate *= math.Pow(min(1, float64(second-s.Start+1)/s.spec.Ramp), s.spec.Curve)
	}
	if second < 0 || (s.options.Daily && s.Kind == Usual) {
		night := cmp.Or(s.options.Night, DefaultNight)
		rate *= (1+night)/2 + (1-night)/2*math.Cos(2*math.Pi*float64(second)/Day)
	}
	swell := 1 + 0.12*math.Sin(float64(second)/float64(8+s.Seed%13)+float64(s.Seed%97))
	noise := s.Seed.Fork(second)
	return rate * swell * math.Exp(0.08*noise.standardNormal())
}

// sourceNetwork returns the stream's source network with the given number, a /22 or a /48.
func (s *Stream) sourceNetwork(number int) netip.Prefix {
	bits := 22
	if s.ipv6 {
		bits = 48
	}
	random := s.peerSeed.Fork(-1 - number)
	return netip.PrefixFrom(random.publicAddress(s.ipv6), bits).Masked()
}

func (s *Stream) peerAddress(number int) netip.Addr {
	random := s.peerSeed.Fork(number)
	if s.spec.Nets == 0 {
		return random.publicAddress(s.ipv6)
	}
	return random.addressIn(s.sourceNetwork(number % s.spec.Nets))
}

// sourcePrefixes returns the stream's source networks, or the addresses of its peers if it has no
// networks.
func (s *Stream) sourcePrefixes() (sources []netip.Prefix) {
	for number := range s.spec.Nets {
		sources = append(sources, s.sourceNetwork(number))
	}
	if len(sources) > 0 {
		return sources
	}
	for number := range s.spec.Peers {
		peer := s.peerAddress(number)
		sources = append(sources, netip.PrefixFrom(peer, peer.BitLen()))
	}
	return sources
}

// Draw returns a random packet of the stream for the given second.
func (s *Stream) Draw(random *Random, second int) Packet {
	var p Packet
	if s.spec.Flows > 0 {
		u := random.Float()
		// Squaring gives a few flows a large share of the packets.
		slot := int(float64(s.spec.Flows) * u * u)
		generation := int(math.Floor(float64(second+slot*7) / float64(s.spec.Life)))
		flow := s.Seed.Fork(slot).Fork(generation)
		s.drawFiveTuple(&p, &flow)
	} else {
		s.drawFiveTuple(&p, random)
	}
	s.drawSize(&p, random)
	p.Ingress = s.options.Ingress.routerFor(p.Source)
	switch {
	case p.Has(TCP):
		p.Flags = uint8(s.spec.Flags.draw(random))
	case p.Has(UDP):
	case p.Has(ICMP):
		p.ICMPType = uint8(s.spec.ICMP.draw(random))
		fallthrough
	default:
		p.SourcePort = 0
		p.DestinationPort = 0
	}
	return p
}

func (s *Stream) drawFiveTuple(p *Packet, random *Random) {
	if s.spec.Peers > 0 {
		u := random.Float()
		p.Source = s.peerAddress(int(float64(s.spec.Peers) * u * math.Sqrt(u)))
	} else {
		p.Source = random.publicAddress(s.ipv6)
	}
	if s.Target.Addr().BitLen()-s.Target.Bits() == 8 {
		p.Destination = withHostBits(s.Target.Addr(), 0, uint64(random.Below(hostsBelowLink)))
	} else {
		p.Destination = random.addressIn(s.Target)
	}
	p.Protocol = uint8(s.spec.Proto.draw(random))
	p.SourcePort = uint16(s.spec.Sport.draw(random))
	p.DestinationPort = uint16(s.spec.Dport.draw(random))
}

// drawSize sets the length and the fragment fields of p. For an IPv4 datagram that exceeds the MTU,
// p becomes a random one of its fragments.
func (s *Stream) drawSize(p *Packet, random *Random) {
	const payload = mtu - ipv4Header
	var length, piece, rest int
	for rest <= 0 {
		length = max(s.spec.Len.draw(random), ipv4Header+1)
		piece = random.Below(s.maxFragments)
		rest = length - ipv4Header - piece*payload
	}
	switch {
	case s.ipv6 && s.Kind != Attack:
		length = min(mtu, length+ipv6Extra)
	case s.ipv6:
	case length <= mtu:
		if random.Float() < 0.8 {
			p.Fragment = DontFragment
		}
	case piece == 0:
		length = mtu
		p.Fragment = FirstFragment
	default:
		length = ipv4Header + min(rest, payload)
		p.Offset = uint16(piece * payload / 8)
		p.Fragment = LaterFragment
		if rest <= payload {
			p.Fragment |= LastFragment
		}
	}
	p.Length = uint16(length)
}

// DrawReply returns a random packet that the customer sends in response to the stream.
func (s *Stream) DrawReply(random *Random, second int) Packet {
	in := s.Draw(random, second)
	for in.Offset > 0 {
		in = s.Draw(random, second)
	}
	out := Packet{
		Source: in.Destination, Destination: in.Source, SourcePort: in.DestinationPort, DestinationPort: in.SourcePort,
		Protocol: in.Protocol, Outbound: true, Ingress: in.Ingress, Length: uint16(60 + random.Below(60)),
	}
	if in.Protocol == ICMP && in.ICMPType != echoRequest {
		out.ICMPType = echoRequest
	}
	if in.Protocol == TCP {
		s.setTCPReplyFields(&in, &out, random)
	}
	if s.ipv6 {
		out.Length = min(mtu, out.Length+ipv6Extra)
	}
	return out
}

func (s *Stream) setTCPReplyFields(in, out *Packet, random *Random) {
	out.Length = 60
	switch {
	case in.Flags == SYN:
		out.Flags = SYN | ACK
	case s.Kind == Attack:
		out.Flags = RST
		out.Length = 40
	case in.Flags == SYN|ACK, in.Flags == RST|ACK:
		out.Flags = SYN
	case s.MeanLength >= bulkLength, random.Float() < 0.3:
		out.Flags = ACK
		out.Length = 52
	default:
		out.Flags = ACK
		out.Length = mtu
	}
}
