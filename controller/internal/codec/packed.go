package codec

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// PackedDocuments caches the encoded and decoded form of a decision's documents, so that Pack does
// not have to repeat that work. The documents come from the PutDocument and DeleteDocument changes
// at the start of the decision. If the first change stores a request that awaits approval, they
// come from that request.
type PackedDocuments struct {
	// raw is the encoding of the documents, as fields of a raftv1.Item or a raftv1.Order.
	raw []byte

	// changes are the document changes as they were decided, and decodedChanges are the same
	// changes as every node decodes them.
	changes, decodedChanges []policy.Change
	precomputed             *policy.Precomputed // result of applying decodedChanges

	// requestDocs are the documents of a pending request, and decodedRequestDocs are the same
	// documents as every node decodes them.
	requestDocs, decodedRequestDocs []inventory.Document
}

// PackDocuments encodes the documents at the start of a list of changes. It returns nil if there
// are none, or if they cannot be encoded or applied to s. Any such error is reported later, when
// the decision is made.
func PackDocuments(s *policy.State, changes []policy.Change) *PackedDocuments {
	p := &PackedDocuments{}
	if o := leadingRequestWithDocuments(changes); o != nil {
		return p.packRequestDocuments(o.Documents)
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
	if p.raw, err = PackItem(Item{Changes: p.changes}); err != nil {
		return nil
	}
	it, err := readItem(p.raw)
	if err != nil {
		return nil
	}
	p.decodedChanges = it.Changes
	if p.precomputed, err = s.Precompute(p.decodedChanges); err != nil {
		return nil
	}
	return p
}

// packRequestDocuments encodes the documents of a pending request and decodes them again. It
// returns p, or nil on error.
func (p *PackedDocuments) packRequestDocuments(docs []inventory.Document) *PackedDocuments {
	var c codec
	var o raftv1.Order
	var err error
	p.raw, err = proto.MarshalOptions{Deterministic: true}.Marshal(&raftv1.Order{Documents: mapSlice(docs, c.packDocument)})
	if err != nil || unmarshalStrict(p.raw, &o) != nil {
		return nil
	}
	p.requestDocs, p.decodedRequestDocs = docs, mapSlice(o.GetDocuments(), c.unpackDocument)
	if c.err != nil {
		return nil
	}
	return p
}

// leadingRequestWithDocuments returns the pending request in the first change, if that change is a
// PutOrder whose request has documents. Otherwise it returns nil.
func leadingRequestWithDocuments(changes []policy.Change) *record.PendingRequest {
	if len(changes) > 0 {
		if put, ok := changes[0].(*policy.PutOrder); ok && len(put.Order.Documents) > 0 {
			return &put.Order
		}
	}
	return nil
}

// Fits returns ErrTooLarge if the compressed documents do not fit into one log entry.
func (p *PackedDocuments) Fits() error {
	return checkCompressedSize(p.raw)
}

// Size returns the encoded size of the documents in bytes, or 0 if p is nil.
func (p *PackedDocuments) Size() int {
	if p == nil {
		return 0
	}
	return len(p.raw)
}

// Pack encodes an item like PackItem, and also returns a function that decodes the result. Encoding
// and decoding reuse the cached documents if the item begins with them. The receiver may be nil.
func (p *PackedDocuments) Pack(it Item) (raw []byte, read func() (Item, error), err error) {
	if p != nil {
		if o := leadingRequestWithDocuments(it.Changes); o != nil && slices.Equal(o.Documents, p.requestDocs) {
			return p.packItemWithRequest(it, *o)
		}
		if n := len(p.changes); n > 0 && n <= len(it.Changes) && slices.Equal(p.changes, it.Changes[:n]) {
			return p.packItemWithChanges(it, it.Changes[n:])
		}
	}
	raw, err = PackItem(it)
	return raw, func() (Item, error) { return readItem(raw) }, err
}

// packItemWithChanges encodes an item whose changes are the cached ones followed by those in the
// argument more. It relies on the fact that concatenated protobuf messages decode as one merged
// message.
func (p *PackedDocuments) packItemWithChanges(it Item, more []policy.Change) (raw []byte, read func() (Item, error), err error) {
	head, err := PackItem(Item{By: it.By, Reason: it.Reason, RequestID: it.RequestID})
	if err != nil {
		return nil, nil, err
	}
	tail, err := PackItem(Item{Changes: more})
	if err != nil {
		return nil, nil, err
	}
	raw = slices.Concat(head, p.raw, tail)
	return raw, func() (Item, error) {
		out, err := readItem(slices.Concat(head, tail))
		out.Raw = raw
		out.Changes = slices.Concat(p.decodedChanges, out.Changes)
		out.Precomputed = p.precomputed
		return out, err
	}, nil
}

// packItemWithRequest encodes an item whose first change stores the pending request o, which holds
// the cached documents.
func (p *PackedDocuments) packItemWithRequest(it Item, o record.PendingRequest) (raw []byte, read func() (Item, error), err error) {
	o.Documents = nil
	it.Changes = slices.Concat([]policy.Change{&policy.PutOrder{Order: o}}, it.Changes[1:])
	rest, err := PackItem(it)
	if err != nil {
		return nil, nil, err
	}
	var whole raftv1.Item
	if err := unmarshalStrict(rest, &whole); err != nil {
		return nil, nil, err
	}
	// Unknown fields are marshalled verbatim, so this inserts the cached encoding.
	whole.GetChanges()[0].GetPutOrder().GetOrder().ProtoReflect().SetUnknown(p.raw)
	if raw, err = (proto.MarshalOptions{Deterministic: true}).Marshal(&whole); err != nil {
		return nil, nil, err
	}
	return raw, func() (Item, error) {
		out, err := readItem(rest)
		if err != nil {
			return Item{}, err
		}
		if put, ok := out.Changes[0].(*policy.PutOrder); ok {
			put.Order.Documents = p.decodedRequestDocs
		}
		out.Raw = raw
		return out, nil
	}, nil
}
