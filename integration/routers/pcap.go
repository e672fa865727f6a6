package routers

import (
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"github.com/gopacket/gopacket"
	"github.com/gopacket/gopacket/layers"
	"github.com/gopacket/gopacket/pcapgo"
)

// Capture writes a synthetic pcap file of the messages that one BGP speaker sends, as input for
// tools that read captures. The packets, sequence numbers and timestamps are derived from the
// messages, and nothing is sent.
type Capture struct {
	w       *pcapgo.Writer
	seq     uint32 // TCP sequence number of the next octet
	packets uint32 // packets written so far
}

// NewCapture writes the pcap file header to w and returns a Capture. The file is little-endian, has
// microsecond timestamps, and holds packets that begin with the IP header (LINKTYPE_RAW,
// draft-ietf-opsawg-pcap).
func NewCapture(w io.Writer) (*Capture, error) {
	file := pcapgo.NewWriter(w)
	if err := file.WriteFileHeader(65535, layers.LinkTypeRaw); err != nil {
		return nil, fmt.Errorf("cannot write capture: %w", err)
	}
	return &Capture{w: file, seq: 1}, nil
}

// Update writes a packet from 127.0.0.1 to port Port of 127.0.0.11 that holds one BGP UPDATE with
// the given path attributes (RFC 4271 section 4.3).
func (c *Capture) Update(attributes []byte) error {
	const bgpHead, withdrawn, update = 19, 2, 2
	be := binary.BigEndian
	message := make([]byte, 16, bgpHead+withdrawn+2+len(attributes))
	for i := range message {
		message[i] = 0xff
	}
	message = be.AppendUint16(message, uint16(bgpHead+withdrawn+2+len(attributes)))
	message = append(message, update, 0, 0)
	message = be.AppendUint16(message, uint16(len(attributes)))
	message = append(message, attributes...)

	// The IPv4 header (RFC 791) has no checksum.
	packet := []byte{0x45, 0, 0, 0, 0, 0, 0x40, 0, 64, 6, 0, 0, 127, 0, 0, 1, 127, 0, 0, 11}
	be.PutUint16(packet[2:], uint16(40+len(message)))
	// The TCP header (RFC 9293) has no checksum.
	packet = be.AppendUint16(be.AppendUint16(packet, 40000), Port)
	packet = be.AppendUint32(be.AppendUint32(packet, c.seq), 1)
	packet = append(packet, 0x50, 0x18, 0xff, 0xff, 0, 0, 0, 0) // 20-octet header; PSH, ACK; window
	packet = append(packet, message...)
	c.seq += uint32(len(message))
	c.packets++

	info := gopacket.CaptureInfo{Timestamp: time.Unix(int64(c.packets), 0), CaptureLength: len(packet), Length: len(packet)}
	if err := c.w.WritePacket(info, packet); err != nil {
		return fmt.Errorf("cannot write capture: %w", err)
	}
	return nil
}
