package controller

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
	"github.com/tidegate/tidegate/policy/inventory"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

const (
	// MaxEntry bounds one entry of the log, compressed, in octets: raft sends an entry in one piece.
	MaxEntry = 8 << 20
	// maxBody bounds the same entry decompressed, so that a small entry cannot fill a node's memory.
	maxBody = 64 << 20
	// Before LevelRelease entries are smaller: older nodes take no larger ones.
	maxEntryBefore = 512 << 10
	maxBodyBefore  = 16 << 20
	// compressAbove is the size from which a body is worth compressing.
	compressAbove = 1 << 10
)

// envelope is one command of the log.
type envelope struct {
	level uint32
	base  policy.Index // of the command before
	at    time.Time
	items []item
}

// item is one decision within an envelope.
type item struct {
	by        policy.Principal
	reason    string
	requestID policy.RequestID
	changes   []policy.Change
	raw       []byte        // as it stands in the entry; only of an item that was read
	tried     *policy.Tried // what its first changes come to, if that is known
}

// packer writes and reads log entries. It may be used by several goroutines.
type packer struct {
	enc   *zstd.Encoder
	dec   *zstd.Decoder
	level atomic.Uint32 // of the cluster, as far as this node has heard; 0: the first
}

// packing is how entries are compressed.
func packing() []zstd.EOption {
	return []zstd.EOption{zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1 << 20)}
}

func newPacker() (*packer, error) {
	enc, err := zstd.NewWriter(nil, packing()...)
	if err != nil {
		return nil, fmt.Errorf("cannot make compressor: %w", err)
	}
	dec, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxBody))
	if err != nil {
		return nil, fmt.Errorf("cannot make decompressor: %w", err)
	}
	return &packer{enc: enc, dec: dec}, nil
}

// packItem encodes one item for a cluster of a level; its length is what the item adds to the body of an envelope.
func packItem(level policy.Level, it item) ([]byte, error) {
	c := codec{level: level}
	out := &raftv1.Item{By: string(it.by), Reason: it.reason, RequestId: string(it.requestID)}
	out.Changes = list(it.changes, c.packChange)
	if c.err != nil {
		return nil, fmt.Errorf("cannot encode decision: %w", c.err)
	}
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(out)
	if err != nil {
		return nil, fmt.Errorf("cannot encode decision: %w", err)
	}
	return b, nil
}

// tooLargeError says that an entry would be larger than the log takes.
type tooLargeError struct {
	size, most, release int // octets; release is the most from LevelRelease on
	what                string
}

// Error implements error. It is what an operator reads whose documents do not fit.
func (e *tooLargeError) Error() string {
	const mebi = 1 << 20
	text := fmt.Sprintf("this takes %.1f MiB %s in the log, and one entry may take %g MiB", math.Ceil(float64(e.size)*10/mebi)/10, e.what, float64(e.most)/mebi)
	if e.most < e.release {
		text += fmt.Sprintf("; when every node runs this version, tidegate cluster finalize raises that to %d MiB", e.release/mebi)
	}
	return text + "; apply some of the files first, without --prune: what is applied already takes no room after that"
}

// Is makes it an ErrTooLarge.
func (e *tooLargeError) Is(target error) bool { return target == ErrTooLarge }

// entryLimits are how many octets an entry may have in a cluster of a level, compressed and before.
func entryLimits(level policy.Level) (compressed, body int) {
	if level < policy.LevelRelease {
		return maxEntryBefore, maxBodyBefore
	}
	return MaxEntry, maxBody
}

