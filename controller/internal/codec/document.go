package codec

import (
	"fmt"
	"math"
	"net/netip"
	"reflect"
	"slices"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/table"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// A document is encoded by reflection, as the fields of its structs in the protobuf wire format. A
// field's number is its position in hashedFields of package policy, so a new field needs no code
// here. Zero values and empty slices are omitted.
//
// The API's messages are not suitable for the log. They hold less information than the State: an
// omitted limit means the default in the API, but no limit in the State. Their meaning may also
// change between versions, while the meaning of a log entry must not change.

// DocumentKinds returns the kinds of document, indexed by their numbers in raftv1.DocumentKind. New
// kinds must be appended, and existing ones must not be moved.
func DocumentKinds() []inventory.DocumentKind {
	return []inventory.DocumentKind{
		"", inventory.KindCustomer, inventory.KindProtectedBlock, inventory.KindRouter, inventory.KindPolicy, inventory.KindSafeguards,
		inventory.KindDetector, inventory.KindUpstream, inventory.KindScrubber, inventory.KindProfile, inventory.KindNetwork,
	}
}

// newDocument returns an empty document of kind k, or nil if the kind is unknown.
func newDocument(k inventory.DocumentKind) inventory.Document {
	switch k {
	case inventory.KindCustomer:
		return &inventory.Customer{}
	case inventory.KindProtectedBlock:
		return &inventory.ProtectedBlock{}
	case inventory.KindRouter:
		return &inventory.Router{}
	case inventory.KindPolicy:
		return &inventory.Policy{}
	case inventory.KindSafeguards:
		return &inventory.Safeguards{}
	case inventory.KindDetector:
		return &inventory.Detector{}
	case inventory.KindUpstream:
		return &inventory.Upstream{}
	case inventory.KindScrubber:
		return &inventory.Scrubber{}
	case inventory.KindProfile:
		return &inventory.Profile{}
	case inventory.KindNetwork:
		return &inventory.Network{}
	}
	return nil
}

// packDocument encodes a document. The reader selects the format by content, so even the snapshot
// of a cluster at level 1 or 2 can have this format.
func (c *codec) packDocument(d inventory.Document) *raftv1.Document {
	if d == nil {
		c.failUnknown("document of type", "<nil>")
		return nil
	}
	return &raftv1.Document{Document: &raftv1.Document_Stored{Stored: &raftv1.StoredDocument{
		Kind:   stringToEnum[raftv1.DocumentKind](c, d.Ref().Kind, DocumentKinds(), "document kind"),
		Fields: c.encodeFields(reflect.ValueOf(d).Elem()),
	}}}
}

func (c *codec) unpackDocument(d *raftv1.Document) inventory.Document {
	stored := d.GetStored()
	if stored == nil {
		return c.unpackDocumentLevel2(d)
	}
	out := newDocument(enumToString(c, stored.GetKind(), DocumentKinds(), "document kind"))
	if out == nil {
		c.failUnknown("document of kind", stored.GetKind())
		return nil
	}
	c.decodeFields(reflect.ValueOf(out).Elem(), stored.GetFields())
	return out
}

// packFields calls encodeFields on the struct that v points to.
func (c *codec) packFields(v any) []byte { return c.encodeFields(reflect.ValueOf(v).Elem()) }

// unpackFields decodes a struct that packFields encoded. It returns the zero value if b is empty.
func unpackFields[T any](c *codec, b []byte) (out T) {
	if len(b) > 0 {
		v := new(T)
		c.decodeFields(reflect.ValueOf(v).Elem(), b)
		out = *v
	}
	return out
}

// encodeFields encodes the fields of the struct v in the protobuf wire format, with the numbers
// from policy.FieldPlaces. It omits zero values.
func (c *codec) encodeFields(v reflect.Value) (b []byte) {
	for _, place := range policy.FieldPlaces(v.Type()) {
		f, n := v.Field(place.Index), protowire.Number(place.Number)
		switch {
		case f.Kind() == reflect.Slice:
			for i := range f.Len() {
				b = c.appendField(b, n, f.Index(i))
			}
		case !f.IsZero():
			b = c.appendField(b, n, f)
		}
	}
	return b
}

// appendField appends v to b as protobuf field number n.
func (c *codec) appendField(b []byte, n protowire.Number, v reflect.Value) []byte {
	b = protowire.AppendTag(b, n, wireType(v))
	switch x := v.Addr().Interface().(type) {
	case *netip.Prefix:
		return protowire.AppendBytes(b, packPrefix(*x))
	case *netip.Addr:
		return protowire.AppendBytes(b, packAddr(*x))
	case *time.Time:
		return protowire.AppendBytes(b, table.AppendTime(nil, *x))
	}
	switch {
	case v.Kind() == reflect.Struct:
		return protowire.AppendBytes(b, c.encodeFields(v))
	case v.Kind() == reflect.String:
		if !utf8.ValidString(v.String()) {
			c.fail(fmt.Errorf("cannot convert text %q: it is not UTF-8", v.String()))
		}
		c.checkEnumValue(v)
		return protowire.AppendString(b, v.String())
	case v.Kind() == reflect.Bool:
		return protowire.AppendVarint(b, protowire.EncodeBool(v.Bool()))
	case v.CanFloat():
		return protowire.AppendFixed64(b, math.Float64bits(v.Float()))
	case v.CanInt():
		return protowire.AppendVarint(b, protowire.EncodeZigZag(v.Int()))
	case v.CanUint():
		c.checkEnumValue(v)
		return protowire.AppendVarint(b, v.Uint())
	}
	c.failUnknown("field of type", v.Type())
	return b
}

// checkEnumValue records an error if v is an enum, such as an action or a block kind, with a value
// that this version does not know. The format of levels 1 and 2 rejects such values too.
func (c *codec) checkEnumValue(v reflect.Value) {
	switch x := v.Addr().Interface().(type) {
	case *attack.ActionKind:
		convertEnum[int32](c, *x, raftv1.ActionKind_name, "action")
	case *flowspec.Family:
		convertEnum[int32](c, *x, raftv1.Family_name, "family")
	case *flowspec.RTForm:
		convertEnum[int32](c, *x, raftv1.RouteTargetForm_name, "form of a route target")
	case *wanted.Kind:
		convertEnum[int32](c, *x, raftv1.RouteKind_name, "kind of route")
	case *record.ScrubberState:
		stringToEnum[int32](c, *x, []record.ScrubberState{record.ScrubberUp, record.ScrubberDown, record.ScrubberUnknown}, "health of a scrubber")
	case *inventory.LinkState:
		stringToEnum[int32](c, *x, linkStates(), "link state")
	case *inventory.BlockKind:
		stringToEnum[int32](c, *x, blockKinds(), "block kind")
	case *inventory.Validation:
		stringToEnum[int32](c, *x, validationModes(), "validation")
	}
}

func wireType(v reflect.Value) protowire.Type {
	switch {
	case v.CanFloat():
		return protowire.Fixed64Type
	case v.CanInt(), v.CanUint(), v.Kind() == reflect.Bool:
		return protowire.VarintType
	}
	return protowire.BytesType
}

// decodeFields decodes the output of encodeFields into the struct v. As in unmarshalStrict, an
// unknown field is an error.
func (c *codec) decodeFields(v reflect.Value, b []byte) {
	places := policy.FieldPlaces(v.Type())
	for len(b) > 0 && c.err == nil {
		n, wire, size := protowire.ConsumeTag(b)
		if size < 0 {
			c.fail(fmt.Errorf("cannot convert fields of %s: %w", v.Type().Name(), ErrCorrupt))
			return
		}
		i := slices.IndexFunc(places, func(p policy.FieldPlace) bool { return p.Number == int(n) })
		if i < 0 {
			c.failUnknown("field of "+v.Type().Name(), n)
			return
		}
		f := v.Field(places[i].Index)
		if f.Kind() == reflect.Slice {
			f.Set(reflect.Append(f, reflect.Zero(f.Type().Elem())))
			f = f.Index(f.Len() - 1)
		}
		b = b[size:]
		size = c.decodeField(f, wire, b)
		if size < 0 {
			c.fail(fmt.Errorf("cannot convert field %d of %s: %w", n, v.Type().Name(), ErrCorrupt))
			return
		}
		b = b[size:]
	}
}

// decodeField decodes the value at the beginning of b into v and returns its encoded size. The size
// is negative if the value is invalid for the type of v.
func (c *codec) decodeField(v reflect.Value, wire protowire.Type, b []byte) (size int) {
	var number uint64
	var octets []byte
	switch want := wireType(v); {
	case wire != want:
		return -1
	case want == protowire.VarintType:
		number, size = protowire.ConsumeVarint(b)
	case want == protowire.Fixed64Type:
		number, size = protowire.ConsumeFixed64(b)
	default:
		octets, size = protowire.ConsumeBytes(b)
	}
	if size < 0 {
		return size
	}
	switch p := v.Addr().Interface().(type) {
	case *netip.Prefix:
		*p = c.unpackPrefix(octets)
		return size
	case *netip.Addr:
		*p = c.unpackAddr(octets)
		return size
	case *time.Time:
		if len(octets) != len(table.AppendTime(nil, *p)) {
			return -1
		}
		*p = table.KeyTime(octets).UTC()
		return size
	}
	signed := protowire.DecodeZigZag(number)
	switch {
	case v.Kind() == reflect.Struct:
		c.decodeFields(v, octets)
	case v.Kind() == reflect.String && utf8.Valid(octets):
		v.SetString(string(octets))
		c.checkEnumValue(v)
	case v.Kind() == reflect.Bool:
		v.SetBool(protowire.DecodeBool(number))
	case v.CanFloat():
		v.SetFloat(math.Float64frombits(number))
	case v.CanInt() && !v.OverflowInt(signed):
		v.SetInt(signed)
	case v.CanUint() && !v.OverflowUint(number):
		v.SetUint(number)
		c.checkEnumValue(v)
	default:
		return -1
	}
	return size
}
