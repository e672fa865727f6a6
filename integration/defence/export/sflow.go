package export

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

const (
	samplesPerDatagram = 7
	snapLength         = 128
	ethernetHeader     = 14
	shortestFrame      = 60
	frameCheck         = 4
)

type sflowEncoder struct {
	agent              netip.Addr
	sampling           uint32
	random             traffic.Random
	booted             time.Time
	samples, datagrams uint32
	datagram, frame    []byte
}

func (s *sflowEncoder) Encode(now time.Time, samples []traffic.Packet, send func([]byte)) {
	if s.booted.IsZero() {
		s.booted = now.Add(-24 * time.Hour)
	}
	for batch := range slices.Chunk(samples, samplesPerDatagram) {
		s.datagrams++
		b := append32(s.datagram[:0], 5, 1) // sFlow version 5, IPv4 agent
		b = appendAddresses(b, s.agent)
		b = append32(b, 0, s.datagrams, uint32(now.Sub(s.booted).Milliseconds()), uint32(len(batch)))
		for i := range batch {
			b = s.appendSample(b, &batch[i])
		}
		s.datagram = b
		send(b)
	}
}

// appendSample appends a flow sample with one raw packet header.
func (s *sflowEncoder) appendSample(b []byte, p *traffic.Packet) []byte {
	s.samples++
	frameLength := max(shortestFrame, int(p.Length)+ethernetHeader)
	captured := min(snapLength, frameLength)
	padded := (captured + 3) &^ 3
	s.frame = s.appendFrame(s.frame[:0], p)
	clear(s.frame[captured:padded])
	record := uint32(16 + padded)
	input, output := interfaceIndexes(p.Outbound)
	b = append32(b, 1, 40+record, s.samples, input, s.sampling, s.samples*s.sampling, 0, input, output, 1)
	b = append32(b, 1, record, 1, uint32(frameLength+frameCheck), frameCheck, uint32(captured))
	return append(b, s.frame[:padded]...)
}

// appendFrame appends the beginning of an Ethernet frame for p. The payload, TTL, IDs and checksums
// do not reveal whether the packet belongs to an attack.
func (s *sflowEncoder) appendFrame(b []byte, p *traffic.Packet) []byte {
	b = append(b, 2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2)
	last := p.Source.As16()[15]
	ttl := 64<<(last&1) - 5 - last%17
	payload := p.Length - 20
	if p.Source.Is4() {
		fragment := p.Offset
		switch p.Fragment {
		case traffic.DontFragment:
			fragment |= 0x4000
		case traffic.FirstFragment, traffic.LaterFragment:
			fragment |= 0x2000 // More Fragments flag
		}
		b = append16(b, 0x0800, 0x4500, p.Length, uint16(s.random.Uint64()), fragment)
		b = append(b, ttl, p.Protocol, 0, 0)
	} else {
		payload = p.Length - 40
		b = append16(b, 0x86dd, 0x6000, 0, payload)
		b = append(b, p.Protocol, ttl)
	}
	b = appendAddresses(b, p.Source, p.Destination)
	switch {
	case p.Has(traffic.TCP):
		optionWords := 0
		if payload > 20 && payload <= 44 {
			optionWords = int(payload-20) / 4
		}
		b = append16(b, p.SourcePort, p.DestinationPort)
		b = append64(b, s.random.Uint64())
		b = append(b, byte(5+optionWords)<<4, p.Flags)
		b = append16(b, 64240, 0, 0)
		for range optionWords {
			b = append(b, 1, 1, 1, 1)
		}
	case p.Has(traffic.UDP):
		if p.Fragment == traffic.FirstFragment {
			payload *= 2
		}
		b = append16(b, p.SourcePort, p.DestinationPort, payload, 0)
	case p.Has(traffic.ICMP):
		b = append(b, p.ICMPType, 0)
	case p.Has(traffic.GRE):
		b = append16(b, 0, 0x0800, 0x4500, payload-4, 0, 0, 64<<8|traffic.UDP)
	}
	for len(b) < snapLength {
		b = append64(b, s.random.Uint64())
	}
	return b
}
