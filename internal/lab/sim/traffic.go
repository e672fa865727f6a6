// Package sim simulates sampled traffic and encodes the sFlow, NetFlow and IPFIX datagrams in which
// routers export it.
//
// A Stream describes one kind of packets, and Sample generates the samples that a router would take
// from streams. Store serves such samples as a flow store, and Backbone generates the exports of a
// large network for benchmarks. The demo, the lab's sFlow agent and many tests use the package.
package sim

import (
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// Values is a set of inclusive ranges from which a header value is picked at random. Each range is
// equally likely. A range with an upper bound of 0 is a single value. A nil Values means any port
// from 1024 to 65535.
type Values [][2]int

func (v Values) pickRandom(r *rand.Rand) int {
	if v == nil {
		v = Values{{1024, 65535}}
	}
	one := v[r.IntN(len(v))]
	return one[0] + r.IntN(max(one[1]-one[0], 0)+1)
}

// Stream describes one kind of simulated traffic: its packet rate and the distribution of its
// header values.
type Stream struct {
	Name     string
	PPS      float64
	Protocol uint8
	// From, To, Size and Flags are the source ports, destination ports, IPv4 packet lengths and TCP
	// flags.
	From, To, Size, Flags Values
	Fragment              uint8
	// Crowd is the random seed for the source addresses, so streams with the same value share their
	// sources.
	Crowd uint64
	// Sources is the number of distinct source addresses, and Flows is the number of distinct
	// flows. Zero means that each packet gets a new random source or flow.
	Sources, Flows uint64
}

// RandomPacket returns a random packet of the stream, addressed to one of the first 256 addresses of
// target. The record has the sampling rate 1:rate.
func (s *Stream) RandomPacket(r *rand.Rand, target netip.Prefix, rate uint64) signature.Record {
	flow := r
	if s.Flows > 0 {
		flow = rand.New(rand.NewPCG(s.Crowd, r.Uint64N(s.Flows)))
	}
	source := flow.Uint64()
	if s.Sources > 0 {
		source = rand.NewPCG(source%s.Sources, s.Crowd).Uint64()
	}
	dst, src := target.Addr().AsSlice(), binary.BigEndian.AppendUint64(nil, source)
	dst[len(dst)-1] += byte(flow.IntN(1 << min(8*len(dst)-target.Bits(), 8)))
	out := signature.Record{
		Protocol: s.Protocol, SourcePort: uint16(s.From.pickRandom(flow)), DestinationPort: uint16(s.To.pickRandom(flow)),
		Fragment: s.Fragment, FragmentKnown: true, Packets: 1, Bytes: uint64(s.Size.pickRandom(r)), Rate: rate,
	}
	out.Source, _ = netip.AddrFromSlice(append(src, src...)[:len(dst)])
	out.Destination, _ = netip.AddrFromSlice(dst)
	if out.Destination.Is6() {
		out.Bytes += 20
	}
	if s.Flags != nil {
		out.TCPFlags = uint8(s.Flags.pickRandom(r))
	}
	return out
}

// Sample returns the packets that a router with the sampling rate 1:rate would sample from the
// streams in the given number of seconds. Arrivals follow a Poisson process.
func Sample(r *rand.Rand, target netip.Prefix, rate uint64, seconds float64, streams ...Stream) (out []signature.Record) {
	for _, s := range streams {
		for left := s.PPS*seconds/float64(rate) - r.ExpFloat64(); left > 0; left -= r.ExpFloat64() {
			out = append(out, s.RandomPacket(r, target, rate))
		}
	}
	return out
}

// SampleFrame returns the Ethernet, IP and transport headers of a sampled packet.
func SampleFrame(r signature.Record) []byte {
	f := Flow{
		Source: r.Source, Destination: r.Destination, Protocol: r.Protocol, TCPFlags: r.TCPFlags, SourcePort: r.SourcePort, DestinationPort: r.DestinationPort,
	}
	switch {
	case r.Fragment&flowspec.FirstFragment != 0:
		f.FragmentField = 0x2000 // more fragments
	case r.Fragment&flowspec.LastFragment != 0:
		f.FragmentField = 1480 / 8
	}
	const tcp = 6
	headers := 20 + 8 // IPv4 and UDP
	if r.Protocol == tcp {
		headers = 20 + 20
	}
	if r.Destination.Is6() {
		headers += 20 // An IPv6 header has 40 bytes.
	}
	return Frame(f, int(r.Bytes)-headers)
}

// MatchedShare estimates the fraction of the stream's packets that match at least one of the given
// FlowSpec matches. The estimate is based on 1,000 random packets.
func (s *Stream) MatchedShare(target netip.Prefix, matches []flowspec.Match) float64 {
	const draws = 1000
	r, hits := rand.New(rand.NewPCG(0, 0)), 0.0
	for range draws {
		p := signature.FromRecord(s.RandomPacket(r, target, 1)).Packet
		if slices.ContainsFunc(matches, func(m flowspec.Match) bool { return m.Matches(&p) }) {
			hits++
		}
	}
	return hits / draws
}

// OfficeTraffic returns the legitimate traffic, about 70 Mbps, of a site with a mail server, telephony and
// a tunnel.
func OfficeTraffic() []Stream {
	return []Stream{
		{Name: "mail", PPS: 7000, Protocol: 6, To: Values{{587}}, Size: Values{{52}, {1500}, {70, 1100}}, Flags: Values{{16}, {16}, {24}}, Crowd: 1, Sources: 800, Flows: 900},
		{Name: "new connections", PPS: 120, Protocol: 6, To: Values{{587}}, Size: Values{{52}, {60}, {64}}, Flags: Values{{2}}, Crowd: 1, Sources: 800},
		{Name: "DNS answers", PPS: 250, Protocol: 17, From: Values{{53}}, Size: Values{{70, 420}}, Crowd: 2, Sources: 200},
		{Name: "voice", PPS: 6000, Protocol: 17, To: Values{{16384, 18000}}, Size: Values{{200}, {70, 180}}, Crowd: 3, Sources: 60, Flows: 120},
		{Name: "tunnel", PPS: 4000, Protocol: 17, To: Values{{1194}}, Size: Values{{1420}, {100, 1400}}, Crowd: 4, Sources: 8, Flows: 40},
	}
}

// ReflectionFlood returns a reflection attack of about 2.6 Gbps of CharGen responses.
func ReflectionFlood() Stream {
	return Stream{Name: "reflection", PPS: 350e3, Protocol: 17, From: Values{{19}}, Size: Values{{700, 1150}}, Crowd: 9, Sources: 1500}
}

// TCPResetFlood returns a spoofed flood of TCP resets to the mail server that OfficeTraffic simulates.
func TCPResetFlood() Stream {
	return Stream{Name: "resets", PPS: 400e3, Protocol: 6, To: Values{{587}}, Size: Values{{40}}, Flags: Values{{4}}}
}

// LookalikeFlood returns a flood of pps packets per second that has the same header values as s, but
// random spoofed sources.
func (s *Stream) LookalikeFlood(pps float64) Stream {
	out := *s
	out.PPS = pps
	out.Sources = 0
	out.Flows = 0
	return out
}
