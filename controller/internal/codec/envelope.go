package codec

import (
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

const (
	// MaxEntry is the maximum compressed size of a log entry's body, in bytes. It is limited
	// because raft sends an entry in one piece.
	MaxEntry = 8 << 20
	// maxBody is the maximum decompressed size of a log entry's body, so that a small entry cannot
	// exhaust a node's memory.
	maxBody = 64 << 20
	// compressAbove is the body size in bytes above which an entry is compressed.
	compressAbove = 1 << 10
)

// Envelope is one decoded command of the raft log, which holds a batch of decisions.
type Envelope struct {
	Level uint32
	Base  record.Index // log index of the previous command
	At    time.Time
	Items []Item
}

// Item holds the changes of one decision within an Envelope.
type Item struct {
	By        record.Principal
	Reason    string
	RequestID policy.RequestID
	Changes   []policy.Change
	// Raw is the item's encoding in the entry. It is set only in decoded items.
	Raw []byte
	// Precomputed holds the result of applying the document changes at the start of Changes, if
	// PackDocuments computed it in advance. Otherwise it is nil.
	Precomputed *policy.Precomputed
}

// Packer encodes and decodes raft log entries. It is safe for concurrent use.
type Packer struct {
	enc *zstd.Encoder
	dec *zstd.Decoder
	// level is the cluster level as this node knows it. Zero means policy.LevelFirst.
	level atomic.Uint32
}

// compressionOptions returns the zstd options with which log entries are compressed.
func compressionOptions() []zstd.EOption {
	return []zstd.EOption{zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1 << 20)}
}

// NewPacker returns a Packer for a cluster at policy.LevelFirst.
func NewPacker() (*Packer, error) {
	enc, err := zstd.NewWriter(nil, compressionOptions()...)
	if err != nil {
		return nil, fmt.Errorf("cannot create compressor: %w", err)
	}
	dec, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxBody))
	if err != nil {
		return nil, fmt.Errorf("cannot create decompressor: %w", err)
	}
	return &Packer{enc: enc, dec: dec}, nil
}

// SetLevel sets the cluster level of the entries that Pack encodes.
func (p *Packer) SetLevel(level policy.Level) { p.level.Store(uint32(level)) }

// PackItem encodes one item. The result is an input for Packer.Pack.
func PackItem(it Item) ([]byte, error) {
	var c codec
	out := &raftv1.Item{By: string(it.By), Reason: it.Reason, RequestId: string(it.RequestID)}
	out.Changes = mapSlice(it.Changes, c.packChange)
	if c.err != nil {
		return nil, fmt.Errorf("cannot encode decision: %w", c.err)
	}
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(out)
	if err != nil {
		return nil, fmt.Errorf("cannot encode decision: %w", err)
	}
	return b, nil
}

// tooLargeError reports that an entry would exceed the size limit of the raft log.
type tooLargeError struct {
	size, limit int // in bytes
	form        string
}

// Error implements error. The text is addressed to an operator whose documents do not fit into one
// entry.
func (e *tooLargeError) Error() string {
	const mebi = 1 << 20
	text := fmt.Sprintf("the change needs %.1f MiB %s in the raft log, but the limit for one entry is %g MiB", math.Ceil(float64(e.size)*10/mebi)/10, e.form, float64(e.limit)/mebi)
	return text + "; apply some of the files first, without --prune: documents that are already applied do not count toward the limit"
}

// Is reports whether target is ErrTooLarge.
func (e *tooLargeError) Is(target error) bool { return target == ErrTooLarge }

// Pack encodes a log entry from items that PackItem has encoded. It returns ErrTooLarge if the body
// exceeds 8 MiB compressed or 64 MiB uncompressed.
func (p *Packer) Pack(base record.Index, at time.Time, items [][]byte) ([]byte, error) {
	level := max(p.level.Load(), uint32(policy.LevelFirst))
	size := 0
	for _, it := range items {
		size += protowire.SizeTag(1) + protowire.SizeBytes(len(it))
	}
	if size > maxBody {
		return nil, &tooLargeError{size, maxBody, "uncompressed"}
	}
	body := make([]byte, 0, size)
	for _, it := range items {
		// Encode the Batch message by hand, because its items are already encoded.
		body = protowire.AppendTag(body, 1, protowire.BytesType)
		body = protowire.AppendBytes(body, it)
	}
	e := &raftv1.Envelope{
		Type: raftv1.EnvelopeType_ENVELOPE_TYPE_BATCH, Level: level, Base: uint64(base), At: packTime(at),
		Compression: raftv1.Compression_COMPRESSION_NONE, Body: body,
	}
	if len(body) > compressAbove {
		e.Compression = raftv1.Compression_COMPRESSION_ZSTD
		e.Body = p.enc.EncodeAll(body, nil)
	}
	if len(e.GetBody()) > MaxEntry {
		return nil, &tooLargeError{len(e.GetBody()), MaxEntry, "compressed"}
	}
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(e)
	if err != nil {
		return nil, fmt.Errorf("cannot encode entry: %w", err)
	}
	return b, nil
}

