package signature

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/policy/attack"
)

// IP lengths. They allow for the IPv6 header, so that one value serves both families.
const (
	// longestNTP is a time answer with a message authentication code (RFC 5905 section 7.3).
	longestNTP = 40 + 8 + 48 + 24
	// longestDNS is the longest answer over UDP that RFC 9715 recommends, 1,400 octets, with an IPv4 header.
	longestDNS = 20 + 8 + 1400
	// longestPing is above the echo requests of monitoring and surveys, which send some dozen octets.
	longestPing = 512
	// fullPacket is the length from which a packet without fragment bits may be a first fragment.
	fullPacket = 1400
)

// TCP header lengths of a handshake.
const (
	bareHandshake    = 20 + 4  // operating systems offer more than the maximum segment size
	longestHandshake = 20 + 40 // all options, and no payload
)

// mostly is the share from which a property is taken to hold for a whole kind of traffic.
const mostly = 0.8

// Suspect reports whether a packet has a shape that nobody wants in volume. It is cheap, and serves triggers; a derivation also
// looks at the senders, the customer's declared services and the outbound traffic.
func Suspect(s *Sample) bool {
	return s.amplified() || s.oversizeDNS() || s.invalidTCP() || s.largePing()
}

// amplified reports whether a packet is the answer of an amplifier that is not used across the Internet, or a long NTP answer.
func (s *Sample) amplified() bool {
	if s.Protocol != protoUDP || !s.ports() {
		return false
	}
	switch amplifiers()[s.SrcPort] {
	case "", attack.VectorRDPAmplification, attack.VectorDNSAmplification:
		return false
	case attack.VectorNTPAmplification:
		return s.shortest() > longestNTP
	default:
		return true
	}
}

func (s *Sample) dnsAnswer() bool {
	return s.Protocol == protoUDP && s.ports() && amplifiers()[s.SrcPort] == attack.VectorDNSAmplification
}

func (s *Sample) oversizeDNS() bool {
	return s.dnsAnswer() && (s.shortest() > longestDNS || s.Fragment&flowspec.FirstFragment != 0)
}

func (s *Sample) largePing() bool {
	echoRequest := uint8(8)
	if s.Dst.Is6() {
		echoRequest = 128
	}
	// Many flow exporters leave the type at 0.
	untyped := s.NoFragmentInfo && (s.ICMPType == 0 || s.ICMPType == echoRequest+1)
	mayBeEchoRequest := s.ICMPType == echoRequest || untyped
	return s.icmp() && mayBeEchoRequest && s.shortest() > longestPing
}

// invalidTCP reports whether no TCP stack sends such a segment: a SYN without options or with a payload, or impossible flags.
func (s *Sample) invalidTCP() bool {
	if s.Protocol != protoTCP || !s.ports() || s.Unknown.Has(missingfields.TCPFlags) {
		return false
	}
	flags := s.TCPFlags & tcpFlags
	switch {
	case flags == flowspec.SYN:
		bare := s.Length <= s.ipHeader()+bareHandshake && !s.Unknown.Has(missingfields.Length)
		return bare || s.shortest() > s.ipHeader()+longestHandshake
	case flags == flowspec.RST:
		return false
	case s.Count > 1 && flags&(flowspec.SYN|flowspec.RST) != 0: // the union of a whole connection's flags
		return false
	case flags&flowspec.ACK == 0:
		return true
	case flags&flowspec.URG != 0: // applications should not use it (RFC 6093 section 5), and none does in volume
		return s.Count == 1
	}
	return flags&flowspec.SYN != 0 && flags&(flowspec.FIN|flowspec.RST) != 0
}

// startsFragments reports whether later fragments may follow the packet.
func (s *Sample) startsFragments() bool {
	if s.NoFragmentInfo {
		return !s.laterFragment() && s.Length >= fullPacket
	}
	return s.Fragment&flowspec.FirstFragment != 0
}

// markUnwanted marks the excess that nobody wants. Each kind is judged as a whole: the long answers of a busy resolver, taken alone,
// would look like amplification.
func markUnwanted(excess []*point, declared []flowspec.Match, requests func([]*point) evidence) {
	undeclared := filter(excess, func(p *point) bool { return !matchesAny(declared, p) })
	mark := func(points []*point) {
		for _, p := range points {
			p.unwanted = true
		}
	}
	fromMany := func(points []*point) bool { return countSources(points) > manyReflectors }

	mark(filter(undeclared, (*point).invalidTCP))
	if pings := filter(undeclared, (*point).largePing); fromMany(pings) {
		mark(pings)
	}
	if answers := filter(undeclared, (*point).amplified); fromMany(answers) && requests(answers) != asked {
		mark(answers)
	}
	if answers := filter(undeclared, (*point).dnsAnswer); fromMany(answers) {
		said := requests(answers)
		oversize := share(answers, (*point).oversizeDNS) > floodShare // a resolver gets hardly any
		if said == unasked || (oversize && said != asked) {
			mark(answers)
		}
	}
	synAck := func(p *point) bool { return p.handshake() == flowspec.SYN|flowspec.ACK }
	if answers := filter(undeclared, synAck); fromMany(answers) && requests(answers) == unasked {
		mark(answers)
	}

	// Later fragments have no ports, and go with the first ones.
	first := filter(excess, (*point).startsFragments)
	for _, protocol := range []uint8{protoUDP, protoICMP, protoICMPv6} {
		ofProtocol := filter(first, func(p *point) bool { return p.Protocol == protocol })
		if majority(ofProtocol, func(p *point) bool { return p.unwanted }) {
			mark(filter(undeclared, func(p *point) bool { return p.laterFragment() && p.Protocol == protocol }))
		}
	}
}

