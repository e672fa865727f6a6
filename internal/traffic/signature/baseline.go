package signature

import (
	"math"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// firstUserPort is the first port above the system ports (RFC 6335 section 6).
const firstUserPort = 1024

// serviceKey identifies a service. The handshakes of a TCP service count as a separate service,
// because they are few packets but no connection works without them.
type serviceKey struct {
	protocol uint8
	// side is the port field that identifies the service. It is noField for the protocol's
	// remaining traffic.
	side      headerField
	port      uint16
	handshake uint16
}

// service is a group of legitimate traffic that rules must spare, however low its rate is.
type service struct {
	serviceKey
	rate     Rate
	evidence float64
	// stray is true if the group consists of a few unrelated packets, such as scans and
	// backscatter.
	stray bool
}

// baseline is the legitimate traffic of a target, divided into services.
type baseline struct {
	samples      []*annotatedSample
	flowsPerPort map[serviceKey]int // number of distinct flows per port
	services     map[serviceKey]*service
	// sparse is true if there are too few samples to show which services the target runs.
	sparse       bool
	networkCache map[netip.Prefix]bool // cached result of sourceNetworks

	connections map[*service]*connectionModel // cached result of connectionsByService
}

// sourceNetworks returns the networks from which the observed baseline traffic comes.
func (b *baseline) sourceNetworks() map[netip.Prefix]bool {
	if b.networkCache == nil {
		b.networkCache = map[netip.Prefix]bool{}
		for _, p := range b.samples {
			if !p.assumed {
				b.networkCache[p.sourceNetwork(knownNetworkBitsIPv4, knownNetworkBitsIPv6)] = true
			}
		}
	}
	return b.networkCache
}

// newBaseline builds the model of a target's legitimate traffic from the samples of window w. The
// argument current holds the samples of the current traffic, and must not be empty. They determine
// which unsampled services are assumed.
func newBaseline(samples []*annotatedSample, w *Window, declared []flowspec.Match, current []*annotatedSample) *baseline {
	b := &baseline{samples: withoutUnwanted(samples, declared, w.Seconds), flowsPerPort: map[serviceKey]int{}, services: map[serviceKey]*service{}}
	seen := make(map[flowKey]bool, len(b.samples))
	for _, p := range b.samples {
		if p.hasPortHeader() && !seen[p.fiveTuple()] {
			seen[p.fiveTuple()] = true
			b.flowsPerPort[serviceKey{protocol: p.Protocol, side: sourcePort, port: p.SrcPort}]++
			b.flowsPerPort[serviceKey{protocol: p.Protocol, side: destinationPort, port: p.DstPort}]++
		}
	}
	for _, p := range b.samples {
		p.service = b.serviceOf(&p.Sample)
	}
	b.dropBursts(declared, w)
	b.assignServices()
	b.sparse = len(b.samples) < minBaselineSamples
	b.splitMultiPacketRecords()
	b.smoothSamples()
	b.assumeUnsampledTraffic(current)
	return b
}

// serviceOf returns the service to which a packet belongs, and creates the service if it does not
// exist.
func (b *baseline) serviceOf(s *Sample) *service {
	key := serviceKey{protocol: s.Protocol, side: noField}
	if s.hasPortHeader() {
		src := serviceKey{protocol: s.Protocol, side: sourcePort, port: s.SrcPort}
		dst := serviceKey{protocol: s.Protocol, side: destinationPort, port: s.DstPort}
		switch from, to := b.servicePortScore(src), b.servicePortScore(dst); {
		case to >= max(from, minServiceFlows), to > 0 && s.SrcPort == s.DstPort:
			key = dst
		case from >= minServiceFlows:
			key = src
		}
		key.handshake = s.handshakeFlags()
	}
	if key.port >= firstUserPort && b.flowsPerPort[serviceKey{protocol: key.protocol, side: key.side, port: key.port}] < minOwnPortFlows {
		// Rarely sampled ports in the same block of port numbers form one service, because
		// protocols such as RTP use ranges of ports.
		key.port &^= portBlockSize - 1
	}
	if b.services[key] == nil {
		b.services[key] = &service{serviceKey: key}
	}
	return b.services[key]
}

// servicePortScore rates how likely a port is to identify a service. The score is the port's number
// of flows, plus a bonus for a system port that is in use.
func (b *baseline) servicePortScore(port serviceKey) int {
	n := b.flowsPerPort[port]
	if n > 0 && port.port < firstUserPort {
		n += systemPortBonus
	}
	return n
}

func (s *service) add(p *annotatedSample) {
	p.service = s
	s.rate = s.rate.Plus(p.rate)
	s.evidence += p.evidence
}

// assignServices adds each sample to the totals of its service, and marks stray services.
// Non-initial fragments have no ports, so they count toward a service of their protocol that
// receives initial fragments, or else toward its largest service.
func (b *baseline) assignServices() {
	var largest, fragmented [256]*service
	for _, p := range b.samples {
		if p.isLaterFragment() {
			continue
		}
		p.service.add(p)
		if l := largest[p.Protocol]; l == nil || p.service.rate.Bits > l.rate.Bits {
			largest[p.Protocol] = p.service
		}
		if p.Fragment&flowspec.FirstFragment != 0 {
			fragmented[p.Protocol] = p.service
		}
	}
	for _, p := range b.samples {
		switch {
		case !p.isLaterFragment():
		case fragmented[p.Protocol] != nil:
			fragmented[p.Protocol].add(p)
		case largest[p.Protocol] != nil:
			largest[p.Protocol].add(p)
		default:
			p.service.add(p)
		}
	}
	for _, p := range b.samples {
		p.service.stray = p.hasPortHeader() && p.service.side == noField && p.service.evidence < minServiceSamples
	}
	for _, p := range b.samples {
		p.service.stray = p.service.stray && p.Count < minServiceSamples
	}
}

// splitMultiPacketRecords splits multi-packet flow records into several samples. It replaces their
// mean length and merged TCP flags with values from the single-packet records of the same service.
// If those records are too few or not representative, it marks the lengths as unknown.
func (b *baseline) splitMultiPacketRecords() {
	type donors struct {
		samples []*annotatedSample
		rate    Rate
		next    int
	}
	singles := map[*service]*donors{}
	for _, p := range b.samples {
		if singles[p.service] == nil {
			singles[p.service] = &donors{}
		}
		if d := singles[p.service]; p.Count == 1 && !p.isLaterFragment() {
			d.samples = append(d.samples, p)
			d.rate = d.rate.Plus(p.rate)
		}
	}
	out := make([]*annotatedSample, 0, len(b.samples))
	for _, p := range b.samples {
		if p.Count == 1 || p.service.handshake != 0 || p.isLaterFragment() {
			out = append(out, p)
			continue
		}
		d, all := singles[p.service], p.service.rate
		representative := d.rate.Packets >= all.Packets/donorShareDivisor ||
			len(d.samples) >= minDonorSamples && math.Abs(math.Log(d.rate.Bits/d.rate.Packets*all.Packets/all.Bits)) < maxDonorLengthDeviation
		copies := min(p.Count, maxRecordCopies)
		for i := range copies {
			c := *p
			c.rate = p.rate.Times(1 / float64(copies))
			c.evidence = 1 / float64(copies)
			if representative {
				donor := d.samples[d.next%len(d.samples)]
				d.next++
				c.Length, c.TCPFlags = donor.Length, donor.TCPFlags
				c.rate.Bits = c.rate.Packets * 8 * float64(c.Length)
			} else {
				// Only the mean length is known, so no length condition is sure to spare these
				// packets.
				c.Unknown |= missingfields.Length
				if c.TCPFlags&flowspec.ACK != 0 {
					c.TCPFlags &= flowspec.ACK | flowspec.PSH*uint16(i%2)
				}
			}
			out = append(out, &c)
		}
	}
	b.samples = out
}

// samplesMatching returns the baseline samples that may match at least one of the matches.
func (b *baseline) samplesMatching(matches ...flowspec.Match) []*annotatedSample {
	return filterSamples(b.samples, func(p *annotatedSample) bool { return matchesAny(matches, p) })
}

func matchesAny(matches []flowspec.Match, p *annotatedSample) bool {
	for i := range matches {
		if p.MayMatch(&matches[i]) {
			return true
		}
	}
	return false
}

// downsampleServices returns copies of at most maxModelSamples samples of each service, with their
// rates scaled up to preserve the service's total.
func downsampleServices(samples []*annotatedSample) (out []*annotatedSample) {
	counts := map[*service]int{}
	for _, p := range samples {
		counts[p.service]++
	}
	seen := map[*service]int{}
	for _, p := range samples {
		stride := (counts[p.service] + maxModelSamples - 1) / maxModelSamples
		// The stride must be odd: smoothing often makes an even number of copies of a sample, and
		// an even stride would pick the same variation each time.
		stride |= 1
		seen[p.service]++
		if seen[p.service]%stride == 0 {
			kept := *p
			kept.rate = p.rate.Times(float64(stride))
			out = append(out, &kept)
		}
	}
	return out
}

// worstServiceLoss returns the largest share of any service's traffic that would be lost if the
// given samples were dropped. It also reports whether every service's loss, including its sampling
// error, is within maxServiceLoss. It ignores stray services.
func worstServiceLoss(hit []*annotatedSample) (worst float64, bearable bool) {
	type part struct {
		rate     Rate
		evidence float64
		samples  int
		source   netip.Addr // source of the last sample added
		// several is true if the samples have different sources, and so are not copies of one
		// sample.
		several bool
	}
	lost := map[*service]part{}
	for _, p := range hit {
		l := lost[p.service]
		several := l.several || (l.samples > 0 && l.source != p.Src)
		lost[p.service] = part{l.rate.Plus(p.rate), l.evidence + p.evidence, l.samples + 1, p.Src, several}
	}
	bearable = true
	for s, l := range lost {
		if s.stray {
			continue
		}
		packets := l.rate.Packets / s.rate.Packets
		fraction := max(packets, l.rate.Bits/s.rate.Bits)
		// The smoothed copies of one handshake share its length, so they count as one sample.
		// Copies of several handshakes indicate a range of client ports, which any connection may
		// use.
		copiesOfOneHandshake := s.handshake != 0 && l.evidence < 2-evidenceRounding && !l.several
		oneSample := l.samples == 1 || copiesOfOneHandshake
		if oneSample && packets <= maxChanceHitShare {
			// Among many small services, even a rule that matches one packet in a thousand hits
			// some sample by chance, so a single hit is ignored.
			continue
		}
		worst = max(worst, min(fraction, 1))
		bearable = bearable && fraction*(1+serviceLossStandardErrors/math.Sqrt(max(l.evidence, minLossEvidence))) <= maxServiceLoss
	}
	return worst, bearable
}

// sparesServices reports whether every service keeps working if the traffic that the matches select
// is discarded. It also checks each host separately, so that a large host cannot mask the loss of a
// small one.
func (b *baseline) sparesServices(matches ...flowspec.Match) bool {
	hit := b.samplesMatching(matches...)
	if _, bearable := worstServiceLoss(hit); !bearable || len(hit) == 0 {
		return bearable
	}
	type instance struct {
		*service
		host netip.Addr
	}
	all, lost := map[instance]float64{}, map[instance]float64{}
	for _, p := range b.samples {
		all[instance{p.service, p.Dst}] += p.evidence
	}
	for _, p := range hit {
		k := instance{p.service, p.Dst}
		lost[k] += p.evidence
		if lost[k] >= max(minHostLossSamples, maxHostLoss*all[k]) {
			return false
		}
	}
	return true
}
