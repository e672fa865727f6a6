package codec

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"iter"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller/internal/readahead"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

const (
	snapshotMagic  = "tidegate\x00\x01"
	snapshotFormat = 1
	maxRecord      = maxBody // A record is at most as large as its log entry.
)

// recordWriter writes length-prefixed snapshot records, and counts and hashes them for the trailer.
type recordWriter struct {
	w   io.Writer
	sum hash.Hash
	n   uint64
	buf []byte
}

func (w *recordWriter) writeRecord(r *raftv1.Record) error {
	b, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(append(w.buf[:0], 0, 0, 0, 0), r)
	if err != nil {
		return fmt.Errorf("cannot encode record %d: %w", w.n, err)
	}
	if len(b)-4 > maxRecord {
		return fmt.Errorf("cannot encode record %d of %d octets: %w", w.n, len(b), ErrTooLarge)
	}
	binary.BigEndian.PutUint32(b, uint32(len(b)-4))
	w.buf = b
	w.n++
	_, _ = w.sum.Write(b) // A hash does not return errors.
	_, err = w.w.Write(b)
	return err
}

// WriteSnapshot writes a snapshot of s to out: a magic string, and then a zstd stream with a
// header, the records of s and a trailer with their checksum. If pause is not nil, it is called
// after each record of s.
func WriteSnapshot(out io.Writer, s *policy.State, pause func()) error {
	if _, err := io.WriteString(out, snapshotMagic); err != nil {
		return err
	}
	z, err := zstd.NewWriter(out, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest))
	if err != nil {
		return err
	}
	buf := bufio.NewWriterSize(z, 64<<10)
	w := &recordWriter{w: buf, sum: sha256.New()}
	err = w.writeRecord(&raftv1.Record{Record: &raftv1.Record_Header{Header: &raftv1.SnapshotHeader{
		Format: snapshotFormat, Level: uint32(s.Level()),
	}}})
	if err != nil {
		return err
	}
	for r := range s.Records() {
		var c codec
		rec := c.packRecord(r)
		if c.err != nil {
			return c.err
		}
		if err := w.writeRecord(rec); err != nil {
			return err
		}
		if pause != nil {
			pause()
		}
	}
	trailer := &raftv1.SnapshotTrailer{Count: w.n, Digest: w.sum.Sum(nil)}
	if err := w.writeRecord(&raftv1.Record{Record: &raftv1.Record_Trailer{Trailer: trailer}}); err != nil {
		return err
	}
	return errors.Join(buf.Flush(), z.Close())
}

// ReadSnapshot restores a State from a snapshot. It returns an error if the snapshot is truncated,
// damaged, or in a format of a later version.
func ReadSnapshot(in io.Reader) (*policy.State, error) {
	magic := make([]byte, len(snapshotMagic))
	if _, err := io.ReadFull(in, magic); err != nil || string(magic) != snapshotMagic {
		return nil, fmt.Errorf("cannot read snapshot that begins with %q: %w", magic, ErrCorrupt)
	}
	z, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(64<<20))
	if err != nil {
		return nil, err
	}
	defer z.Close()
	r := &recordReader{r: bufio.NewReaderSize(z, 64<<10), sum: sha256.New()}
	return policy.Restore(r.records())
}

// recordReader reads length-prefixed snapshot records, and verifies their count and hash against
// the trailer.
type recordReader struct {
	r   *bufio.Reader
	sum hash.Hash
	n   uint64
	buf []byte
}

// records returns an iterator over the records between the header and the trailer. A separate
// goroutine reads and parses them ahead of the consumer.
func (r *recordReader) records() iter.Seq2[policy.Record, error] {
	return func(yield func(policy.Record, error) bool) {
		for rec, err := range readahead.Seq(r.readAll) {
			if err != nil {
				yield(nil, err)
				return
			}
			var c codec
			out := c.unpackRecord(rec)
			if !yield(out, c.err) || c.err != nil {
				return
			}
		}
	}
}

// readAll calls the function put with each record between the header and the trailer, and stops
// early if it returns false.
func (r *recordReader) readAll(put func(*raftv1.Record) bool) (err error) {
	defer func() { // A damaged snapshot must not crash the process.
		if p := recover(); p != nil {
			err = fmt.Errorf("cannot read record %d: %w: %v", r.n, ErrCorrupt, p)
		}
	}()
	if err := r.readHeader(); err != nil {
		return err
	}
	for {
		switch rec, err := r.readRecord(); {
		case err != nil:
			return err
		case rec.GetTrailer() != nil:
			return r.expectEOF()
		case !put(rec):
			return nil
		}
	}
}

