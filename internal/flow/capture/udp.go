package capture

import (
	"encoding/binary"
	"errors"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Why a packet gives no datagram.
var (
	ErrNotUDP     = errors.New("it is not UDP")
	ErrFragmented = errors.New("the datagram is fragmented")
	ErrSnapped    = errors.New("only the start of the datagram was captured")
)

// Datagram is a UDP datagram.
type Datagram struct {
	From    netip.Addr
	Port    uint16 // that it was sent to
	Payload []byte // a part of Record.Data
}

// UDP returns the packet's datagram. With ErrFragmented and ErrSnapped it has the start of the payload.
func (r *Record) UDP() (Datagram, error) {
	const (
		udp        = 17 // the protocol number
		udpHeader  = 8  // bytes, RFC 768
		ipv6Header = 40 // bytes, RFC 8200
	)
	p, seen := r.Packet()
	if seen == NotIP || p.Protocol != udp || !p.HasPorts {
		return Datagram{}, ErrNotUDP
	}
	b := r.Network()
	if p.Src.Is4() {
		b = b[int(b[0]&15)*4:]
	} else {
		next := b[6]
		b = b[ipv6Header:]
		for next != udp { // Packet has checked the chain
			length, _ := extension(next, b)
			next = b[0]
			b = b[length:]
		}
	}
	if len(b) < udpHeader {
		return Datagram{}, ErrNotUDP
	}
	length := max(int(binary.BigEndian.Uint16(b[4:])), udpHeader)
	d := Datagram{From: p.Src, Port: p.DstPort, Payload: b[udpHeader:min(length, len(b))]}
	switch {
	case length <= len(b):
		return d, nil
	case p.Fragment&flowspec.FirstFragment != 0:
		return d, ErrFragmented
	}
	return d, ErrSnapped
}
