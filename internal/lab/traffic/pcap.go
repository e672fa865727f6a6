package traffic

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tidegate/tidegate/internal/flow/capture"
)

// pcap reads the IP packets of a capture.
type pcap struct{ file *capture.Reader }

// longestRecord bounds one packet of a file; no writer keeps more.
const longestRecord = 1 << 18

func newPcap(r io.Reader) (*pcap, error) {
	file, err := capture.NewReader(r)
	return &pcap{file}, err
}

// next returns the next IP packet as it was on the wire, and when it was. What the capture has not kept is zero. The
// error is io.EOF at the end.
func (p *pcap) next() (time.Time, []byte, error) {
	for {
		r, err := p.file.Next()
		switch {
		case errors.Is(err, io.ErrUnexpectedEOF):
			return time.Time{}, nil, errors.New("it breaks off in the middle of a packet")
		case errors.Is(err, capture.ErrFormat), r.Length > longestRecord:
			return time.Time{}, nil, errors.New("the file is damaged")
		case err != nil:
			return time.Time{}, nil, err
		case !capture.Known(r.Link):
			return time.Time{}, nil, fmt.Errorf("packets of link type %d are not known: record with Ethernet or raw IP", r.Link)
		}
		frame := make([]byte, r.Length)
		copy(frame, r.Data)
		r.Data = frame
		b := r.Network()
		// What says that it is longer than it was cannot be sent.
		if parsed, ok := Parse(b); ok && int(parsed.Length) <= len(b) && parsed.Length >= ipv4Header {
			return r.Time, b[:parsed.Length], nil
		}
	}
}
