package api

import (
	"fmt"

	"github.com/klauspost/compress/zstd"
)

// maxCompressed bounds an apply once it is compressed, in octets: what one entry of the log may take.
const maxCompressed = 8 << 20

// ApplySize measures an apply or a plan while its files or parts come in. Reading and judging so many documents takes seconds, so
// that one past the limits is refused before. Documents take about as much compressed in a file, a request and an entry of the log.
type ApplySize struct {
	plain      int
	compressed counter
	compressor *zstd.Encoder
}

// Add counts a file or a part, and fails as soon as all that was added is too much.
func (s *ApplySize) Add(b []byte) (err error) {
	if s.plain += len(b); s.plain > MaxParts {
		return pastLimit(MaxParts, "uncompressed")
	}
	if s.compressor == nil {
		// Without concurrency it has no goroutine, and need not be closed.
		if s.compressor, err = zstd.NewWriter(&s.compressed, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20)); err != nil {
			return fmt.Errorf("cannot make compressor: %w", err)
		}
	}
	if _, err := s.compressor.Write(b); err != nil {
		return fmt.Errorf("cannot compress: %w", err)
	}
	if s.compressed > maxCompressed {
		return pastLimit(maxCompressed, "compressed")
	}
	return nil
}

func pastLimit(most int, how string) error {
	return fmt.Errorf("this is more than one apply may have, %d MiB %s; apply the documents in several steps, without --prune", most>>20, how)
}

// counter counts the octets that are written.
type counter int

// Write implements io.Writer.
func (n *counter) Write(b []byte) (int, error) {
	*n += counter(len(b))
	return len(b), nil
}