// readRecord reads and decodes the next record. If it is the trailer, readRecord verifies the count
// and the hash in it.
func (r *recordReader) readRecord() (*raftv1.Record, error) {
	var head [4]byte
	if _, err := io.ReadFull(r.r, head[:]); err != nil {
		return nil, fmt.Errorf("cannot read record %d: %w: %w", r.n, ErrCorrupt, err)
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > maxRecord {
		return nil, fmt.Errorf("cannot read record %d of %d octets: %w", r.n, n, ErrCorrupt)
	}
	if uint32(cap(r.buf)) < n {
		r.buf = make([]byte, n)
	}
	b := r.buf[:n]
	if _, err := io.ReadFull(r.r, b); err != nil {
		return nil, fmt.Errorf("cannot read record %d: %w: %w", r.n, ErrCorrupt, err)
	}
	var rec raftv1.Record
	if err := unmarshalStrict(b, &rec); err != nil {
		return nil, fmt.Errorf("cannot read record %d: %w", r.n, err)
	}
	if t := rec.GetTrailer(); t != nil {
		if t.GetCount() != r.n || string(t.GetDigest()) != string(r.sum.Sum(nil)) {
			return nil, fmt.Errorf("cannot use snapshot of %d records: its checksum is wrong: %w", r.n, ErrCorrupt)
		}
		return &rec, nil
	}
	_, _ = r.sum.Write(head[:]) // A hash does not return errors.
	_, _ = r.sum.Write(b)
	r.n++
	return &rec, nil
}

// readHeader reads the first record, and checks that it is a header with a known format and level.
func (r *recordReader) readHeader() error {
	rec, err := r.readRecord()
	if err != nil {
		return err
	}
	h := rec.GetHeader()
	if h == nil {
		return fmt.Errorf("cannot read snapshot without a header: %w", ErrCorrupt)
	}
	if h.GetFormat() != snapshotFormat || h.GetLevel() == 0 || h.GetLevel() > uint32(policy.LevelMax) {
		return fmt.Errorf("cannot read snapshot of format %d and level %d: %w", h.GetFormat(), h.GetLevel(), ErrUnknownRecord)
	}
	return nil
}

// expectEOF returns an error if data follows the trailer. Reading to the end also makes the
// decompressor verify its checksum.
func (r *recordReader) expectEOF() error {
	if _, err := r.r.ReadByte(); !errors.Is(err, io.EOF) {
		return fmt.Errorf("cannot read snapshot: unexpected data after its end: %w", ErrCorrupt)
	}
	return nil
}

func (c *codec) packRecord(r policy.Record) *raftv1.Record {
	switch r := r.(type) {
	case *policy.MetaRecord:
		return &raftv1.Record{Record: &raftv1.Record_Meta{Meta: &raftv1.Meta{
			Index: uint64(r.Index), At: packTime(r.At), LeaseAt: packTime(r.LeaseAt), NextId: uint64(r.NextID), Count: r.Count,
			NextOrder: uint64(r.NextOrder), Level: uint32(r.Level),
		}}}
	case *policy.RouteRecord:
		return &raftv1.Record{Record: &raftv1.Record_Route{Route: &raftv1.Route{
			Key: []byte(r.Key), Changed: uint64(r.Changed),
		}}}
	case *policy.AuditRecord:
		return &raftv1.Record{Record: &raftv1.Record_Audit{Audit: packAudit(r)}}
	case policy.Change:
		return &raftv1.Record{Record: &raftv1.Record_Change{Change: c.packChange(r)}}
	}
	c.failUnknown("record of type", fmt.Sprintf("%T", r))
	return nil
}

func (c *codec) unpackRecord(r *raftv1.Record) policy.Record {
	switch r := r.GetRecord().(type) {
	case *raftv1.Record_Meta:
		m := r.Meta
		return &policy.MetaRecord{
			Index: record.Index(m.GetIndex()), At: c.unpackTime(m.GetAt()), LeaseAt: c.unpackTime(m.GetLeaseAt()),
			NextID: record.MitigationID(m.GetNextId()), Count: m.GetCount(), NextOrder: record.ApprovalID(m.GetNextOrder()),
			Level: policy.Level(m.GetLevel()),
		}
	case *raftv1.Record_Route:
		return &policy.RouteRecord{Key: flowspec.Key(r.Route.GetKey()), Changed: record.Index(r.Route.GetChanged())}
	case *raftv1.Record_Audit:
		return c.unpackAudit(r.Audit)
	case *raftv1.Record_Change:
		if rec, ok := c.unpackChange(r.Change).(policy.Record); ok {
			return rec
		}
	}
	c.failUnknown("record", "of a kind that snapshots do not store")
	return nil
}
