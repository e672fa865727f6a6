package api

import (
	"errors"
	"fmt"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/internal/limit"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/config/manifest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These are the errors for an apply request that exceeds a size limit.
var (
	ErrApplyTooLong      = applySizeLimitError(limit.MaxParts, "uncompressed")
	errCompressedTooLong = applySizeLimitError(controller.MaxEntry, "compressed")
	errApplyMemoryLimit  = fmt.Errorf("these documents exceed the memory limit of one request (%d MiB, or %d MiB for an administrator); "+
		"apply them in several steps, without --prune", limit.MaxPartsWeight>>20, limit.MaxPartsWeightAdmin>>20)
)

func applySizeLimitError(most int, how string) error {
	return fmt.Errorf("the documents exceed the size limit of one apply (%d MiB %s); apply the documents in several steps, "+
		"without --prune", most>>20, how)
}

// ApplySize tracks the size of an apply or plan request while its files or parts arrive. An
// oversized request can then be rejected without spending seconds on parsing and validation. The
// controller later checks the exact size of the log entry.
type ApplySize struct {
	uncompressed, weight int
	compressed           byteCounter
	compressor           *zstd.Encoder
	pending              []byte // parts not yet compressed
}

// NewApplySize returns an empty ApplySize. It starts no goroutine and does not need to be closed.
func NewApplySize() *ApplySize {
	s := &ApplySize{}
	// NewWriter fails only for an invalid option.
	s.compressor, _ = zstd.NewWriter(&s.compressed, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20))
	return s
}

// Add counts the contents of a file, and returns an error if the total exceeds a limit.
func (s *ApplySize) Add(b []byte) error {
	s.uncompressed += len(b)
	if s.uncompressed <= limit.MaxParts {
		_, _ = s.compressor.Write(b) // Writes to a byteCounter cannot fail.
	}
	return s.checkLimits(limit.MaxPartsWeightAdmin)
}

// addPart adds one message of a multipart request to the size totals. It starts compressing only
// once the uncompressed size exceeds the limit on the compressed size.
func (s *ApplySize) addPart(part proto.Message) error {
	b, err := proto.Marshal(part)
	s.uncompressed += len(b)
	s.weight += limit.EstimateDecodedSize(b, part.ProtoReflect().Descriptor(), limit.MaxNesting)
	s.pending = append(s.pending, b...)
	if s.uncompressed > controller.MaxEntry {
		s.compressPending()
	}
	return err
}

func (s *ApplySize) compressPending() {
	_, _ = s.compressor.Write(s.pending) // Writes to a byteCounter cannot fail.
	s.pending = nil
}

// checkLimits returns an error if the uncompressed size, the compressed size or the estimated
// decoded size exceeds its limit. The limit on the decoded size is mostWeight bytes.
func (s *ApplySize) checkLimits(mostWeight int) error {
	switch {
	case s.uncompressed > limit.MaxParts:
		return ErrApplyTooLong
	case s.compressed > controller.MaxEntry:
		return errCompressedTooLong
	case s.weight > mostWeight:
		return errApplyMemoryLimit
	}
	return nil
}

// Estimate predicts the size of the request from a sample of the documents in the files passed to
// Add. It returns an error if the request would exceed a limit. The file sizes alone are not
// sufficient: documents can compress to a fifth more in a request than in a file, and short
// documents need a lot of memory when decoded.
func (s *ApplySize) Estimate(sample manifest.Sample) error {
	if len(sample.Documents) == 0 {
		return nil
	}
	text, request := NewApplySize(), NewApplySize()
	_, _ = text.compressor.Write(sample.Text) // Writes to a byteCounter cannot fail.
	for part := range splitIntoParts((&pb.PlanRequest{Documents: sample.Documents}).ProtoReflect()) {
		if err := request.addPart(part.Interface()); err != nil {
			return err
		}
	}
	request.compressPending()
	if err := errors.Join(s.compressor.Flush(), text.compressor.Flush(), request.compressor.Flush()); err != nil {
		return err
	}
	const margin = 1.05 // allowance for estimation error
	whole := ApplySize{
		uncompressed: int(margin * float64(request.uncompressed) / sample.Share),
		weight:       int(margin * float64(request.weight) / sample.Share),
		compressed:   byteCounter(margin * float64(request.compressed) / float64(text.compressed) * float64(s.compressed)),
	}
	if err := whole.checkLimits(limit.MaxPartsWeightAdmin); err != nil {
		return fmt.Errorf("estimated from a sample, %w", err)
	}
	return nil
}

// byteCounter is an io.Writer that counts and discards the bytes written to it.
type byteCounter int

// Write implements io.Writer.
func (n *byteCounter) Write(b []byte) (int, error) {
	*n += byteCounter(len(b))
	return len(b), nil
}
