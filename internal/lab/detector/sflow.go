package detector

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/lab/traffic"
)

// SFlow is the sFlow v5 agent of a lab router. It samples inbound packets before any rule acts on
// them.
type SFlow struct {
	Agent      netip.Addr // IPv4
	Collector  netip.AddrPort
	Interfaces []string
	Rate       uint32 // samples one in Rate packets
}

// Run exports samples from the caller's network namespace until ctx ends.
func (s SFlow) Run(ctx context.Context) error {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(s.Collector))
	if err != nil {
		return fmt.Errorf("cannot export sFlow to %s: %w", s.Collector, err)
	}
	began := time.Now()
	sequence := 0
	err = traffic.Capture(ctx, s.Interfaces, func(at time.Time, packet []byte) {
		const shortestHeader = 20
		if len(packet) >= shortestHeader && rand.N(s.Rate) == 0 {
			sequence++
			// Ignore an unreachable collector.
			_, _ = conn.Write(s.encodeDatagram(sequence, at.Sub(began), packet))
		}
	})
	return errors.Join(err, conn.Close())
}

// encodeDatagram returns an sFlow datagram with one flow sample, which holds the start of the IP
// packet behind a synthetic Ethernet header.
func (s SFlow) encodeDatagram(sequence int, uptime time.Duration, packet []byte) []byte {
	const (
		macAddresses = 12
		ipv6Header   = 40
		input        = 1
		output       = 2
	)
	etherType := uint16(0x0800)
	length := int(binary.BigEndian.Uint16(packet[2:]))
	if packet[0]>>4 == 6 {
		etherType = 0x86dd
		length = ipv6Header + int(binary.BigEndian.Uint16(packet[4:]))
	}
	ethernet := binary.BigEndian.AppendUint16(make([]byte, macAddresses), etherType)
	sample := sim.FlowSample{
		Sequence: sequence, Source: input, Rate: int(s.Rate), Pool: sequence * int(s.Rate), Input: input, Output: output,
		Header: append(ethernet, packet...), Length: len(ethernet) + length,
	}
	return sim.SFlow{Agent: s.Agent, Sequence: sequence, Uptime: uptime, Samples: []sim.FlowSample{sample}}.Bytes()
}
