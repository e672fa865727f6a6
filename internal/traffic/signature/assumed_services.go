package signature

import (
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// assumeUnsampledTraffic adds synthetic samples for legitimate traffic that sampling has probably
// missed: TCP handshakes, essential ICMP and, if the baseline is sparse, common services.
func (b *baseline) assumeUnsampledTraffic(current []*annotatedSample) {
	blank := Sample{Packet: flowspec.Packet{Dst: current[0].Dst, HasPorts: true}, Count: 1}
	if b.sparse {
		b.assumeCommonServices(blank)
		// Attackers aim SYN floods at open ports, so assume a service on each port that receives
		// many SYNs.
		syns := map[uint16]int{}
		for _, p := range filterSamples(current, func(p *annotatedSample) bool { return p.handshakeFlags() == flowspec.SYN }) {
			syns[p.DstPort]++
			if syns[p.DstPort] == minOpenPortSYNs {
				b.assumeHandshake(serviceKey{protoTCP, destinationPort, p.DstPort, flowspec.SYN}, blank)
			}
		}
	}
	b.assumeHandshakes(blank)

	// Hosts need ICMP for path MTU discovery (RFC 1191, RFC 8201) and neighbor discovery (RFC
	// 4861).
	types := []uint8{3}
	blank.Protocol = protoICMP
	blank.ICMPCode = 4
	if blank.Dst.Is6() {
		blank.Protocol = protoICMPv6
		blank.ICMPCode = 0
		types = []uint8{2, 133, 134, 135, 136}
	}
	for _, blank.ICMPType = range types {
		b.addAssumedService(serviceKey{protocol: blank.Protocol, side: noField}, blank, assumedServiceSamples, func(_ int, p *annotatedSample) {
			p.markLengthUnknown()
		})
	}
}

// markLengthUnknown gives a synthetic sample a nominal length and marks the length as unknown, so
// that the sample matches any length condition.
func (p *annotatedSample) markLengthUnknown() {
	p.Length = 576
	p.Unknown |= missingfields.Length
}

// addAssumedService adds a service of n synthetic samples to the baseline. Each sample starts as a
// copy of the argument blank, and the function shape sets its remaining fields.
func (b *baseline) addAssumedService(key serviceKey, blank Sample, n int, shape func(i int, p *annotatedSample)) {
	s := &service{serviceKey: key}
	for i := range n {
		p := &annotatedSample{Sample: blank, evidence: 1, assumed: true}
		p.Protocol = key.protocol
		p.TCPFlags = key.handshake
		p.SrcPort, p.DstPort = uint16(spreadOverRange(i, firstUserPort, 65535)), key.port
		if key.side == sourcePort {
			p.SrcPort, p.DstPort = p.DstPort, p.SrcPort
		}
		shape(i, p)
		p.rate = Rate{8 * float64(p.Length), 1}
		s.add(p)
		b.samples = append(b.samples, p)
	}
}

// assumeCommonServices adds synthetic samples that model a quiet target as both a client and a
// server of SSH, mail, DNS, NTP and the web.
func (b *baseline) assumeCommonServices(blank Sample) {
	for _, side := range []headerField{sourcePort, destinationPort} {
		for _, port := range []uint16{22, 25, 53, 80, 443, 993} {
			b.addAssumedService(serviceKey{protocol: protoTCP, side: side, port: port}, blank, assumedServiceSamples, func(i int, p *annotatedSample) {
				p.markLengthUnknown()
				p.TCPFlags = flowspec.ACK | flowspec.PSH*uint16(i%2)
			})
		}
		b.addAssumedService(serviceKey{protocol: protoUDP, side: side, port: 443}, blank, assumedServiceSamples, func(_ int, p *annotatedSample) {
			p.markLengthUnknown()
		})
		b.addAssumedService(serviceKey{protocol: protoUDP, side: side, port: 123}, blank, assumedServiceSamples, func(_ int, p *annotatedSample) {
			p.Length = p.ipHeaderLength() + 8 + 48 // RFC 5905 section 7.3
		})
		b.addAssumedService(serviceKey{protocol: protoUDP, side: side, port: 53}, blank, assumedDNSSamples, func(i int, p *annotatedSample) {
			// Most DNS messages are short, and the longest have about 512 bytes.
			p.Length = p.ipHeaderLength() + 8 + 30 + uint32(i*i/20)
			if side == destinationPort {
				p.Unknown |= missingfields.Length
			}
		})
	}
}

// assumeHandshakes adds synthetic handshake packets for each TCP service whose handshakes are not
// well sampled, because such packets must have opened its connections.
func (b *baseline) assumeHandshakes(blank Sample) {
	done := map[*service]bool{}
	for _, p := range b.samples {
		key := p.service.serviceKey
		isTCPService := p.Protocol == protoTCP && p.hasPortHeader() && key.side != noField
		if !isTCPService || done[p.service] {
			continue
		}
		done[p.service] = true
		key.handshake = flowspec.SYN
		if key.side == sourcePort {
			key.handshake |= flowspec.ACK
		}
		if s := b.services[key]; s != nil && s.evidence >= wellSampledCount {
			continue
		}
		key.port = p.fieldValue(key.side)
		b.assumeHandshake(key, blank)
	}
}

// assumeHandshake adds synthetic handshake packets, with the common sizes of TCP options, as the
// service with the given key.
func (b *baseline) assumeHandshake(key serviceKey, blank Sample) {
	b.addAssumedService(key, blank, assumedServiceSamples, func(i int, p *annotatedSample) { p.Length = p.ipHeaderLength() + 20 + [...]uint32{12, 20, 24}[i%3] })
}