// Unpack decodes a log entry. It returns an error if the entry is corrupt, or has a type, level,
// field or value that this version does not know.
func (p *Packer) Unpack(b []byte) (Envelope, error) {
	var e raftv1.Envelope
	if err := unmarshalStrict(b, &e); err != nil {
		return Envelope{}, err
	}
	if e.GetType() != raftv1.EnvelopeType_ENVELOPE_TYPE_BATCH {
		return Envelope{}, fmt.Errorf("cannot use entry of type %d: %w", e.GetType(), ErrUnknownRecord)
	}
	if e.GetLevel() == 0 || e.GetLevel() > uint32(policy.LevelMax) {
		return Envelope{}, fmt.Errorf("cannot use entry of level %d; this version supports levels up to %d: %w", e.GetLevel(),
			uint32(policy.LevelMax), ErrUnknownRecord)
	}
	body, err := p.decompressBody(&e)
	if err != nil {
		return Envelope{}, err
	}
	var c codec
	out := Envelope{Level: e.GetLevel(), Base: record.Index(e.GetBase()), At: c.unpackTime(e.GetAt())}
	if c.err != nil {
		return Envelope{}, c.err
	}
	if out.Items, err = readItems(body); err != nil {
		return Envelope{}, err
	}
	return out, nil
}

// readItems decodes the Batch message in an entry's body. It parses the message by hand, in order
// to keep the encoding of each item.
func readItems(body []byte) ([]Item, error) {
	var items []Item
	for len(body) > 0 {
		field, kind, tag := protowire.ConsumeTag(body)
		if tag < 0 {
			return nil, fmt.Errorf("cannot find item %d of entry: %w", len(items)+1, ErrCorrupt)
		}
		if field != 1 || kind != protowire.BytesType {
			return nil, fmt.Errorf("cannot use field %d of Batch: %w", field, ErrUnknownRecord)
		}
		raw, n := protowire.ConsumeBytes(body[tag:])
		if n < 0 {
			return nil, fmt.Errorf("cannot find item %d of entry: %w", len(items)+1, ErrCorrupt)
		}
		it, err := readItem(raw)
		if err != nil {
			return nil, err
		}
		items, body = append(items, it), body[tag+n:]
	}
	return items, nil
}

// readItem decodes one item. The item's field Raw keeps the encoded bytes.
func readItem(raw []byte) (Item, error) {
	var it raftv1.Item
	if err := unmarshalStrict(raw, &it); err != nil {
		return Item{}, err
	}
	var c codec
	out := Item{By: record.Principal(it.GetBy()), Reason: it.GetReason(), RequestID: policy.RequestID(it.GetRequestId()), Raw: raw}
	out.Changes = mapSlice(it.GetChanges(), c.unpackChange)
	return out, c.err
}

func (p *Packer) decompressBody(e *raftv1.Envelope) ([]byte, error) {
	switch e.GetCompression() {
	case raftv1.Compression_COMPRESSION_NONE:
		return e.GetBody(), nil
	case raftv1.Compression_COMPRESSION_ZSTD:
		body, err := p.dec.DecodeAll(e.GetBody(), nil)
		if errors.Is(err, zstd.ErrDecoderSizeExceeded) || len(body) > maxBody {
			return nil, fmt.Errorf("cannot decompress entry, the limit is %d: %w", maxBody, ErrTooLarge)
		}
		if err != nil {
			return nil, fmt.Errorf("cannot decompress entry: %w: %w", ErrCorrupt, err)
		}
		return body, nil
	default:
		return nil, fmt.Errorf("cannot use entry of compression %d: %w", e.GetCompression(), ErrUnknownRecord)
	}
}