// pack encodes an entry of packed items. It fails with ErrTooLarge beyond 8 MiB compressed or 64 MiB before; in a cluster below
// LevelRelease beyond 512 KiB or 16 MiB.
func (p *packer) pack(base policy.Index, at time.Time, items [][]byte) ([]byte, error) {
	level := max(p.level.Load(), uint32(policy.LevelFirst))
	most, mostBody := entryLimits(policy.Level(level))
	size := 0
	for _, it := range items {
		size += protowire.SizeTag(1) + protowire.SizeBytes(len(it))
	}
	if size > mostBody {
		return nil, &tooLargeError{size, mostBody, maxBody, "uncompressed"}
	}
	body := make([]byte, 0, size)
	for _, it := range items { // a Batch, by hand: each item is already encoded
		body = protowire.AppendTag(body, 1, protowire.BytesType)
		body = protowire.AppendBytes(body, it)
	}
	e := &raftv1.Envelope{
		Type: raftv1.EnvelopeType_ENVELOPE_TYPE_BATCH, Level: level, Base: uint64(base), At: stamp(at),
		Compression: raftv1.Compression_COMPRESSION_NONE, Body: body,
	}
	if len(body) > compressAbove {
		e.Compression = raftv1.Compression_COMPRESSION_ZSTD
		e.Body = p.enc.EncodeAll(body, nil)
	}
	if len(e.GetBody()) > most {
		return nil, &tooLargeError{len(e.GetBody()), most, MaxEntry, "compressed"}
	}
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(e)
	if err != nil {
		return nil, fmt.Errorf("cannot encode entry: %w", err)
	}
	return b, nil
}

// unpack decodes an entry. Whatever it does not know, or would not have written itself, is an error.
func (p *packer) unpack(b []byte) (envelope, error) {
	var e raftv1.Envelope
	if err := parse(b, &e); err != nil {
		return envelope{}, err
	}
	if e.GetType() != raftv1.EnvelopeType_ENVELOPE_TYPE_BATCH {
		return envelope{}, fmt.Errorf("cannot use entry of type %d: %w", e.GetType(), ErrUnknownRecord)
	}
	if e.GetLevel() == 0 || e.GetLevel() > LevelMax {
		return envelope{}, fmt.Errorf("cannot use entry of level %d, this version knows up to %d: %w", e.GetLevel(), LevelMax, ErrUnknownRecord)
	}
	body, err := p.body(&e)
	if err != nil {
		return envelope{}, err
	}
	var c codec
	out := envelope{level: e.GetLevel(), base: policy.Index(e.GetBase()), at: c.time(e.GetAt())}
	if c.err != nil {
		return envelope{}, c.err
	}
	if out.items, err = readItems(body); err != nil {
		return envelope{}, err
	}
	return out, nil
}

