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

// checkPages reads all keys of a bbolt file: opened for writing, bbolt ends the process when it meets a damaged page.
func checkPages(path string) (err error) {
	if info, err := os.Stat(path); err != nil || info.Size() == 0 {
		return nil
	}
	// A damaged page may point anywhere, and reading there is a fault of memory.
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

// The head of a bbolt page and of its meta page: bbolt trusts it and maps the file, so that reading beyond the end of
// a file that was cut short kills the process.
const (
	boltPageHead  = 16
	boltMeta      = 64 // with the checksum
	boltMagic     = 0xED0CDAED
	boltHighWater = 40 // offset of the number of pages
	boltTxID      = 48
	boltSum       = 56
)

// checkLength reports whether the file has all the pages that its newest valid meta page counts.
func checkLength(path string) error {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // only read from
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.Size() == 0 {
		return nil // bbolt makes a new one
	}
	need, found := int64(0), false
	var newest uint64
	for _, at := range metaOffsets(f) {
		m := make([]byte, boltMeta)
		if _, err := f.ReadAt(m, at+boltPageHead); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if !validMeta(m) {
			continue
		}
		if tx := binary.NativeEndian.Uint64(m[boltTxID:]); !found || tx > newest {
			found = true
			newest = tx
			need = int64(binary.NativeEndian.Uint64(m[boltHighWater:])) * int64(binary.NativeEndian.Uint32(m[8:]))
		}
	}
	if !found {
		return fmt.Errorf("%w: it has no valid meta page", codec.ErrCorrupt)
	}
	if info.Size() < need {
		return fmt.Errorf("%w: it was cut short, to %d octets of %d", codec.ErrCorrupt, info.Size(), need)
	}
	return nil
}

// metaOffsets returns where the two meta pages are: the second one page after the first.
func metaOffsets(f io.ReaderAt) []int64 {
	m := make([]byte, boltMeta)
	if _, err := f.ReadAt(m, boltPageHead); err == nil && validMeta(m) {
		return []int64{0, int64(binary.NativeEndian.Uint32(m[8:]))}
	}
	return []int64{0, int64(os.Getpagesize())}
}

func validMeta(m []byte) bool {
	h := fnv.New64a()
	_, _ = h.Write(m[:boltSum]) // never fails
	return binary.NativeEndian.Uint32(m) == boltMagic && binary.NativeEndian.Uint64(m[boltSum:]) == h.Sum64()
}
