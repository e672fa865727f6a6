package signature

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/policy/attack"
)

// IP packet lengths, in octets. The same values are used for IPv4 and IPv6.
const (
	// maxNTPLength is the length of an NTP time response over IPv6 with a message authentication
	// code (RFC 5905 section 7.3).
	longestNTP = 40 + 8 + 48 + 24
	// maxDNSLength is the length of the longest DNS response over UDP that RFC 9715 recommends
	// (1,400 octets), with UDP and IPv4 headers.
	longestDNS = 20 + 8 + 1400
	// maxPingLength is an upper bound of the length of echo requests from monitoring systems and
	// Internet surveys, which send a few dozen octets.
	longestPing = 512
	// fullPacketLength is the length from which a packet counts as full-sized. If fragment bits are
	// not exported, such a packet may be a first fragment.
	fullPacket = 1400
)

// TCP header lengths of a handshake packet, in octets.
const (
	// bareHandshakeLength allows only for the maximum segment size option. Operating systems send
	// more options than that.
	bareHandshake    = 20 + 4
	longestHandshake = 20 + 40 // maximum options and no payload
)

// dominantShare is the share of some traffic above which a property is assumed to hold for all of
// it.
const mostly = 0.8

// Suspect reports whether the packet is of a kind that is not legitimate in volume: an amplifier
// response, an oversized DNS response, invalid TCP or a large ping. It is cheap enough for the
// detector's triggers. Derive also considers the senders, the customer's declared services and the
// outbound traffic.
func Suspect(s *Sample) bool {
	return s.amplified() || s.oversizeDNS() || s.invalidTCP() || s.largePing()
}

// isAmplified reports whether the packet is a response from an amplifier whose protocol is not used
// across the Internet, or an oversized NTP response.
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

// isInvalidTCP reports whether the packet is a TCP segment that normal stacks do not send: a SYN
// with too few options or with a payload, a segment with URG, or an impossible combination of
// flags.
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
	case s.Count > 1 && flags&(flowspec.SYN|flowspec.RST) != 0:
		// The record may hold the union of the flags of a whole connection.
		return false
	case flags&flowspec.ACK == 0:
		return true
	case flags&flowspec.URG != 0:
		// Applications should not use URG (RFC 6093 section 5), and none does so in volume.
		return s.Count == 1
	}
	return flags&flowspec.SYN != 0 && flags&(flowspec.FIN|flowspec.RST) != 0
}

// mayBeFirstFragment reports whether the packet may be the first fragment of a datagram. If
// fragment bits are not exported, any full-sized packet may be.
func (s *Sample) startsFragments() bool {
	if s.NoFragmentInfo {
		return !s.laterFragment() && s.Length >= fullPacket
	}
	return s.Fragment&flowspec.FirstFragment != 0
}

// markUnwanted sets the unwanted flag on the excess samples that are not legitimate in volume,
// except for declared services. It evaluates each kind of traffic as a whole, because the long
// responses to a busy resolver would look like amplification on their own.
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
		// A resolver receives hardly any oversized responses.
		oversize := share(answers, (*point).oversizeDNS) > floodShare
		if said == unasked || (oversize && said != asked) {
			mark(answers)
		}
	}
	synAck := func(p *point) bool { return p.handshake() == flowspec.SYN|flowspec.ACK }
	if answers := filter(undeclared, synAck); fromMany(answers) && requests(answers) == unasked {
		mark(answers)
	}

	// Non-initial fragments have no ports, so they are classified like most first fragments of
	// their protocol.
	first := filter(excess, (*point).startsFragments)
	for _, protocol := range []uint8{protoUDP, protoICMP, protoICMPv6} {
		ofProtocol := filter(first, func(p *point) bool { return p.Protocol == protocol })
		if majority(ofProtocol, func(p *point) bool { return p.unwanted }) {
			mark(filter(undeclared, func(p *point) bool { return p.laterFragment() && p.Protocol == protocol }))
		}
	}
}

// unmarkPollingResponses clears the unwanted flag on UDP samples if their total bit rate is below
// the threshold, even if their packet rate is high. Without a baseline, such amplifier responses
// cannot be distinguished from those of devices that the customer polls regularly.
func sparePolling(excess []*point, threshold Rate) {
	answers := filter(excess, func(p *point) bool { return p.unwanted && p.Protocol == protoUDP })
	if sum(answers).rate.Bits >= threshold.Bits {
		return
	}
	for _, p := range answers {
		p.unwanted = false
	}
}

// withoutUnwanted returns the baseline samples without amplification traffic and TCP scans, so that
// neither a scan nor a weak trial attack becomes a service. It keeps the declared services, and
// amplifier ports whose sources keep sending, such as devices that are polled by SNMP.
func withoutUnwanted(points []*point, declared []flowspec.Match, seconds float64) []*point {
	suspect := func(p *point) bool {
		scan := p.invalidTCP() && (p.handshake() == 0 || p.Length <= p.ipHeader()+20)
		return (p.amplified() || scan) && !matchesAny(declared, p)
	}
	// periods holds, for each source port, the time spread of the samples from recurring senders.
	periods := map[uint16]period{}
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
	// steadyShare is the share of a baseline's duration over which traffic must be spread to count
	// as a service rather than a burst.
	steadyShare = 1.0 / 3
	// maxBurstSeconds is the duration after which traffic counts as a service, even if it has
	// occurred only once.
	longestBurst = 600
	// minBurstSamples is the number of samples needed to recognize a burst. Ten samples of steady
	// traffic fall into a third of the time only once in 2,000 cases.
	burstSamples = 10
	// stillRunningSeconds is how close to the end of the baseline traffic must have been seen to
	// count as ongoing.
	stillRunning = 5
)

// timeSpread records the first and the last time of a set of samples, and their number.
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

// dropBursts removes from the baseline the undeclared traffic that occurred only briefly and has
// ended. A service must recur over time; otherwise an attacker could plant one with a few trial
// bursts.
func (b *baseline) dropBursts(declared []flowspec.Match, w *Window) {
	const (
		// slots is the number of time slots into which the window is divided, to measure how long
		// each service was present.
		slots = 30
		// longestSlot is the maximum length of a slot, in seconds. It keeps one short burst in a
		// long window from counting as a long presence.
		longestSlot = 60
		// samplesPerSlot is the number of samples per occupied slot that is needed to recognize a
		// burst. Sparser steady traffic also leaves most slots empty.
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
