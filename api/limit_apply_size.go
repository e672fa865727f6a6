package api

import (
	"fmt"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/internal/limit"
	"github.com/tidegate/tidegate/controller"
)

// applySize tracks the size of an apply or plan request while its parts arrive. An oversized request
// can then be rejected without spending seconds on validation. The controller later checks the exact
// size of the log entry.
type applySize struct {
	uncompressed, weight int
	compressed           byteCounter
	compressor           *zstd.Encoder
	pending              []byte // parts not yet compressed
}

// newApplySize returns an empty applySize. It starts no goroutine and does not need to be closed.
func newApplySize() *applySize {
	s := &applySize{}
	// NewWriter fails only for an invalid option.
	s.compressor, _ = zstd.NewWriter(&s.compressed, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20))
	return s
}

// addPart adds one message of a multipart request to the size totals. It starts compressing only
// once the uncompressed size exceeds the limit on the compressed size.
func (s *applySize) addPart(part proto.Message) error {
	b, err := proto.Marshal(part)
	s.uncompressed += len(b)
	s.weight += limit.EstimateDecodedSize(b, part.ProtoReflect().Descriptor(), limit.MaxNesting)
	s.pending = append(s.pending, b...)
	if s.uncompressed > controller.MaxEntry {
		_, _ = s.compressor.Write(s.pending) // Writes to a byteCounter cannot fail.
		s.pending = nil
	}
	return err
}

// checkLimits returns an error if the uncompressed size, the compressed size or the estimated
// decoded size exceeds its limit. The limit on the decoded size is mostWeight bytes.
func (s *applySize) checkLimits(mostWeight int) error {
	switch {
	case s.uncompressed > limit.MaxParts:
		return applySizeLimitError(limit.MaxParts, "uncompressed")
	case s.compressed > controller.MaxEntry:
		return applySizeLimitError(controller.MaxEntry, "compressed")
	case s.weight > mostWeight:
		return fmt.Errorf("these documents exceed the memory limit of one request (%d MiB, or %d MiB for an administrator); "+
			"apply them in several steps, without --prune", limit.MaxPartsWeight>>20, limit.MaxPartsWeightAdmin>>20)
	}
	return nil
}

func applySizeLimitError(most int, how string) error {
	return fmt.Errorf("the documents exceed the size limit of one apply (%d MiB %s); apply the documents in several steps, "+
		"without --prune", most>>20, how)
}

// byteCounter is an io.Writer that counts and discards the bytes written to it.
type byteCounter int

// Write implements io.Writer.
func (n *byteCounter) Write(b []byte) (int, error) {
	*n += byteCounter(len(b))
	return len(b), nil
}
