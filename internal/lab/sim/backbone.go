package sim

import (
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"
)

const (
	// BackboneRouters is the number of routers across which a Backbone spreads its traffic.
	BackboneRouters = 8
	// BackbonePackets is a Backbone's normal traffic in packets per second. Sampled at 1:200, it
	// yields 200,000 flows per second.
	BackbonePackets = 40e6

	// Each customer has backboneConnections concurrent connections, spread over backboneHosts
	// hosts.
	backboneConnections, backboneHosts = 512, 32
	// connectionSeconds is the lifetime of a simulated connection.
	connectionSeconds = 20
	// zipfOffset flattens the top of the distribution: the largest of 2,000 customers gets about 2
	// % of the traffic.
	zipfOffset = 10
	// These are the numbers of sFlow and IPFIX records that fit into a datagram of 1,400 octets.
	sflowPerDatagram, ipfixPerDatagram = 7, 25
)

// Backbone simulates the flow exports of several routers, for benchmarks. The traffic volumes of
// its customers follow Zipf's law. Each exported record represents one sampled packet.
type Backbone struct {
	ipfix      bool
	send       func(router int, datagram []byte)
	random     *rand.Rand
	cumulative []float64 // running sum of the customers' weights
	routers    [BackboneRouters]backboneRouter
}

type backboneRouter struct {
	pending                  []Flow
	datagrams, records, pool int
}

// NewBackbone returns a Backbone that passes its datagrams to the function send. They are IPFIX if
// ipfix is true, and sFlow otherwise. The random seed is fixed, so every Backbone generates the
// same packets.
func NewBackbone(customers int, ipfix bool, send func(router int, datagram []byte)) *Backbone {
	b := &Backbone{ipfix: ipfix, send: send, random: rand.New(rand.NewPCG(1, 2))}
	total := 0.0
	for i := range customers {
		total += RelativeSize(i)
		b.cumulative = append(b.cumulative, total)
	}
	return b
}

// RelativeSize returns the traffic volume of a Backbone's customer as a fraction of that of
// customer 0, the largest.
func RelativeSize(customer int) float64 { return zipfOffset / float64(customer+zipfOffset) }

// CustomerHost returns an address in the /24 of a Backbone's customer.
func CustomerHost(customer, host int) netip.Addr {
	return netip.AddrFrom4([4]byte{byte(20 + customer>>16), byte(customer >> 8), byte(customer), byte(host)})
}

// RemoteHost returns an address that belongs to no customer.
func RemoteHost(n uint32) netip.Addr {
	return netip.AddrFrom4([4]byte{byte(40 + n>>24%50), byte(n >> 16), byte(n >> 8), byte(n)})
}

// RouterAddress returns the loopback address of a Backbone's router.
func RouterAddress(router int) netip.Addr {
	return netip.AddrFrom4([4]byte{127, 0, 0, byte(1 + router)})
}

// RandomLegitimatePacket returns a random packet of legitimate traffic: a TCP or QUIC download, a request to a
// web server, or a DNS response.
func (b *Backbone) RandomLegitimatePacket(now time.Time) Flow {
	const tcp, udp, syn, ack, push = 6, 17, 0x02, 0x10, 0x08
	customer, _ := slices.BinarySearch(b.cumulative, b.random.Float64()*b.cumulative[len(b.cumulative)-1])
	number := b.random.IntN(backboneConnections)
	generation := (now.Unix() + int64(number)) / connectionSeconds
	connection := rand.New(rand.NewPCG(uint64(generation), uint64(customer*backboneConnections+number)))
	f := Flow{
		Source: RemoteHost(connection.Uint32()), Destination: CustomerHost(customer, 1+number%backboneHosts),
		Protocol: tcp, TCPFlags: ack, SourcePort: 443, DestinationPort: uint16(32768 + connection.IntN(28_000)), Bytes: 1500,
	}
	switch percentile := connection.IntN(100); {
	case percentile < 25:
		f.SourcePort = f.DestinationPort
		f.DestinationPort = 443
		f.Bytes = 52
		if percentile < 3 {
			f.TCPFlags = syn
			f.Bytes = 60
		}
	case percentile < 45:
		f.Protocol = udp
		f.TCPFlags = 0
		f.Bytes = 1280
		if percentile < 28 {
			f.SourcePort = 53
			f.Bytes = 80 + b.random.Uint32N(300)
		}
	case percentile < 60:
		f.TCPFlags |= push
		f.Bytes = 100 + b.random.Uint32N(1300)
	}
	return f
}

// Export queues a sampled packet at the router that carries its connection. When the router has
// enough records to fill a datagram, Export sends the datagram.
func (b *Backbone) Export(now time.Time, sampling int, f Flow) {
	number := (int(f.Source.As4()[3]) + int(f.DestinationPort)) % BackboneRouters
	r := &b.routers[number]
	f.Packets = 1
	f.Input = 1
	f.Output = 2
	r.pending = append(r.pending, f)
	switch {
	case b.ipfix && len(r.pending) == ipfixPerDatagram:
		b.send(number, r.encodeIPFIX(now, sampling))
	case !b.ipfix && len(r.pending) == sflowPerDatagram:
		b.send(number, r.encodeSFlow(RouterAddress(number), sampling))
	default:
		return
	}
	r.datagrams++
	r.records += len(r.pending)
	r.pending = r.pending[:0]
}

func (r *backboneRouter) encodeIPFIX(now time.Time, sampling int) []byte {
	const (
		templateEvery = 100 // resend the template every this many datagrams
		rate          = 34
		start         = 152
		end           = 153
	)
	var sets [][]byte
	if r.datagrams%templateEvery == 0 {
		sets = append(sets, Set(2, Template(256, append(FlowFields(false), Field{rate, 4}, Field{start, 8}, Field{end, 8})...)))
	}
	var records []byte
	for _, f := range r.pending {
		records = appendUint32s(append(records, Record(f)...), sampling)
		records = binary.BigEndian.AppendUint64(records, uint64(now.UnixMilli()))
		records = binary.BigEndian.AppendUint64(records, uint64(now.UnixMilli()))
	}
	datagram := IPFIX(now, 1, append(sets, Set(256, records))...)
	binary.BigEndian.PutUint32(datagram[8:], uint32(r.records))
	return datagram
}

func (r *backboneRouter) encodeSFlow(agent netip.Addr, sampling int) []byte {
	const ethernetHeader, captured = 14, 128 // octets
	datagram := SFlow{Agent: agent, Sequence: r.datagrams + 1}
	for i, f := range r.pending {
		length := int(f.Bytes) + ethernetHeader
		header := make([]byte, min(length, captured))
		copy(header, Frame(f, length-len(Frame(f, 0))))
		r.pool += sampling
		datagram.Samples = append(datagram.Samples, FlowSample{
			Sequence: r.records + i + 1, Source: 1, Rate: sampling, Pool: r.pool, Input: 1, Output: 2, Header: header, Length: length,
		})
	}
	return datagram.Bytes()
}
