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
	maxNTPLength = 40 + 8 + 48 + 24
	// maxDNSLength is the length of the longest DNS response over UDP that RFC 9715 recommends
	// (1,400 octets), with UDP and IPv4 headers.
	maxDNSLength = 20 + 8 + 1400
)

// TCP header lengths of a handshake packet, in octets.
const (
	// bareHandshakeLength allows only for the maximum segment size option. Operating systems send
	// more options than that.
	bareHandshakeLength = 20 + 4
	maxHandshakeLength  = 20 + 40 // maximum options and no payload
)

// IsSuspectPacket reports whether the packet is of a kind that is not legitimate in volume: an amplifier
// response, an oversized DNS response, invalid TCP or a large ping. It is cheap enough for the
// detector's triggers. Derive also considers the senders, the customer's declared services and the
// outbound traffic.
func IsSuspectPacket(s *Sample) bool {
	return s.isAmplified() || s.isOversizeDNS() || s.isInvalidTCP() || s.isLargePing()
}

// isAmplified reports whether the packet is a response from an amplifier whose protocol is not used
// across the Internet, or an oversized NTP response.
func (s *Sample) isAmplified() bool {
	if s.Protocol != protoUDP || !s.hasPortHeader() || !IsAmplifierPort(s.SrcPort) {
		return false
	}
	switch amplifiers()[s.SrcPort] {
	case "", attack.VectorRDPAmplification, attack.VectorDNSAmplification:
		return false
	case attack.VectorNTPAmplification:
		return s.minLength() > maxNTPLength
	default:
		return true
	}
}

func (s *Sample) isDNSResponse() bool {
	return s.Protocol == protoUDP && s.hasPortHeader() && amplifiers()[s.SrcPort] == attack.VectorDNSAmplification
}

func (s *Sample) isOversizeDNS() bool {
	return s.isDNSResponse() && (s.minLength() > maxDNSLength || s.Fragment&flowspec.FirstFragment != 0)
}

func (s *Sample) isLargePing() bool {
	echoRequest := uint8(8)
	if s.Dst.Is6() {
		echoRequest = 128
	}
	// Many flow exporters leave the type at 0.
	untyped := s.NoFragmentInfo && (s.ICMPType == 0 || s.ICMPType == echoRequest+1)
	mayBeEchoRequest := s.ICMPType == echoRequest || untyped
	return s.hasICMPHeader() && mayBeEchoRequest && s.minLength() > maxPingLength
}