// sparePolling unmarks the answers of amplifiers while they are many packets but few bits. Without a baseline, they cannot be told
// from those of devices that the customer has always polled.
func sparePolling(excess []*point, threshold Rate) {
	answers := filter(excess, func(p *point) bool { return p.unwanted && p.Protocol == protoUDP })
	if sum(answers).rate.Bits >= threshold.Bits {
		return
	}
	for _, p := range answers {
		p.unwanted = false
	}
}

// withoutUnwanted returns a baseline without the traffic that nobody wants, so that neither scans nor a weak probe become a service.
// What the customer declares stays, and so do sources that keep sending, such as devices that are polled by SNMP.
func withoutUnwanted(points []*point, declared []flowspec.Match, seconds float64) []*point {
	suspect := func(p *point) bool {
		scan := p.invalidTCP() && (p.handshake() == 0 || p.Length <= p.ipHeader()+20)
		return (p.amplified() || scan) && !matchesAny(declared, p)
	}
	periods := map[uint16]period{} // by source port, of the samples whose sender was seen before
	seen := map[flowKey]bool{}
	for _, p := range filter(points, (*point).amplified) {
		sender := flowKey{src: p.Src, srcPort: p.SrcPort}
		if seen[sender] || p.Count > 1 {
			periods[p.SrcPort] = periods[p.SrcPort].with(p)
		}
		seen[sender] = true
	}
	drop := func(p *point) bool {
		repeats := periods[p.SrcPort]
		steady := p.Protocol == protoUDP && repeats.length() > min(seconds/2, longestBurst)
		return suspect(p) && !steady
	}
	var first, dropped float64
	for _, p := range points {
		flagged := p.Protocol == protoUDP && p.Fragment&flowspec.FirstFragment != 0
		if flagged || (p.amplified() && p.startsFragments()) {
			first += p.rate.Packets
			if drop(p) {
				dropped += p.rate.Packets
			}
		}
	}
	dropFragments := dropped > first/2
	return slices.DeleteFunc(slices.Clone(points), func(p *point) bool {
		orphanedFragment := dropFragments && p.Protocol == protoUDP && p.laterFragment()
		return drop(p) || orphanedFragment
	})
}

const (
	// steadyShare is the part of a baseline's time over which traffic must be spread to count as recurring.
	steadyShare = 1.0 / 3
	// longestBurst is the time, in seconds, after which traffic counts as a service even if it has come only once.
	longestBurst = 600
	// burstSamples is how many samples show a burst. Ten samples of steady traffic fall into a third of the time once in 2,000 cases.
	burstSamples = 10
	// stillRunning is how close to the end of the baseline, in seconds, traffic must have been seen to count as going on.
	stillRunning = 5
)

// period is the time over which some samples are spread.
type period struct {
	first, last float64
	samples     int
	undated     bool
}

func (r period) with(p *point) period {
	if r.samples == 0 {
		r.first = p.First
	}
	r.first = min(r.first, p.First)
	r.last = max(r.last, p.Last)
	r.undated = r.undated || p.Last == 0
	r.samples++
	return r
}

func (r period) length() float64 { return r.last - r.first }

// dropBursts removes traffic that came briefly and has ended: a service must recur over time, or a few probes could plant one.
func (b *baseline) dropBursts(declared []flowspec.Match, w *Window) {
	const (
		// slots divide the window, to measure for how long each service was present.
		slots = 30
		// longestSlot, in seconds, keeps one probe in a long window from counting as a long presence.
		longestSlot = 60
		// samplesPerSlot is the least density that shows a burst: sparser steady traffic leaves most slots empty too.
		samplesPerSlot = 3
	)
	slotTime := min(w.Seconds/slots, longestSlot)
	type slot struct {
		*service
		number int
	}
	occupied := map[slot]bool{}
	present := map[*service]int{}
	periods := map[*service]period{}
	end := w.End
	for _, p := range b.points {
		s := p.service
		periods[s] = periods[s].with(p)
		end = max(end, p.Last)
		first := int(max(p.First, p.Last-longestBurst) / slotTime)
		for number := int(p.Last / slotTime); number >= first && float64(present[s])*slotTime <= longestBurst; number-- {
			if !occupied[slot{s, number}] {
				occupied[slot{s, number}] = true
				present[s]++
			}
		}
	}
	brief := min(steadyShare*w.Seconds, longestBurst)
	b.points = filter(b.points, func(p *point) bool {
		s := p.service
		seen := periods[s]
		once := seen.length() < brief
		seldom := float64(present[s])*slotTime < brief && seen.samples >= samplesPerSlot*present[s]
		ended := seen.last < end-stillRunning
		conclusive := seen.samples >= burstSamples && !seen.undated
		shortLived := once || seldom
		burst := conclusive && shortLived && ended
		return !burst || matchesAny(declared, p)
	})
}
