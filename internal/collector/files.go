package collector

import (
	"bytes"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/klauspost/compress/zstd"
)

// Hourly counters are stored in one file for each day, to which only whole blocks are appended.
// Each entry consists of the length of the compressed block and the ID of the query shape (4 octets
// each), followed by the block, compressed with a checksum. Readers skip damaged and unfinished
// blocks.

// block holds the result of one hourly query for one hour, or for part of an hour.
type block struct {
	Shape    uint32
	From, To time.Time
	Prefixes []netip.Prefix // prefixes counted for the whole period
	Cut      bool           // true if the smallest rows were dropped
	Heard    bool           // true if any exporter sent flows
	Rows     []counter
}

// counter is the stored form of a flow.Row. It is a separate type because existing files must stay
// readable when flow.Row changes.
type counter struct {
	Time                        time.Time
	Source, Destination         netip.Addr
	Protocol                    uint8
	SourcePort, DestinationPort uint16
	TCPFlags                    uint8
	Exporter, Input, Output     string
	Packets, Bytes              uint64
	Samples                     uint64
	Rate                        uint64
}

const (
	dayFileSuffix   = ".flows"
	blockHeaderSize = 8
	maxBlockSize    = 256 << 20 // octets
)

// dayFiles manages the daily files of hourly counters, and the checkpoint, in one directory.
type dayFiles struct {
	dir       string
	retention time.Duration
}

func (f dayFiles) path(day time.Time) string {
	return filepath.Join(f.dir, day.UTC().Format(time.DateOnly)+dayFileSuffix)
}

// appendBlocks appends the blocks of one hour to the file of their day, and deletes expired files.
func (f dayFiles) appendBlocks(blocks []block) (err error) {
	if len(blocks) == 0 {
		return nil
	}
	path := f.path(blocks[0].From)
	defer func() {
		if err != nil {
			err = fmt.Errorf("cannot write the hourly counters: %w", err)
		}
	}()
	out, err := encodeBlocks(blocks)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(out)
	return errors.Join(err, file.Sync(), file.Close(), f.removeExpired(blocks[0].From))
}

func encodeBlocks(blocks []block) (out []byte, err error) {
	z, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	for i := range blocks {
		var b bytes.Buffer
		if err := gob.NewEncoder(&b).Encode(&blocks[i]); err != nil {
			return nil, err
		}
		packed := z.EncodeAll(b.Bytes(), nil)
		out = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(out, uint32(len(packed))), blocks[i].Shape)
		out = append(out, packed...)
	}
	return out, nil
}

// decodeBlocks passes the intact blocks in b to the callback each. It skips blocks for whose shape
// ID the function wanted returns false. It locates blocks by zstd's magic number, so that a damaged
// block does not hide the following ones.
func decodeBlocks(b []byte, wanted func(shape uint32) bool, each func(block)) error {
	z, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxBlockSize))
	if err != nil {
		return err
	}
	defer z.Close()
	for ; len(b) > blockHeaderSize; b = b[1:] {
		at := bytes.Index(b[blockHeaderSize:], []byte("\x28\xb5\x2f\xfd"))
		if at < 0 {
			break
		}
		b = b[at:]
		end := blockHeaderSize + int64(binary.BigEndian.Uint32(b))
		if end > int64(len(b)) || !wanted(binary.BigEndian.Uint32(b[4:])) {
			continue
		}
		var one block
		if plain, err := z.DecodeAll(b[blockHeaderSize:end], nil); err == nil && gob.NewDecoder(bytes.NewReader(plain)).Decode(&one) == nil {
			each(one)
		}
	}
	return nil
}

// removeExpired deletes the files of days that ended longer ago than the retention period.
func (f dayFiles) removeExpired(now time.Time) error {
	entries, err := os.ReadDir(f.dir)
	for _, e := range entries {
		name, hasSuffix := strings.CutSuffix(e.Name(), dayFileSuffix)
		day, parseErr := time.Parse(time.DateOnly, name)
		if hasSuffix && parseErr == nil && now.Sub(day) > f.retention+24*time.Hour {
			err = errors.Join(err, os.Remove(filepath.Join(f.dir, e.Name())))
		}
	}
	return err
}

// readBlocks returns the blocks of the query with the given shape ID that start in [from, to).
func (f dayFiles) readBlocks(shape uint32, from, to time.Time) ([]block, error) {
	var out []block
	keep := func(one block) {
		// A restored checkpoint may have the same start as a block that was written later, so keep
		// the longer of the two.
		switch i := slices.IndexFunc(out, func(b block) bool { return b.From.Equal(one.From) }); {
		case one.From.Before(from) || !one.From.Before(to):
		case i < 0:
			out = append(out, one)
		case one.To.After(out[i].To):
			out[i] = one
		}
	}
	for day := from.UTC().Truncate(24 * time.Hour); day.Before(to); day = day.Add(24 * time.Hour) {
		b, err := os.ReadFile(f.path(day))
		if err == nil {
			err = decodeBlocks(b, func(of uint32) bool { return of == shape }, keep)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("cannot read the hourly counters: %w", err)
		}
	}
	return out, nil
}

// IsDiskFull reports whether err was caused by a full disk or an exceeded quota. Such an error does
// not stop a collector, because detection needs no disk.
func IsDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// replaceFile atomically replaces the file at path with the content b.
func replaceFile(path string, b []byte) error {
	file, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return fmt.Errorf("cannot write %q: %w", path, err)
	}
	_, err = file.Write(b)
	err = errors.Join(err, file.Sync(), file.Close())
	if err == nil {
		err = os.Rename(file.Name(), path)
	}
	if err != nil {
		return fmt.Errorf("cannot write %q: %w", path, errors.Join(err, os.Remove(file.Name())))
	}
	return nil
}
