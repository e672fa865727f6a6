package codec

import (
	"runtime"
	"slices"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/policy"
)

// countingWriter is an io.Writer that discards its input and counts the bytes.
type countingWriter int

func (n *countingWriter) Write(b []byte) (int, error) {
	*n += countingWriter(len(b))
	return len(b), nil
}

// Fits returns ErrTooLarge if the changes do not fit into one log entry. It compresses them as a
// stream and stops as soon as they clearly exceed the limit. If the size is close to the limit, it
// compresses them again in the same way as the entry. It ignores other errors, which surface when
// the entry is encoded.
func Fits(changes []policy.Change) error {
	var compressed countingWriter
	z, err := zstd.NewWriter(&compressed, compressionOptions()...)
	if err != nil {
		return nil
	}
	defer func() { _ = z.Close() }() // A countingWriter does not fail.
	var raw []byte
	parts := slices.Collect(slices.Chunk(changes, 1000))
	for several := range slices.Chunk(parts, runtime.GOMAXPROCS(0)) {
		// Encode the parts of each group concurrently.
		packed := make([][]byte, len(several))
		var g errgroup.Group
		for i, part := range several {
			g.Go(func() (err error) {
				packed[i], err = PackItem(Item{Changes: part})
				return err
			})
		}
		if err := g.Wait(); err != nil {
			return nil
		}
		for _, b := range packed {
			raw = append(raw, b...)
			_, _ = z.Write(b)
			switch {
			case len(raw) > maxBody:
				return &tooLargeError{len(raw), maxBody, "uncompressed"}
			case int(compressed) > MaxEntry+MaxEntry/20:
				return &tooLargeError{int(compressed), MaxEntry, "compressed"}
			}
		}
	}
	if int(compressed) < MaxEntry-MaxEntry/20 {
		return nil
	}
	return checkCompressedSize(raw)
}

// checkCompressedSize returns ErrTooLarge if raw exceeds MaxEntry after compression. It uses its
// own compressor, because the node's Packer compresses one entry at a time and would delay signals.
func checkCompressedSize(raw []byte) error {
	if len(raw) <= MaxEntry {
		return nil
	}
	own, err := NewPacker()
	if err != nil {
		return nil
	}
	if n := len(own.enc.EncodeAll(raw, nil)); n > MaxEntry { // The whole entry would be even larger.
		return &tooLargeError{n, MaxEntry, "compressed"}
	}
	return nil
}
