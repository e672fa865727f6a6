// Package codec encodes and decodes the raft log entries and snapshots of package controller, in
// the format of each cluster level. A type, field or value that this version does not know is an
// error, and is not skipped.
//
// A log entry is an Envelope of Items, each of which holds the changes of one decision. PackItem
// encodes an Item, and a Packer combines encoded items into an entry and decodes entries.
// PackedDocuments encodes the documents of a large decision in advance. WriteSnapshot and
// ReadSnapshot encode and decode a whole policy.State. Package logstore uses the error values.
package codec

import (
	"fmt"
	"math"
	"net/netip"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// codec converts domain values to their protobuf form (the pack methods) and back (the unpack
// methods). It records the first error and continues, so that the conversion code needs no error
// handling. The caller must check err at the end.
type codec struct {
	err error
}

// fail records err, unless an earlier error has been recorded.
func (c *codec) fail(err error) {
	if c.err == nil {
		c.err = err
	}
}

// failUnknown records an ErrUnknownRecord for a value that this version does not know.
func (c *codec) failUnknown(description string, v any) {
	c.fail(fmt.Errorf("cannot convert %s %v: %w", description, v, ErrUnknownRecord))
}

// mapSlice returns the results of applying f to each element of in, or nil if in is empty.
func mapSlice[A, B any](in []A, f func(A) B) []B {
	if len(in) == 0 {
		return nil
	}
	out := make([]B, len(in))
	for i, v := range in {
		out[i] = f(v)
	}
	return out
}

func convertStrings[B, A ~string](in []A) []B { return mapSlice(in, func(v A) B { return B(v) }) }

// convertInt converts an integer to another integer type. If the value does not fit, it records an
// error and returns 0.
func convertInt[To, From interface {
	~int | ~int32 | ~int64 | ~uint8 | ~uint16 | ~uint32 | ~uint64
}](c *codec, v From,
) To {
	n := To(v)
	if From(n) != v || (n < 0) != (v < 0) {
		c.fail(fmt.Errorf("cannot convert number %d: out of range: %w", v, ErrUnknownRecord))
		return 0
	}
	return n
}

// convertEnum converts between a domain enum and a protobuf enum that use the same numbers, where
// zero means unset. If v is not a key of the protobuf enum's table of names, it records an error
// and returns 0.
func convertEnum[To, From ~int32 | ~uint8](c *codec, v From, names map[int32]string, description string) To {
	if _, ok := names[int32(v)]; !ok {
		c.failUnknown(description, v)
		return 0
	}
	return To(v)
}

// stringToEnum returns the protobuf enum number of the string-valued domain enum v, which is its
// index in the slice values. If v is not in that slice, it records an error and returns 0.
func stringToEnum[To ~int32, From ~string](c *codec, v From, values []From, description string) To {
	for i, w := range values {
		if w == v {
			return To(i)
		}
	}
	c.failUnknown(description, fmt.Sprintf("%q", string(v)))
	return 0
}

// enumToString converts the protobuf enum number v to its string-valued domain enum, which is
// values[v]. If v is out of range, it records an error and returns "".
func enumToString[To ~string, From ~int32](c *codec, v From, values []To, description string) To {
	if v < 0 || int(v) >= len(values) {
		c.failUnknown(description, int32(v))
		return ""
	}
	return values[v]
}

// packTime converts a time to a protobuf timestamp. It returns nil for the zero time.
func packTime(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

func (c *codec) unpackTime(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	if err := t.CheckValid(); err != nil {
		c.fail(fmt.Errorf("cannot convert time: %w: %w", ErrCorrupt, err))
		return time.Time{}
	}
	return t.AsTime()
}

func packDuration(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}

func (c *codec) unpackDuration(d *durationpb.Duration) time.Duration {
	if d == nil {
		return 0
	}
	if err := d.CheckValid(); err != nil {
		c.fail(fmt.Errorf("cannot convert duration: %w: %w", ErrCorrupt, err))
		return 0
	}
	v := d.AsDuration()
	if v == math.MaxInt64 || v == math.MinInt64 { // AsDuration saturates on overflow.
		c.fail(fmt.Errorf("cannot convert duration of %d s: %w", d.GetSeconds(), ErrCorrupt))
	}
	return v
}

// packPrefix encodes a prefix as its address followed by one byte for its length. It returns nil
// for an invalid prefix.
func packPrefix(p netip.Prefix) []byte {
	if !p.IsValid() {
		return nil
	}
	return append(p.Addr().AsSlice(), byte(p.Bits()))
}

func (c *codec) unpackPrefix(b []byte) netip.Prefix {
	if len(b) == 0 {
		return netip.Prefix{}
	}
	a, ok := netip.AddrFromSlice(b[:len(b)-1])
	p := netip.PrefixFrom(a, int(b[len(b)-1]))
	if !ok || !p.IsValid() {
		c.fail(fmt.Errorf("cannot convert prefix % x: %w", b, ErrCorrupt))
		return netip.Prefix{}
	}
	return p
}

func (c *codec) unpackPrefixes(in [][]byte) []netip.Prefix { return mapSlice(in, c.unpackPrefix) }

func packAddr(a netip.Addr) []byte { return a.AsSlice() }

func (c *codec) unpackAddr(b []byte) netip.Addr {
	if len(b) == 0 {
		return netip.Addr{}
	}
	a, ok := netip.AddrFromSlice(b)
	if !ok {
		c.fail(fmt.Errorf("cannot convert address % x: %w", b, ErrCorrupt))
	}
	return a
}

func (c *codec) unpackDigest(b []byte) (d [32]byte) {
	if len(b) != len(d) && len(b) != 0 {
		c.fail(fmt.Errorf("cannot convert digest of %d octets: %w", len(b), ErrCorrupt))
		return d
	}
	copy(d[:], b)
	return d
}

func packDigest(d [32]byte) []byte {
	if d == ([32]byte{}) {
		return nil
	}
	return d[:]
}

// unmarshalStrict decodes b into m, and rejects fields that this version does not know, at any
// depth.
//
// Searching a message for unknown fields takes as long as decoding it. The protobuf library encodes
// a message in only one way, so a message whose size without unknown fields equals len(b) had none.
// The search runs only if the sizes differ.
func unmarshalStrict(b []byte, m proto.Message) error {
	if err := (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(b, m); err == nil && proto.Size(m) == len(b) {
		return nil
	}
	if err := proto.Unmarshal(b, m); err != nil {
		return fmt.Errorf("cannot decode %s: %w: %w", m.ProtoReflect().Descriptor().Name(), ErrCorrupt, err)
	}
	return rejectUnknownFields(m.ProtoReflect())
}

// rejectUnknownFields returns an ErrUnknownRecord if m or a nested message has an unknown field.
func rejectUnknownFields(m protoreflect.Message) (err error) {
	if u := m.GetUnknown(); len(u) > 0 {
		return fmt.Errorf("cannot use field of %s (% x): %w", m.Descriptor().Name(), u[:min(len(u), 8)], ErrUnknownRecord)
	}
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if f.Message() == nil {
			return true
		}
		if !f.IsList() {
			err = rejectUnknownFields(v.Message())
			return err == nil
		}
		for i := range v.List().Len() {
			if err = rejectUnknownFields(v.List().Get(i).Message()); err != nil {
				return false
			}
		}
		return true
	})
	return err
}
