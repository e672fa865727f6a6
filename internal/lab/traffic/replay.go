package traffic

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/gopacket/gopacket"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Recording configures how Replay sends a packet capture.
type Recording struct {
	// File is a capture in the classic pcap format, with Ethernet or raw IP packets.
	File io.Reader
	// Class is the name under which the sent packets are counted. They carry no mark, so Receive
	// needs a Watch to classify them.
	Class string
	// To replaces the recorded destinations. If it is a prefix, each destination keeps its host
	// bits. It is required, so that no packet goes to the recorded destinations. Packets of the
	// other address family are skipped.
	To Prefix
	// From optionally replaces the recorded sources, in the same way as the field To replaces the
	// destinations. This is useful because routers drop packets from private addresses.
	From Prefix
	// Speed is the factor by which the replay is faster than the recording. Zero means the original
	// speed. MaxPacketsPerSecond applies at any speed.
	Speed float64
	// Totals suppresses all output except the final summary.
	Totals bool
}

func (r *Recording) check() error {
	if err := checkClass(r.Class); err != nil {
		return err
	}
	if !r.To.IsValid() {
		return errors.New("the destination is missing: write the address or prefix in a lab that replaces the recorded destinations")
	}
	if r.From.IsValid() && r.From.Addr().Is4() != r.To.Addr().Is4() {
		return fmt.Errorf("from %s and to %s are in different address families", r.From, r.To)
	}
	if r.Speed < 0 || r.Speed > 1000 {
		return fmt.Errorf("speed %g: write a number above 0, at most 1000", r.Speed)
	}
	return nil
}

// sendOffset returns how long after the start of the replay a packet is due. That is the difference
// between the packet's recorded time and that of the first packet, divided by r.Speed.
func (r *Recording) sendOffset(first, at time.Time) time.Duration {
	passed := max(at.Sub(first), 0)
	if r.Speed == 0 {
		return passed
	}
	return time.Duration(float64(passed) / r.Speed)
}

// rewriteAddresses moves the packet's addresses into r.To and r.From, and updates its checksums
// incrementally (RFC 1624). It returns false if b is not an IP packet of the same family as r.To.
// MAC addresses need no rewriting, because the kernel builds a new frame.
func (r *Recording) rewriteAddresses(b []byte) bool {
	p, ok := Parse(b)
	is4 := p.Dst.Is4()
	if !ok || is4 != r.To.Addr().Is4() {
		return false
	}
	from, until := 8, ipv6Header
	if is4 {
		from, until = 12, ipv4Header
	}
	addresses := b[from:until]
	before, half := gopacket.ComputeChecksum(addresses, 0), len(addresses)/2
	r.To.replaceNetworkBits(addresses[half:])
	if r.From.IsValid() {
		r.From.replaceNetworkBits(addresses[:half])
	}
	after := gopacket.ComputeChecksum(addresses, 0)
	if is4 {
		updateChecksum(b[10:], before, after)
	}
	if p.Fragment&flowspec.IsFragment != 0 {
		return true // later fragments have no transport checksum
	}
	at := 0
	switch p.Protocol {
	case protoTCP:
		at = 16
	case protoUDP:
		at = 6
	case protoICMPv6:
		at = 2
	default:
		return true
	}
	body := b[len(b)-p.payloadLength:]
	if len(body) >= at+2 && (p.Protocol != protoUDP || body[at]|body[at+1] != 0) {
		updateChecksum(body[at:], before, after)
	}
	return true
}

// replaceNetworkBits overwrites the network bits of address with those of p, and keeps the host
// bits.
func (p *Prefix) replaceNetworkBits(address []byte) {
	for i, n := range p.Addr().AsSlice() {
		host := byte(0xff) >> min(max(p.Bits()-8*i, 0), 8) // mask of this octet's host bits
		address[i] = address[i]&host | n&^host
	}
}

// updateChecksum incrementally updates the Internet checksum at the start of b (RFC 1624). The
// arguments before and after are the old and the new sum of the words that have changed.
func updateChecksum(b []byte, before, after uint32) {
	sum := uint32(^binary.BigEndian.Uint16(b)) + after + uint32(gopacket.FoldChecksum(before))
	binary.BigEndian.PutUint16(b, gopacket.FoldChecksum(sum))
}
