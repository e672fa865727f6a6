package logstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"
	"runtime/debug"
	"time"

	"go.etcd.io/bbolt"

	"github.com/tidegate/tidegate/controller/internal/codec"
)

// checkPages opens a bbolt file read-only and reads all its keys, to detect damaged pages. If the
// file were opened for writing, bbolt would crash the process on such a page. A missing or empty
// file passes.
func checkPages(path string) (err error) {
	if info, err := os.Stat(path); err != nil || info.Size() == 0 {
		return nil
	}
	// A damaged page may point outside the mapped file. Turn the memory fault into a panic that can
	// be recovered.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: a page is damaged: %v", codec.ErrCorrupt, p)
		}
	}()
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	return db.View(func(tx *bbolt.Tx) error {
		return tx.ForEach(func(name []byte, b *bbolt.Bucket) error {
			var last []byte
			return b.ForEach(func(k, _ []byte) error {
				if last != nil && bytes.Compare(last, k) >= 0 {
					return fmt.Errorf("%w: the keys of %q are out of order", codec.ErrCorrupt, name)
				}
				last = k
				return nil
			})
		})
	})
}

// The layout of a bbolt meta page. bbolt trusts the meta page and maps the file into memory, so
// reading beyond the end of a truncated file would crash the process.
const (
	boltPageHeaderSize  = 16
	boltMetaSize        = 64 // including the checksum
	boltMagic           = 0xED0CDAED
	boltHighWaterOffset = 40 // offset of the number of pages
	boltTxIDOffset      = 48
	boltChecksumOffset  = 56
)

// checkNotTruncated returns codec.ErrCorrupt if the bbolt file has no valid meta page, or has fewer
// pages than its newest meta page states. A missing or empty file passes.
func checkNotTruncated(path string) error {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // The file is only read, so the error is irrelevant.
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.Size() == 0 {
		return nil // bbolt initialises an empty file.
	}
	need, found := int64(0), false
	var newest uint64
	for _, at := range metaOffsets(f) {
		m := make([]byte, boltMetaSize)
		if _, err := f.ReadAt(m, at+boltPageHeaderSize); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if !isValidMeta(m) {
			continue
		}
		if tx := binary.NativeEndian.Uint64(m[boltTxIDOffset:]); !found || tx > newest {
			found = true
			newest = tx
			need = int64(binary.NativeEndian.Uint64(m[boltHighWaterOffset:])) * int64(binary.NativeEndian.Uint32(m[8:]))
		}
	}
	if !found {
		return fmt.Errorf("%w: it has no valid meta page", codec.ErrCorrupt)
	}
	if info.Size() < need {
		return fmt.Errorf("%w: it is truncated to %d of %d bytes", codec.ErrCorrupt, info.Size(), need)
	}
	return nil
}

// metaOffsets returns the file offsets of the two meta pages. It reads the page size from the first
// one, and uses the operating system's page size if that page is invalid.
func metaOffsets(f io.ReaderAt) []int64 {
	m := make([]byte, boltMetaSize)
	if _, err := f.ReadAt(m, boltPageHeaderSize); err == nil && isValidMeta(m) {
		return []int64{0, int64(binary.NativeEndian.Uint32(m[8:]))}
	}
	return []int64{0, int64(os.Getpagesize())}
}

// isValidMeta reports whether a meta page has bbolt's magic number and a correct checksum.
func isValidMeta(m []byte) bool {
	h := fnv.New64a()
	_, _ = h.Write(m[:boltChecksumOffset]) // A hash does not return errors.
	return binary.NativeEndian.Uint32(m) == boltMagic && binary.NativeEndian.Uint64(m[boltChecksumOffset:]) == h.Sum64()
}
