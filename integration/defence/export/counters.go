package export

import (
	"net/netip"

	"github.com/tidegate/tidegate/integration/defence/judge"
)

// counterInterval is the sFlow counter polling interval in seconds. Routers usually use 20 or 30.
const counterInterval = 20

// Switch is an access switch that exports the counters of customers' ports as sFlow.
type Switch struct {
	Address netip.Addr

	ports     []port
	seconds   uint32
	datagrams uint32
}

type port struct {
	meter                     *judge.Meter
	customer                  int // index in the scenario's customers
	speed                     float64
	octets, packets, discards float64
}

// Connect adds a port for a scenario's customer and returns its ifIndex. The port speed is the
// lowest of 1 Gbps, 10 Gbps, 100 Gbps and so on that can carry lineMbps.
func (s *Switch) Connect(meter *judge.Meter, customer int, lineMbps float64) int {
	speed := 1e9
	for speed < lineMbps*1e6 {
		speed *= 10
	}
	s.ports = append(s.ports, port{meter: meter, customer: customer, speed: speed})
	return len(s.ports)
}

// Export adds the traffic of the most recently simulated second to the port counters, and sends the
// counter samples that are due.
func (s *Switch) Export(send func([]byte)) {
	s.seconds++
	for i := range s.ports {
		p := &s.ports[i]
		second := p.meter.Port(p.customer)
		packets := second.Carried.Packets
		p.packets += packets
		p.octets += max(second.Carried.Bytes+ethernetHeader*packets, shortestFrame*packets) + frameCheck*packets
		p.discards += max(0, second.Offered.Packets-packets)
		if index := uint32(i + 1); (s.seconds+index)%counterInterval == 0 {
			send(s.counterDatagram(index, p))
		}
	}
}

func (s *Switch) counterDatagram(index uint32, p *port) []byte {
	s.datagrams++
	b := append32(nil, 5, 1) // sFlow version 5, IPv4 agent
	b = appendAddresses(b, s.Address)
	b = append32(b, 0, s.datagrams, 1000*s.seconds, 1)
	b = append32(b, 2, 108, s.seconds/counterInterval, index, 1) // a counter sample with one record
	b = append32(b, 1, 88, index, 6)                             // if_counters of an Ethernet port
	b = append64(b, uint64(p.speed))
	b = append32(b, 1, 3)       // full duplex, up
	b = append64(b, 0, 0, 0, 0) // inbound counters
	b = append64(b, uint64(p.octets))
	return append32(b, uint32(uint64(p.packets)), 0, 0, uint32(uint64(p.discards)), 0, 0)
}
