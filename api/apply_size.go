package api

import (
	"fmt"

	"github.com/klauspost/compress/zstd"
)

// maxCompressed bounds an apply once it is compressed, in octets: what one entry of the log may take.
const maxCompressed = 8 << 20

// The refusals of an apply past its limits.
var (
	ErrApplyTooLong      = pastLimit(MaxParts, "uncompressed")
	errCompressedTooLong = pastLimit(maxCompressed, "compressed")
)

func pastLimit(most int, how string) error {
	return fmt.Errorf("this is more than one apply may have, %d MiB %s; apply the documents in several steps, without --prune", most>>20, how)
}

// ApplySize measures an apply or a plan while its files or parts come in. One past the limits is then refused without the seconds
// that parsing and validation take. Compressed, documents take about as much in a file or a request as in an entry of the
// log; the exact size of the entry is checked by the controller.
type ApplySize struct {
	plain      int
	compressed counter
	compressor *zstd.Encoder
}

// NewApplySize returns one that has counted nothing. It has no goroutine, and need not be closed.
func NewApplySize() *ApplySize {
	s := &ApplySize{}
	s.compressor, _ = zstd.NewWriter(&s.compressed, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20)) // fails only for a wrong option
	return s
}

// Add counts a file or a part, and fails when all that was added is too much.
func (s *ApplySize) Add(b []byte) error {
	s.plain += len(b)
	if s.plain > MaxParts {
		return ErrApplyTooLong
	}
	_, _ = s.compressor.Write(b) // a counter takes everything
	if s.compressed > maxCompressed {
		return errCompressedTooLong
	}
	return nil
}

// counter counts the octets that are written.
type counter int

// Write implements io.Writer.
func (n *counter) Write(b []byte) (int, error) {
	*n += counter(len(b))
	return len(b), nil
}
