package traffic

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Recording says how a capture is sent again.
type Recording struct {
	// File is a capture in the classic pcap format, of Ethernet or raw IP.
	File io.Reader
	// Class is the word under which what is sent is counted. The packets bear no mark: Receive knows them by a Watch.
	Class string
	// To takes the place of the destinations: an address, or a prefix whose hosts are numbered as the recorded ones. It is
	// mandatory, so that nothing goes where the recording went. Packets of the other family are left out.
	To Prefix
	// From takes the place of the sources in the same way, if it is set: routers discard what comes from private space.
	From Prefix
	// Speed is how many times faster than recorded; 0: once. Whatever it is, MaxPacketsPerSecond holds.
	Speed float64
	// Totals: only the closing summary is written.
	Totals bool
}

func (r *Recording) check() error {
	if err := checkClass(r.Class); err != nil {
		return err
	}
	if !r.To.IsValid() {
		return errors.New("the destination is missing: write the address or prefix of a lab, which takes the place of the recorded ones")
	}
	if r.From.IsValid() && r.From.Addr().Is4() != r.To.Addr().Is4() {
		return fmt.Errorf("from %s and to %s are of different families", r.From, r.To)
	}
	if r.Speed < 0 || r.Speed > 1000 {
		return fmt.Errorf("speed %g: write a number above 0, at most 1000", r.Speed)
	}
	return nil
}

// due is when a packet is to leave, counted from the first one.
func (r *Recording) due(first, at time.Time) time.Duration {
	passed := max(at.Sub(first), 0)
	if r.Speed == 0 {
		return passed
	}
	return time.Duration(float64(passed) / r.Speed)
}

// redirect writes other addresses into a packet, and mends the checksums by the difference (RFC 1624); it reports false
// for a packet of the other family, and for what is none. Link addresses need no rewriting: the kernel makes a new frame.
func (r *Recording) redirect(b []byte) bool {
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
	before, half := sum(addresses), len(addresses)/2
	r.To.put(addresses[half:])
	if r.From.IsValid() {
		r.From.put(addresses[:half])
	}
	after := sum(addresses)
	if is4 {
		mend(b[10:], before, after)
	}
	if p.Fragment&flowspec.IsFragment != 0 {
		return true // the checksum is in the first one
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
	body := b[len(b)-p.body:]
	if len(body) >= at+2 && (p.Protocol != protoUDP || body[at]|body[at+1] != 0) {
		mend(body[at:], before, after)
	}
	return true
}

// put moves an address into the prefix.
func (p *Prefix) put(address []byte) {
	for i, n := range p.Addr().AsSlice() {
		host := byte(0xff) >> min(max(p.Bits()-8*i, 0), 8) // its bits
		address[i] = address[i]&host | n&^host
	}
}

// mend changes a checksum as one of the words that it covers changes.
func mend(b []byte, before, after uint32) {
	s := uint32(^binary.BigEndian.Uint16(b)) + after
	for before > 0xffff {
		before = before>>16 + before&0xffff
	}
	s += uint32(^uint16(before))
	for s > 0xffff {
		s = s>>16 + s&0xffff
	}
	binary.BigEndian.PutUint16(b, ^uint16(s))
}