// readItems decodes the body of an entry: a Batch, by hand, since the octets of each item are kept.
func readItems(body []byte) ([]item, error) {
	var items []item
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

// readItem decodes one item.
func readItem(raw []byte) (item, error) {
	var it raftv1.Item
	if err := parse(raw, &it); err != nil {
		return item{}, err
	}
	var c codec
	out := item{by: policy.Principal(it.GetBy()), reason: it.GetReason(), requestID: policy.RequestID(it.GetRequestId()), raw: raw}
	out.changes = list(it.GetChanges(), c.change)
	return out, c.err
}

func (p *packer) body(e *raftv1.Envelope) ([]byte, error) {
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

func (c *codec) packChange(ch policy.Change) *raftv1.Change {
	switch ch := ch.(type) {
	case *policy.PutDocument:
		return &raftv1.Change{Change: &raftv1.Change_PutDocument{PutDocument: &raftv1.PutDocument{
			Document: c.packDocument(ch.Document),
		}}}
	case *policy.DeleteDocument:
		return &raftv1.Change{Change: &raftv1.Change_DeleteDocument{DeleteDocument: &raftv1.DeleteDocument{
			Kind: wordToEnum[raftv1.DocumentKind](c, ch.Ref.Kind, documentKinds(), "document kind"), Name: ch.Ref.Name,
		}}}
	case *policy.PutMitigation:
		return &raftv1.Change{Change: &raftv1.Change_PutMitigation{PutMitigation: &raftv1.PutMitigation{
			Mitigation: c.packMitigation(ch.Mitigation),
		}}}
	case *policy.EndMitigation:
		return &raftv1.Change{Change: &raftv1.Change_EndMitigation{EndMitigation: &raftv1.EndMitigation{
			Id: uint64(ch.ID), Cause: wordToEnum[raftv1.EndCause](c, ch.Cause, endCauses(), "end"), By: string(ch.By), Note: ch.Note,
		}}}
	case *policy.PutAttack:
		return &raftv1.Change{Change: &raftv1.Change_PutAttack{PutAttack: &raftv1.PutAttack{Attack: c.packAttack(ch.Attack)}}}
	case *policy.PutResult:
		return &raftv1.Change{Change: &raftv1.Change_PutResult{PutResult: &raftv1.PutResult{Result: c.packResult(ch.Result)}}}
	case *policy.BeginAudit:
		return &raftv1.Change{Change: &raftv1.Change_BeginAudit{BeginAudit: &raftv1.BeginAudit{}}}
	case *policy.NoteDifferences:
		return &raftv1.Change{Change: &raftv1.Change_NoteDifferences{NoteDifferences: &raftv1.NoteDifferences{Lines: ch.Lines}}}
	case *policy.PutOrder:
		return &raftv1.Change{Change: &raftv1.Change_PutOrder{PutOrder: &raftv1.PutOrder{Order: c.packOrder(ch.Order)}}}
	case *policy.PutLease:
		return &raftv1.Change{Change: &raftv1.Change_PutLease{PutLease: &raftv1.PutLease{}}}
	}
	if out := packHold(ch); out != nil {
		return out
	}
	if out := packToken(ch); out != nil {
		return out
	}
	if out := packMembers(ch); out != nil {
		return out
	}
	if out := packRuleQuarantine(ch); out != nil {
		return out
	}
	if m, ok := ch.(*policy.NoteMailed); ok {
		return packMailed(m)
	}
	if out := c.packLink(ch); out != nil {
		return out
	}
	c.unknown("change of type", fmt.Sprintf("%T", ch))
	return nil
}

func (c *codec) change(ch *raftv1.Change) policy.Change {
	switch ch := ch.GetChange().(type) {
	case *raftv1.Change_PutDocument:
		return &policy.PutDocument{Document: c.document(ch.PutDocument.GetDocument())}
	case *raftv1.Change_DeleteDocument:
		return &policy.DeleteDocument{Ref: inventory.DocumentRef{
			Kind: enumToWord(c, ch.DeleteDocument.GetKind(), documentKinds(), "document kind"),
			Name: ch.DeleteDocument.GetName(),
		}}
	case *raftv1.Change_PutMitigation:
		return &policy.PutMitigation{Mitigation: c.mitigation(ch.PutMitigation.GetMitigation())}
	case *raftv1.Change_EndMitigation:
		end := ch.EndMitigation
		return &policy.EndMitigation{
			ID: policy.MitigationID(end.GetId()), Cause: enumToWord(c, end.GetCause(), endCauses(), "end"),
			By: policy.Principal(end.GetBy()), Note: end.GetNote(),
		}
	case *raftv1.Change_PutAttack:
		return &policy.PutAttack{Attack: c.attack(ch.PutAttack.GetAttack())}
	case *raftv1.Change_PutResult:
		return &policy.PutResult{Result: c.result(ch.PutResult.GetResult())}
	case *raftv1.Change_BeginAudit:
		return &policy.BeginAudit{}
	case *raftv1.Change_NoteDifferences:
		return &policy.NoteDifferences{Lines: ch.NoteDifferences.GetLines()}
	case *raftv1.Change_PutOrder:
		return &policy.PutOrder{Order: c.order(ch.PutOrder.GetOrder())}
	case *raftv1.Change_PutLease:
		return &policy.PutLease{}
	case *raftv1.Change_NoteMailed:
		return c.mailed(ch.NoteMailed)
	case *raftv1.Change_Link:
		return c.link(ch.Link)
	}
	if out := c.hold(ch); out != nil {
		return out
	}
	if out := c.token(ch); out != nil {
		return out
	}
	if out := c.members(ch); out != nil {
		return out
	}
	if out := ruleQuarantine(c, ch); out != nil {
		return out
	}
	c.unknown("change", "without a kind")
	return nil
}
