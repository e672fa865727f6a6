package codec

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// PackedDocuments are the documents of a decision as they go into an entry: those of its first changes, or of the order with which it begins.
type PackedDocuments struct {
	level policy.Level
	raw   []byte // as they stand in an item, or in an order

	changes, read []policy.Change     // as they were decided, and as every node reads them
	precomputed   *policy.Precomputed // what read comes to

	asked, readAsked []inventory.Document // the same of an order
}

// PackDocuments returns nil if changes have no documents, or if they cannot be packed: the decider finds out why.
func PackDocuments(s *policy.State, changes []policy.Change) *PackedDocuments {
	p := &PackedDocuments{level: s.Level()}
	if o := orderOf(changes); o != nil {
		return p.packAsked(o.Documents)
	}
	n := slices.IndexFunc(changes, func(c policy.Change) bool {
		switch c.(type) {
		case *policy.PutDocument, *policy.DeleteDocument:
			return false
		}
		return true
	})
	if n < 0 {
		n = len(changes)
	}
	if n == 0 {
		return nil
	}
	p.changes = changes[:n:n]
	var err error
	if p.raw, err = PackItem(p.level, Item{Changes: p.changes}); err != nil {
		return nil
	}
	it, err := readItem(p.raw)
	if err != nil {
		return nil
	}
	p.read = it.Changes
	if p.precomputed, err = s.Precompute(p.read); err != nil {
		return nil
	}
	return p
}

func (p *PackedDocuments) packAsked(docs []inventory.Document) *PackedDocuments {
	c := codec{level: p.level}
	var o raftv1.Order
	var err error
	p.raw, err = proto.MarshalOptions{Deterministic: true}.Marshal(&raftv1.Order{Documents: list(docs, c.packDocument)})
	if err != nil || parse(p.raw, &o) != nil {
		return nil
	}
	p.asked, p.readAsked = docs, list(o.GetDocuments(), c.document)
	if c.err != nil {
		return nil
	}
	return p
}

// orderOf returns the order with documents with which changes begin; nil: they begin with none.
func orderOf(changes []policy.Change) *policy.PendingRequest {
	if len(changes) > 0 {
		if put, ok := changes[0].(*policy.PutOrder); ok && len(put.Order.Documents) > 0 {
			return &put.Order
		}
	}
	return nil
}

// Fits fails with ErrTooLarge if the documents do not fit into one entry.
func (p *PackedDocuments) Fits() error {
	most, _ := EntryLimits(p.level)
	return compressedFits(p.raw, most)
}

// Size returns the encoded size in bytes; 0 for nil.
func (p *PackedDocuments) Size() int {
	if p == nil {
		return 0
	}
	return len(p.raw)
}

// Pack is PackItem, and read is readItem of what it returns. Neither repeats what p has.
func (p *PackedDocuments) Pack(level policy.Level, it Item) (raw []byte, read func() (Item, error), err error) {
	if p != nil && p.level == level {
		if o := orderOf(it.Changes); o != nil && slices.Equal(o.Documents, p.asked) {
			return p.packOrder(it, *o)
		}
		if n := len(p.changes); n > 0 && n <= len(it.Changes) && slices.Equal(p.changes, it.Changes[:n]) {
			return p.packChanges(it, it.Changes[n:])
		}
	}
	raw, err = PackItem(level, it)
	return raw, func() (Item, error) { return readItem(raw) }, err
}

// packChanges packs an item whose changes are those of p and more.
func (p *PackedDocuments) packChanges(it Item, more []policy.Change) (raw []byte, read func() (Item, error), err error) {
	head, err := PackItem(p.level, Item{By: it.By, Reason: it.Reason, RequestID: it.RequestID})
	if err != nil {
		return nil, nil, err
	}
	tail, err := PackItem(p.level, Item{Changes: more})
	if err != nil {
		return nil, nil, err
	}
	raw = slices.Concat(head, p.raw, tail)
	return raw, func() (Item, error) {
		out, err := readItem(slices.Concat(head, tail))
		out.Raw = raw
		out.Changes = slices.Concat(p.read, out.Changes)
		out.Precomputed = p.precomputed
		return out, err
	}, nil
}

// packOrder packs an item that begins with the order o, which asks for the documents of p.
func (p *PackedDocuments) packOrder(it Item, o policy.PendingRequest) (raw []byte, read func() (Item, error), err error) {
	o.Documents = nil
	it.Changes = slices.Concat([]policy.Change{&policy.PutOrder{Order: o}}, it.Changes[1:])
	rest, err := PackItem(p.level, it)
	if err != nil {
		return nil, nil, err
	}
	var whole raftv1.Item
	if err := parse(rest, &whole); err != nil {
		return nil, nil, err
	}
	whole.GetChanges()[0].GetPutOrder().GetOrder().ProtoReflect().SetUnknown(p.raw) // written as it is
	if raw, err = (proto.MarshalOptions{Deterministic: true}).Marshal(&whole); err != nil {
		return nil, nil, err
	}
	return raw, func() (Item, error) {
		out, err := readItem(rest)
		if err != nil {
			return Item{}, err
		}
		if put, ok := out.Changes[0].(*policy.PutOrder); ok {
			put.Order.Documents = p.readAsked
		}
		out.Raw = raw
		return out, nil
	}, nil
}
