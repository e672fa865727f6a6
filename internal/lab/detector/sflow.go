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

	"github.com/tidegate/tidegate/internal/lab/traffic"
)

// SFlow is the sFlow v5 agent of a lab router. It samples inbound packets before any rule acts on them.
type SFlow struct {
	Agent      netip.Addr // IPv4
	Collector  netip.AddrPort
	Interfaces []string
	Rate       uint32 // one packet in so many
}

// Run exports samples from the caller's network namespace until ctx ends.
func (s SFlow) Run(ctx context.Context) error {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(s.Collector))
	if err != nil {
		return fmt.Errorf("cannot export sFlow to %s: %w", s.Collector, err)
	}
	began, sequence := time.Now(), uint32(0)
	err = traffic.Capture(ctx, s.Interfaces, func(at time.Time, packet []byte) {
		const shortestHeader = 20
		if len(packet) >= shortestHeader && rand.N(s.Rate) == 0 {
			sequence++
			_, _ = conn.Write(s.datagram(sequence, at.Sub(began), packet)) // like a router, it ignores an absent collector
		}
	})
	return errors.Join(err, conn.Close())
}

// datagram is one flow sample with the first bytes of an IP packet in an Ethernet frame.
func (s SFlow) datagram(sequence uint32, uptime time.Duration, packet []byte) []byte {
	const ethernet, checksum, input, output = 14, 4, 1, 2
	etherType, length := uint16(0x0800), uint32(binary.BigEndian.Uint16(packet[2:]))
	if packet[0]>>4 == 6 {
		etherType, length = 0x86dd, 40+uint32(binary.BigEndian.Uint16(packet[4:]))
	}
	header := append(binary.BigEndian.AppendUint16(make([]byte, ethernet-2), etherType), packet...)
	size := uint32(len(header))
	padded := (size + 3) &^ 3
	var out []byte
	for _, word := range []uint32{
		5, 1, binary.BigEndian.Uint32(s.Agent.AsSlice()), 0, sequence, uint32(uptime.Milliseconds()), 1, // datagram
		1, 56 + padded, sequence, input, s.Rate, sequence * s.Rate, 0, input, output, 1, // flow sample
		1, 16 + padded, 1, ethernet + length + checksum, checksum, size, // raw packet header
	} {
		out = binary.BigEndian.AppendUint32(out, word)
	}
	return append(append(out, header...), make([]byte, padded-size)...)
}
