package api

import (
	"errors"
	"fmt"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/config/manifest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The refusals of an apply past its limits.
var (
	ErrApplyTooLong      = pastLimit(MaxParts, "uncompressed")
	errCompressedTooLong = pastLimit(controller.MaxEntry, "compressed")
	errTooHeavy          = fmt.Errorf("these documents take more memory than one request may: %d MiB, and %d MiB from an administrator; "+
		"apply them in several steps, without --prune", maxPartsWeight>>20, maxPartsWeightAdmin>>20)
)

func pastLimit(most int, how string) error {
	return fmt.Errorf("this is more than one apply may have, %d MiB %s; apply the documents in several steps, without --prune", most>>20, how)
}

// ApplySize measures an apply or a plan while its files or parts come in. One past the limits is then refused without the seconds
// that parsing and validation take. The exact size of the entry is checked by the controller.
type ApplySize struct {
	plain, weight int
	compressed    counter
	compressor    *zstd.Encoder
	pending       []byte // parts that are not compressed yet
}

// NewApplySize returns one that has counted nothing. It has no goroutine, and need not be closed.
func NewApplySize() *ApplySize {
	s := &ApplySize{}
	s.compressor, _ = zstd.NewWriter(&s.compressed, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20)) // fails only for a wrong option
	return s
}

// Add counts a file, and fails when all that was added is too much.
func (s *ApplySize) Add(b []byte) error {
	if s.plain += len(b); s.plain <= MaxParts {
		_, _ = s.compressor.Write(b) // a counter takes everything
	}
	return s.within(maxPartsWeightAdmin)
}

// addPart counts a part of a request. Compression starts only once the plain size exceeds the compressed limit.
func (s *ApplySize) addPart(part proto.Message) error {
	b, err := proto.Marshal(part)
	s.plain += len(b)
	s.weight += weigh(b, part.ProtoReflect().Descriptor(), maxNesting)
	s.pending = append(s.pending, b...)
	if s.plain > controller.MaxEntry {
		s.compressPending()
	}
	return err
}

func (s *ApplySize) compressPending() {
	_, _ = s.compressor.Write(s.pending) // a counter takes everything
	s.pending = nil
}

// within fails if what was counted is past a limit.
func (s *ApplySize) within(mostWeight int) error {
	switch {
	case s.plain > MaxParts:
		return ErrApplyTooLong
	case s.compressed > controller.MaxEntry:
		return errCompressedTooLong
	case s.weight > mostWeight:
		return errTooHeavy
	}
	return nil
}

// Estimate fails if the documents in the files that were added are past the limits, judged by a sample. The size of the files does not
// tell: compressed, the same documents can take a fifth more in a request, and short ones take much memory.
func (s *ApplySize) Estimate(sample manifest.Sample) error {
	if len(sample.Documents) == 0 {
		return nil
	}
	text, request := NewApplySize(), NewApplySize()
	_, _ = text.compressor.Write(sample.Text) // a counter takes everything
	for part := range partsOf((&pb.PlanRequest{Documents: sample.Documents}).ProtoReflect()) {
		if err := request.addPart(part.Interface()); err != nil {
			return err
		}
	}
	request.compressPending()
	if err := errors.Join(s.compressor.Flush(), text.compressor.Flush(), request.compressor.Flush()); err != nil {
		return err
	}
	const margin = 1.05 // for the error of the estimate
	whole := ApplySize{
		plain:      int(margin * float64(request.plain) / sample.Share),
		weight:     int(margin * float64(request.weight) / sample.Share),
		compressed: counter(margin * float64(request.compressed) / float64(text.compressed) * float64(s.compressed)),
	}
	if err := whole.within(maxPartsWeightAdmin); err != nil {
		return fmt.Errorf("estimated from a sample, %w", err)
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
