package traffic

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tidegate/tidegate/internal/flow/capture"
)

// pcapReader reads the IP packets of a capture file.
type pcapReader struct{ file *capture.Reader }

// maxRecordLength is the largest packet length accepted in a capture file. Capture tools write no
// longer records.
const maxRecordLength = 1 << 18

func newPcapReader(r io.Reader) (*pcapReader, error) {
	file, err := capture.NewReader(r)
	return &pcapReader{file}, err
}

// next returns the timestamp and content of the next IP packet, or io.EOF at the end of the file. A
// packet that the capture truncated is padded with zeros to its original length.
func (p *pcapReader) next() (time.Time, []byte, error) {
	for {
		r, err := p.file.Next()
		switch {
		case errors.Is(err, io.ErrUnexpectedEOF):
			return time.Time{}, nil, errors.New("the file is truncated in the middle of a packet")
		case errors.Is(err, capture.ErrFormat), r.Length > maxRecordLength:
			return time.Time{}, nil, errors.New("the file is damaged")
		case err != nil:
			return time.Time{}, nil, err
		case !capture.IsSupportedLinkType(r.Link):
			return time.Time{}, nil, fmt.Errorf("link type %d is not supported: record with Ethernet or raw IP", r.Link)
		}
		frame := make([]byte, r.Length)
		copy(frame, r.Data)
		r.Data = frame
		b := r.NetworkLayer()
		// Skip a packet whose IP length field exceeds its real length, because it cannot be sent.
		if parsed, ok := Parse(b); ok && int(parsed.Length) <= len(b) && parsed.Length >= ipv4Header {
			return r.Time, b[:parsed.Length], nil
		}
	}
}