// isInvalidTCP reports whether the packet is a TCP segment that normal stacks do not send: a SYN
// with too few options or with a payload, a segment with URG, or an impossible combination of
// flags.
func (s *Sample) isInvalidTCP() bool {
	if s.Protocol != protoTCP || !s.hasPortHeader() || s.Unknown.Has(missingfields.TCPFlags) {
		return false
	}
	flags := s.TCPFlags & signatureTCPFlags
	switch {
	case flags == flowspec.SYN:
		bare := s.Length <= s.ipHeaderLength()+bareHandshakeLength && !s.Unknown.Has(missingfields.Length)
		return bare || s.minLength() > s.ipHeaderLength()+maxHandshakeLength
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
func (s *Sample) mayBeFirstFragment() bool {
	if s.NoFragmentInfo {
		return !s.isLaterFragment() && s.Length >= minFirstFragmentLength
	}
	return s.Fragment&flowspec.FirstFragment != 0
}

// markUnwanted flags the excess samples of kinds that are never legitimate in bulk, such as amplified
// responses. It skips declared services. It evaluates each kind of traffic as a whole, because the
// long responses to a busy resolver would look like amplification on their own.
func markUnwanted(excess []*annotatedSample, declared []flowspec.Match, requests func([]*annotatedSample) requestEvidence) {
	undeclared := filterSamples(excess, func(p *annotatedSample) bool { return !matchesAny(declared, p) })
	mark := func(samples []*annotatedSample) {
		for _, p := range samples {
			p.unwanted = true
		}
	}
	fromMany := func(samples []*annotatedSample) bool { return countSources(samples) > manyReflectors }

	mark(filterSamples(undeclared, (*annotatedSample).isInvalidTCP))
	if pings := filterSamples(undeclared, (*annotatedSample).isLargePing); fromMany(pings) {
		mark(pings)
	}
	if answers := filterSamples(undeclared, (*annotatedSample).isAmplified); fromMany(answers) && requests(answers) != wasRequested {
		mark(answers)
	}
	if answers := filterSamples(undeclared, (*annotatedSample).isDNSResponse); fromMany(answers) {
		requested := requests(answers)
		// A resolver receives hardly any oversized responses.
		oversize := excessShare(answers, (*annotatedSample).isOversizeDNS) > minOversizeDNSShare
		if requested == notRequested || (oversize && requested != wasRequested) {
			mark(answers)
		}
	}
	synAck := func(p *annotatedSample) bool { return p.handshakeFlags() == flowspec.SYN|flowspec.ACK }
	if answers := filterSamples(undeclared, synAck); fromMany(answers) && requests(answers) == notRequested {
		mark(answers)
	}

	// Non-initial fragments have no ports, so they are classified like most first fragments of
	// their protocol.
	first := filterSamples(excess, (*annotatedSample).mayBeFirstFragment)
	for _, protocol := range []uint8{protoUDP, protoICMP, protoICMPv6} {
		ofProtocol := filterSamples(first, func(p *annotatedSample) bool { return p.Protocol == protocol })
		if holdsForMajority(ofProtocol, func(p *annotatedSample) bool { return p.unwanted }) {
			mark(filterSamples(undeclared, func(p *annotatedSample) bool { return p.isLaterFragment() && p.Protocol == protocol }))
		}
	}
}

// requestEvidenceForDiscard is like requestEvidenceFor, but missing queries alone do not condemn DNS
// responses that do no harm. The queries of a survey or a resolver may leave through a router that
// exports no samples. Responses that a signature already discards stay unrequested, because that
// discard hides their harm.
func (d *derivation) requestEvidenceForDiscard(answers []*annotatedSample) requestEvidence {
	evidence := d.requestEvidenceFor(answers)
	if evidence != notRequested || d.Assessment.Suspected || d.Firewall.Failing {
		return evidence
	}
	isNewDNS := func(p *annotatedSample) bool { return p.isDNSResponse() && !matchesAny(d.Previous, p) }
	if holdsForMajority(answers, isNewDNS) && d.hasStatedRoom() {
		return noEvidence
	}
	return evidence
}

// containsAmplification reports whether the excess contains long responses from many amplifiers at
// the threshold's bit rate, which are neither declared nor known to be requested. Most responses to
// a resolver are short. That is too little evidence for a discard if no response is oversized.
func (d *derivation) containsAmplification(excess []*annotatedSample) bool {
	answers := filterSamples(excess, func(p *annotatedSample) bool {
		return (p.isDNSResponse() || p.isAmplified()) && !matchesAny(d.Services, p)
	})
	large := sumSamples(answers).excess.Bits >= d.Threshold.Bits && countSources(answers) > manyReflectors
	long := holdsForMajority(answers, func(p *annotatedSample) bool { return p.minLength() > maxTransactionLength })
	return large && long && d.requestEvidenceFor(answers) != wasRequested
}

// unmarkPollingResponses clears the unwanted flag on UDP samples if their total bit rate is below
// the threshold, even if their packet rate is high. Without a baseline, such amplifier responses
// cannot be distinguished from those of devices that the customer polls regularly.
func unmarkPollingResponses(excess []*annotatedSample, threshold Rate) {
	answers := filterSamples(excess, func(p *annotatedSample) bool { return p.unwanted && p.Protocol == protoUDP })
	if sumSamples(answers).rate.Bits >= threshold.Bits {
		return
	}
	for _, p := range answers {
		p.unwanted = false
	}
}

// withoutUnwanted returns the baseline samples without amplification traffic and TCP scans, so that
// neither a scan nor a weak test attack is learned as a service. It keeps the declared services,
// and amplifier ports whose sources keep sending, such as devices that are polled by SNMP.
func withoutUnwanted(samples []*annotatedSample, declared []flowspec.Match, seconds float64) []*annotatedSample {
	suspect := func(p *annotatedSample) bool {
		scan := p.isInvalidTCP() && (p.handshakeFlags() == 0 || p.Length <= p.ipHeaderLength()+20)
		return (p.isAmplified() || scan) && !matchesAny(declared, p)
	}
	// periods holds, for each source port, the time spread of the samples from recurring senders.
	periods := map[uint16]timeSpread{}
	seen := map[flowKey]bool{}
	for _, p := range filterSamples(samples, (*annotatedSample).isAmplified) {
		sender := flowKey{src: p.Src, srcPort: p.SrcPort}
		if seen[sender] || p.Count > 1 {
			periods[p.SrcPort] = periods[p.SrcPort].including(p)
		}
		seen[sender] = true
	}
	drop := func(p *annotatedSample) bool {
		repeats := periods[p.SrcPort]
		steady := p.Protocol == protoUDP && repeats.seconds() > min(steadyAmplifierShare*seconds, maxBurstSeconds)
		return suspect(p) && !steady
	}
	var first, dropped float64
	for _, p := range samples {
		flagged := p.Protocol == protoUDP && p.Fragment&flowspec.FirstFragment != 0
		if flagged || (p.isAmplified() && p.mayBeFirstFragment()) {
			first += p.rate.Packets
			if drop(p) {
				dropped += p.rate.Packets
			}
		}
	}
	dropFragments := dropped > first/2
	return slices.DeleteFunc(slices.Clone(samples), func(p *annotatedSample) bool {
		orphanedFragment := dropFragments && p.Protocol == protoUDP && p.isLaterFragment()
		return drop(p) || orphanedFragment
	})
}

// timeSpread records the first and the last time of a set of samples, and their number.
type timeSpread struct {
	first, last float64
	samples     int
	undated     bool
}

func (r timeSpread) including(p *annotatedSample) timeSpread {
	if r.samples == 0 {
		r.first = p.First
	}
	r.first = min(r.first, p.First)
	r.last = max(r.last, p.Last)
	r.undated = r.undated || p.Last == 0
	r.samples++
	return r
}

func (r timeSpread) seconds() float64 { return r.last - r.first }

// dropBursts removes from the baseline the undeclared traffic that occurred only briefly and has
// ended. A service must recur over time. Otherwise an attacker could get attack traffic learned as
// a service by sending a few short bursts in advance.
func (b *baseline) dropBursts(declared []flowspec.Match, w *Window) {
	slotTime := min(w.Seconds/presenceSlots, maxSlotSeconds)
	type slot struct {
		*service
		number int
	}
	occupied := map[slot]bool{}
	present := map[*service]int{}
	periods := map[*service]timeSpread{}
	end := w.End
	for _, p := range b.samples {
		s := p.service
		periods[s] = periods[s].including(p)
		end = max(end, p.Last)
		first := int(max(p.First, p.Last-maxBurstSeconds) / slotTime)
		for number := int(p.Last / slotTime); number >= first && float64(present[s])*slotTime <= maxBurstSeconds; number-- {
			if !occupied[slot{s, number}] {
				occupied[slot{s, number}] = true
				present[s]++
			}
		}
	}
	brief := min(steadyShare*w.Seconds, maxBurstSeconds)
	b.samples = filterSamples(b.samples, func(p *annotatedSample) bool {
		s := p.service
		seen := periods[s]
		once := seen.seconds() < brief
		seldom := float64(present[s])*slotTime < brief && seen.samples >= minSamplesPerSlot*present[s]
		ended := seen.last < end-stillRunningSeconds
		conclusive := seen.samples >= minBurstSamples && !seen.undated
		shortLived := once || seldom
		burst := conclusive && shortLived && ended
		return !burst || matchesAny(declared, p)
	})
}
