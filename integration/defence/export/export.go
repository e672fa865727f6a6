// Package export simulates the flow export of routers for the defence benchmark. A Router samples
// the packets of scenarios, and its Encoder turns them into sFlow v5 or IPFIX datagrams. A Switch
// exports port counters as sFlow. Command defence feeds the datagrams to the real collector code.
package export

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

// Encoder turns the packets that a router has sampled into datagrams.
type Encoder interface {
	// Encode consumes the packets that were sampled since the last call, and calls the function
	// send for each datagram that is due. That function must not retain a datagram.
	Encode(now time.Time, samples []traffic.Packet, send func(datagram []byte))
}

// New returns an encoder for the format "sflow", "ipfix10" or "ipfix60". The number in the IPFIX
// formats is the active timeout in seconds.
func New(format string, agent netip.Addr, sampling int) (Encoder, error) {
	switch format {
	case "sflow":
		return &sflowEncoder{agent: agent, sampling: uint32(sampling), random: traffic.Seeded(agent)}, nil
	case "ipfix10":
		return newIPFIX(sampling, 10*time.Second), nil
	case "ipfix60":
		return newIPFIX(sampling, time.Minute), nil
	}
	return nil, fmt.Errorf("export %q is not sflow, ipfix10 or ipfix60", format)
}

// interfaceIndexes returns a packet's input and output interface. Interface 1 faces the Internet,
// and interface 2 faces the customers.
func interfaceIndexes(outbound bool) (input, output uint32) {
	if outbound {
		return 2, 1
	}
	return 1, 2
}

func append16(b []byte, values ...uint16) []byte {
	for _, v := range values {
		b = binary.BigEndian.AppendUint16(b, v)
	}
	return b
}

func append32(b []byte, values ...uint32) []byte {
	for _, v := range values {
		b = binary.BigEndian.AppendUint32(b, v)
	}
	return b
}

func append64(b []byte, values ...uint64) []byte {
	for _, v := range values {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b
}

func appendAddresses(b []byte, addresses ...netip.Addr) []byte {
	for _, address := range addresses {
		octets := address.As16()
		b = append(b, octets[16-address.BitLen()/8:]...)
	}
	return b
}
