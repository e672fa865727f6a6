package traffic

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
)

// Packets returns the IP packets of the first so many datagrams of a flow, as Send sends them.
func (f *Flow) Packets(datagrams int) ([][]byte, error) {
	if err := f.check(); err != nil {
		return nil, err
	}
	m := newMaker(f, 0)
	var out [][]byte
	for range datagrams {
		out = m.next(out)
	}
	return out, nil
}

// maker makes the packets of a flow, the same ones in each run.
type maker struct {
	flow    *Flow
	info    attack.VectorInfo
	mark    uint32
	sources map[bool][]Prefix // by whether they are IPv4
	chance  *rand.Rand
	turn    uint64
}

func newMaker(f *Flow, seed uint64) *maker {
	m := &maker{flow: f, info: infoOf(f.Vector), mark: markOf(f.Class), sources: map[bool][]Prefix{}, chance: rand.New(rand.NewPCG(seed, uint64(markOf(f.Class))))}
	sources := f.Sources
	if len(sources) == 0 {
		sources = []Prefix{{netip.MustParsePrefix("198.18.0.0/15")}, {netip.MustParsePrefix("2001:2::/48")}}
	}
	for _, p := range sources {
		is4 := p.Addr().Is4()
		m.sources[is4] = append(m.sources[is4], p)
	}
	return m
}

// infoOf is what the product knows of a vector; checked before.
func infoOf(v attack.Vector) attack.VectorInfo {
	all := attack.Vectors()
	return all[slices.IndexFunc(all, func(i attack.VectorInfo) bool { return i.Name == v })]
}

// next appends the packets of the next datagram.
func (m *maker) next(out [][]byte) [][]byte {
	d := m.datagram()
	return d.packets(out)
}

func (m *maker) datagram() datagram {
	d := datagram{dst: m.destination(), mark: m.mark, id: m.chance.Uint32(), flags: m.flags()}
	d.src = m.source(d.dst.Is4())
	d.protocol = protocolOf(m.flow, &m.info, d.dst.Is4())
	d.srcPort = m.port(m.flow.SourcePorts, m.sourcePorts())
	d.dstPort = m.port(m.flow.DestinationPorts, m.destinationPorts(d.protocol))
	if d.size = m.flow.Size; d.size == 0 {
		d.size = max(usualSize(m.flow.Vector), d.least())
	}
	return d
}

// destination takes the prefixes in turn, and their addresses in order.
func (m *maker) destination() netip.Addr {
	n := uint64(len(m.flow.Destinations))
	p := m.flow.Destinations[m.turn%n]
	a := addressIn(p.Prefix, m.turn/n)
	m.turn++
	return a
}

// source draws an address of the family.
func (m *maker) source(is4 bool) netip.Addr {
	fit := m.sources[is4]
	return addressIn(fit[m.chance.IntN(len(fit))].Prefix, m.chance.Uint64())
}

// addressIn is the n-th address of a prefix, and begins again at its end. Of prefixes that are greater than that only
// the lowest 64 bits vary.
func addressIn(p netip.Prefix, n uint64) netip.Addr {
	b := p.Addr().As16()
	hostBits := p.Addr().BitLen() - p.Bits()
	if hostBits < 64 {
		n &= 1<<hostBits - 1
	}
	for i := range 8 {
		b[15-i] |= byte(n >> (8 * i))
	}
	a := netip.AddrFrom16(b)
	if p.Addr().Is4() {
		return a.Unmap()
	}
	return a
}

// port draws from what the flow says, else from what the vector says.
func (m *maker) port(said []Ports, usual flowspec.Range) uint16 {
	if len(said) > 0 {
		usual = said[m.chance.IntN(len(said))].Range
	}
	return uint16(usual.Lo + m.chance.Uint64N(usual.Hi-usual.Lo+1))
}

// sourcePorts are those from which the vector comes. A service with two ports answers from either.
func (m *maker) sourcePorts() flowspec.Range {
	switch {
	case len(m.info.SourcePorts) > 0:
		return m.info.SourcePorts[m.chance.IntN(len(m.info.SourcePorts))]
	case m.flow.Vector == attack.VectorTCPAmplification:
		return flowspec.One(443) // a server that answers
	default:
		return flowspec.Range{Lo: 1024, Hi: maxPacket}
	}
}

// destinationPorts: answers go to whichever port was forged, floods of TCP to a service.
func (m *maker) destinationPorts(protocol uint8) flowspec.Range {
	if protocol == protoTCP && m.flow.Vector != attack.VectorTCPAmplification {
		return flowspec.One(443)
	}
	return flowspec.Range{Lo: 1024, Hi: maxPacket}
}

// flags are the TCP flags of the vector; of one without any, those that no other vector has.
func (m *maker) flags() uint8 {
	if m.info.FlagsSet == 0 {
		return uint8(flowspec.FIN | flowspec.PSH | flowspec.URG)
	}
	return uint8(m.info.FlagsSet)
}

// protocolOf is the vector's protocol in a family, else the flow's, else UDP.
func protocolOf(f *Flow, info *attack.VectorInfo, is4 bool) uint8 {
	protocol := uint8(protoUDP)
	switch {
	case len(info.Protocols) > 0:
		protocol = info.Protocols[0]
	case f.Protocol != 0:
		protocol = f.Protocol
	}
	if protocol == protoICMP && !is4 {
		return protoICMPv6
	}
	return protocol
}

// usualSize is the length of a packet of a vector, in octets: where a protocol bounds its answers, that bound; else the
// order of magnitude that amplifiers are known to reach. Zero: as short as can be.
func usualSize(v attack.Vector) int {
	switch v {
	case attack.VectorDNSAmplification:
		return 4096 + udpHeader + ipv4Header // the buffer that resolvers offer (RFC 6891 section 6.2.5)
	case attack.VectorNTPAmplification:
		return 468 // six clients in a list of those that asked last
	case attack.VectorMemcachedAmplification:
		return 1428 // its own bound for UDP is 1,400 octets
	case attack.VectorSNMPAmplification, attack.VectorCLDAPAmplification, attack.VectorFragmentFlood:
		return 3000
	case attack.VectorRDPAmplification, attack.VectorSLPAmplification, attack.VectorCoAPAmplification, attack.VectorARMSAmplification,
		attack.VectorWSDiscoveryAmplification:
		return 1200
	case attack.VectorSYNFlood, attack.VectorACKFlood, attack.VectorRSTFlood, attack.VectorTCPAmplification:
		return 0
	case attack.VectorICMPFlood:
		return 84 // ping
	default:
		return 540 // 512 octets: the bound of CharGen, QOTD and RIP (RFC 864, RFC 865, RFC 1058)
	}
}

// checkSize refuses packets without room for their headers and mark.
func (f *Flow) checkSize() error {
	if f.Size == 0 {
		return nil
	}
	info := infoOf(f.Vector)
	for _, p := range f.Destinations {
		d := datagram{dst: p.Addr(), protocol: protocolOf(f, &info, p.Addr().Is4())}
		if least := d.least(); f.Size < least {
			return fmt.Errorf("size %d: a packet of %s to %s has at least %d octets", f.Size, f.Vector, p, least)
		}
	}
	if info.OnlyFragments && f.Size <= mtu {
		return fmt.Errorf("size %d: what is longer than %d octets is sent in fragments, so write more for %s", f.Size, mtu, f.Vector)
	}
	return nil
}
