package nfdump

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/tidegate/tidegate/internal/flow"
)

// maxIndexes is the maximum number of cached file indexes.
const maxIndexes = 2000

// fileID identifies one version of a file in the cache of indexes.
type fileID struct {
	path           string
	size, modified int64
}

// fileIndex holds the information from a first pass over a file that is needed to interpret its
// records.
type fileIndex struct {
	rates samplingRates
	// ingress holds the interfaces that are sampled on ingress. It also contains interface 0 of
	// each address family that is sampled on ingress on any interface.
	ingress map[inputInterface]bool
}

type inputInterface struct {
	number uint32
	ipv6   bool
}

// readFile passes the records of a file to the callback each, converting the file first if it has
// version 1.6. The callback's argument egressCopy is true for an egress record whose input
// interface is also sampled on ingress, which makes the record a duplicate.
func (s *Store) readFile(ctx context.Context, path string, each func(r *record, egressCopy bool)) error {
	var d *decoder
	select {
	case d = <-s.decoders:
		defer func() { s.decoders <- d }()
	case <-ctx.Done():
		return ctx.Err()
	}
	source := path
	x, err := s.loadIndex(ctx, d, source)
	if errors.Is(err, errOldLayout) {
		var remove func()
		if source, remove, err = s.convertOldFile(ctx, path); err != nil {
			return err
		}
		defer remove()
		x, err = s.loadIndex(ctx, d, source)
	}
	if err == nil {
		_, err = d.decodeFile(ctx, source, func(r *record) {
			r.rate = x.rates[r.exporter]
			if r.rate > 1 && !r.scaled {
				r.rate = 0
			}
			each(r, r.egress && x.ingress[inputInterface{r.input, r.Dst.Is6()}])
		})
	}
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("timed out reading the nfcapd files: %w", ctx.Err())
	case errors.As(err, new(*fs.PathError)):
		return fmt.Errorf("cannot read flows: %w", err)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		err = errors.New("it is truncated")
	}
	return fmt.Errorf("%w %q: %w", flow.ErrDamaged, path, err)
}

// loadIndex returns the index of a file from the cache, or builds it by decoding the file.
func (s *Store) loadIndex(ctx context.Context, d *decoder, path string) (*fileIndex, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	id := fileID{path, info.Size(), info.ModTime().UnixNano()}
	s.mu.Lock()
	x := s.indexes[id]
	s.mu.Unlock()
	if x != nil {
		return x, nil
	}
	x = &fileIndex{ingress: make(map[inputInterface]bool)}
	egress := false
	x.rates, err = d.decodeFile(ctx, path, func(r *record) {
		const maxInterfaces = 100_000
		egress = egress || r.egress
		if in := (inputInterface{r.input, r.Dst.Is6()}); !r.egress && !x.ingress[in] && len(x.ingress) < maxInterfaces {
			x.ingress[in], x.ingress[inputInterface{0, in.ipv6}] = true, true
		}
	})
	if err != nil {
		return nil, err
	}
	if !egress {
		x.ingress = nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.indexes) >= maxIndexes {
		clear(s.indexes)
	}
	s.indexes[id] = x
	return x, nil
}

// decodeFile opens and decodes the file at path. When ctx is done, it closes the file to interrupt
// the decoding.
func (d *decoder) decodeFile(ctx context.Context, path string, each func(*record)) (samplingRates, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	closeFile := func() { _ = f.Close() } // The file is only read.
	defer closeFile()
	defer context.AfterFunc(ctx, closeFile)()
	return d.decode(f, each)
}
