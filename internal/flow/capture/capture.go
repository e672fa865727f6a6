// Package capture reads packets from pcap and pcapng streams, and parses the headers on which
// FlowSpec rules match. A Reader returns one Record for each packet, using pcapgo for the file
// formats. Scan visits the IP packets of a capture, and a Reassembler extracts its UDP datagrams.
//
// The callers are internal/traffic/impact, internal/collector/replay, the flow decoder (for sampled packet headers)
// and the lab.
package capture

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/gopacket/gopacket"
	"github.com/gopacket/gopacket/layers"
	"github.com/gopacket/gopacket/pcapgo"
)

// ErrFormat is returned if the input is not a pcap or pcapng capture, or is damaged.
var ErrFormat = errors.New("not a valid pcap or pcapng capture")

const (
	// maxPacketSize is the maximum packet size in a pcap file. It exceeds the size that tcpdump
	// writes.
	maxPacketSize = 1 << 20
	// maxReadPerPacket limits the bytes read for one packet, including the metadata before it.
	// Without a limit, pcapgo would buffer as much as a corrupt length field specifies.
	maxReadPerPacket = 64 << 20
)

// Record is one captured packet.
type Record struct {
	Time time.Time // zero if the file has no timestamp
	Link uint32    // link type, as numbered by tcpdump
	// Length is the original length of the packet. Data may be truncated to fewer bytes.
	Length uint32
	Data   []byte // valid until the next call of Next
}

// Reader reads the packets of a pcap or pcapng capture.
type Reader struct {
	input   io.LimitedReader
	packets gopacket.ZeroCopyPacketDataSource
	// link is the link type of the file or, in pcapng, of the last packet read.
	link layers.LinkType
}

// NewReader reads the file header from r, and returns a Reader for the packets that follow.
func NewReader(r io.Reader) (*Reader, error) {
	c := &Reader{input: io.LimitedReader{R: r, N: maxReadPerPacket}}
	buffered := bufio.NewReaderSize(&c.input, 1<<16)
	magic, err := buffered.Peek(4)
	switch {
	case err != nil:
	case string(magic[:2]) == "\x1f\x8b":
		err = errors.New("the file is compressed; unpack it with gunzip first")
	case string(magic) == "\n\r\r\n":
		c.packets, err = pcapgo.NewNgReader(buffered, pcapgo.NgReaderOptions{WantMixedLinkType: true})
	default:
		var classic *pcapgo.Reader
		if classic, err = pcapgo.NewReader(buffered); err == nil {
			classic.SetSnaplen(maxPacketSize)
			c.packets, c.link = classic, classic.LinkType()
		}
	}
	if isEOF(err) {
		err = errors.New("the file is empty or truncated")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return c, nil
}

func isEOF(err error) bool { return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) }

// Next returns the next packet. It returns io.EOF at the end of the capture, and
// io.ErrUnexpectedEOF if the file is truncated.
func (c *Reader) Next() (Record, error) {
	c.input.N = maxReadPerPacket
	data, info, err := c.packets.ZeroCopyReadPacketData()
	switch {
	case c.input.N == 0:
		return Record{}, fmt.Errorf("%w: a block is larger than %d MiB", ErrFormat, maxReadPerPacket>>20)
	case isEOF(err) && info.CaptureLength > 0:
		return Record{}, io.ErrUnexpectedEOF
	case isEOF(err):
		return Record{}, err
	case err != nil:
		return Record{}, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	if len(info.AncillaryData) > 0 {
		c.link, _ = info.AncillaryData[0].(layers.LinkType)
	}
	return Record{Time: info.Timestamp, Link: uint32(c.link), Length: uint32(max(info.Length, len(data))), Data: data}, nil
}
