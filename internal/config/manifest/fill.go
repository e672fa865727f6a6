package manifest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/config/userinput"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// kindKey is the key that selects the type of a document. No document may have a field with this
// name, which a test verifies.
const kindKey = "kind"

// Unmarshal resets m and decodes JSON into it, accepting the same value syntax as in document
// files. Its errors are of type *strict.Error.
func Unmarshal(data []byte, m proto.Message) error {
	proto.Reset(m)
	r := strict.NewReader("")
	if !json.Valid(strict.DecodeUnicode(data)) {
		r.AddProblem(nil, "", "this is not valid JSON; send one object")
		return r.Err()
	}
	for _, n := range r.Documents(data) {
		if pairs, ok := r.Pairs(n, ""); ok {
			DecodeFields(r, pairs, m.ProtoReflect())
		}
	}
	return r.Err()
}

// DecodeFields decodes key-value pairs into m and records problems in r. A key is the proto name or the
// JSON name of a field.
func DecodeFields(r *strict.Reader, pairs []strict.Pair, m protoreflect.Message) {
	fields := m.Descriptor().Fields()
	for _, p := range pairs {
		f := fields.ByName(protoreflect.Name(p.Key.Value))
		if f == nil {
			f = fields.ByJSONName(p.Key.Value)
		}
		switch {
		case f == nil && p.Key.Value == "accept" && m.Descriptor().FullName() == "tidegate.v1.Action":
			r.AddProblem(p.Key, p.Path, "accept rules are not supported; to exempt traffic, declare a service of the customer or a ProtectedBlock")
			continue
		case f == nil:
			r.AddUnknownKeyProblem(p, fieldNames(m.Descriptor()))
			continue
		case strict.IsNull(p.Value):
			if p.Value.Value == "" { // an explicit null just means unset
				r.AddProblem(p.Value, p.Path, "has no value; write one or remove the key; is the file complete?")
			}
			continue
		case m.Has(f):
			r.AddProblem(p.Key, p.Path, "is set twice, under different spellings of the key; remove the duplicate")
			continue
		case f.IsMap():
			r.AddProblem(p.Value, p.Path, "this version cannot read this field from a file")
			continue
		}
		p.Key.Value = string(f.Name()) // server errors use the proto name
		if !f.IsList() {
			if v, ok := decodeValue(r, p.Value, m.NewField(f), f, p.Path); ok {
				m.Set(f, v)
			}
			continue
		}
		list := m.Mutable(f).List()
		for i, n := range strict.Items(p.Value) {
			path := fmt.Sprintf("%s[%d]", p.Path, i)
			if strict.IsNull(n) {
				r.AddProblem(n, path, "has no value; write one or remove the entry")
			} else if v, ok := decodeValue(r, n, list.NewElement(), f, path); ok {
				list.Append(v)
			}
		}
	}
}

// decodeValue decodes a node as one value of field f, and returns false if it rejects the node. For
// a message field, the argument empty is the new message to fill in.
func decodeValue(r *strict.Reader, n *yaml.Node, empty protoreflect.Value, f protoreflect.FieldDescriptor, path string) (protoreflect.Value, bool) {
	if f.Message() != nil && (n.Kind != yaml.ScalarNode || !isScalarMessage(f.Message())) {
		decodeMessage(r, n, empty.Message(), path)
		return empty, true
	}
	if n.Kind == yaml.SequenceNode && f.FullName() == "tidegate.v1.Action.upstream" {
		// Accept a list of upstreams, because a comma would end a plain value inside { }.
		var names []string
		for i, name := range n.Content {
			if name.Kind != yaml.ScalarNode {
				r.AddProblem(name, fmt.Sprintf("%s[%d]", path, i), "must be a single value, but is %s", strict.DescribeNodeType(name))
				return empty, false
			}
			names = append(names, name.Value)
		}
		return protoreflect.ValueOfString(strings.Join(names, ",")), true
	}
	if n.Kind != yaml.ScalarNode {
		r.AddProblem(n, path, "must be a single value, but is %s", strict.DescribeNodeType(n))
		return empty, false
	}
	v, err := parseScalar(n.Value, f)
	return v, !r.RecordIfError(n, path, err)
}

// isScalarMessage reports whether a message type is written as a single scalar, such as a duration
// or a port range.
func isScalarMessage(d protoreflect.MessageDescriptor) bool {
	switch d.FullName() {
	case "google.protobuf.Duration", "google.protobuf.Timestamp", "google.protobuf.DoubleValue", "tidegate.v1.Range":
		return true
	}
	return false
}

func decodeMessage(r *strict.Reader, n *yaml.Node, m protoreflect.Message, path string) {
	if m.Descriptor().FullName() == "tidegate.v1.Document" {
		decodeDocument(r, n, m, path)
		return
	}
	if n.Kind != yaml.MappingNode {
		r.AddProblem(n, path, "must be a mapping, but is %s; write one or more of these as KEY: VALUE in { }: %s",
			strict.DescribeNodeType(n), strings.Join(fieldNames(m.Descriptor()), ", "))
		return
	}
	pairs, _ := r.Pairs(n, path)
	if len(pairs) == 0 {
		r.AddProblem(n, path, "is empty; write %s, or remove the key", strings.Join(fieldNames(m.Descriptor()), ", "))
	}
	DecodeFields(r, pairs, m)
}

// decodeDocument decodes a node into m, which must be a tidegate.v1.Document. It returns the
// document's name, the oneof field for its kind, and the node that holds its keys. The field and
// the node are nil if n is not a document of a known kind.
func decodeDocument(r *strict.Reader, n *yaml.Node, m protoreflect.Message, path string) (string, protoreflect.FieldDescriptor, *yaml.Node) {
	if n.Kind != yaml.MappingNode {
		r.AddProblem(n, path, "a document must be a mapping, but this is %s; begin it with kind: Customer, for example", strict.DescribeNodeType(n))
		return "", nil, nil
	}
	pairs, _ := r.Pairs(n, path)
	kinds := m.Descriptor().Oneofs().Get(0).Fields()
	var field protoreflect.FieldDescriptor
	var names []string
	var kind *yaml.Node
	rest := make([]strict.Pair, 0, len(pairs))
	for _, p := range pairs {
		if p.Key.Value == kindKey {
			kind = p.Value
		} else {
			rest = append(rest, p)
		}
	}
	wrapped := kind == nil && len(pairs) == 1
	for i := range kinds.Len() {
		k := kinds.Get(i)
		names = append(names, string(k.Message().Name()))
		if kind != nil && strings.EqualFold(kind.Value, names[i]) {
			field = k
		} else if wrapped && (pairs[0].Key.Value == string(k.Name()) || pairs[0].Key.Value == k.JSONName()) {
			field = k // the form that the REST API returns
			n = pairs[0].Value
			rest, _ = r.Pairs(n, pairs[0].Path)
		}
	}
	switch {
	case field == nil && kind == nil:
		r.AddProblem(n, kindKey, "is missing; write kind: with one of %s", strings.Join(names, ", "))
		return "", nil, nil
	case field == nil:
		fix := "valid kinds are " + strings.Join(names, ", ")
		if near := spelling.Nearest(kind.Value, names); near != "" {
			fix = "did you mean " + near + "?"
		}
		what := strict.DescribeNodeType(kind)
		if kind.Value != "" {
			what = strconv.Quote(spelling.Short(kind.Value))
		}
		r.AddProblem(kind, kindKey, "%s is not a valid document kind; %s", what, fix)
		return "", nil, nil
	}
	inner := m.Mutable(field).Message()
	DecodeFields(r, rest, inner)
	name := inner.Descriptor().Fields().ByName("id") // a customer has an ID, not a name
	if name == nil {
		name = inner.Descriptor().Fields().ByName("name")
	}
	return inner.Get(name).String(), field, n
}

// parseScalar parses text as a value of field f.
func parseScalar(text string, f protoreflect.FieldDescriptor) (protoreflect.Value, error) {
	switch f.Kind() { //nolint:exhaustive // Those that the API has no fields of are refused below.
	case protoreflect.MessageKind:
		m, err := parseScalarMessage(text, f.Message().FullName())
		return protoreflect.ValueOfMessage(m.ProtoReflect()), err
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(text), nil
	case protoreflect.BoolKind:
		v, err := spelling.Truth(text)
		return protoreflect.ValueOfBool(v), err
	case protoreflect.Uint32Kind:
		if f.FullName() == "tidegate.v1.Signal.protocols" {
			v, err := spelling.Protocol(text)
			return protoreflect.ValueOfUint32(uint32(v)), err
		}
		if f.Name() == "asn" {
			v, err := spelling.ASN(text)
			return protoreflect.ValueOfUint32(v), err
		}
		v, err := spelling.Whole[uint32](text, 0, math.MaxUint32)
		return protoreflect.ValueOfUint32(v), err
	case protoreflect.Int32Kind:
		v, err := spelling.Whole[int32](text, math.MinInt32, math.MaxInt32)
		return protoreflect.ValueOfInt32(v), err
	case protoreflect.Uint64Kind:
		v, err := spelling.Whole[uint64](text, 0, math.MaxUint64)
		return protoreflect.ValueOfUint64(v), err
	case protoreflect.DoubleKind:
		v, err := parseNumber(text, f)
		return protoreflect.ValueOfFloat64(v), err
	case protoreflect.EnumKind:
		zero := strings.TrimSuffix(string(f.Enum().Values().ByNumber(0).Name()), "UNSPECIFIED")
		var known []string
		for i := range f.Enum().Values().Len() {
			v := f.Enum().Values().Get(i)
			word := strings.TrimPrefix(string(v.Name()), zero)
			if strings.EqualFold(text, word) || strings.EqualFold(text, string(v.Name())) || text == fmt.Sprint(v.Number()) {
				return protoreflect.ValueOfEnum(v.Number()), nil
			}
			known = append(known, strings.ToLower(word))
		}
		return protoreflect.Value{}, fmt.Errorf("%q is not a valid value; write one of %s",
			spelling.Short(text), strings.Join(known[1:], ", "))
	}
	return protoreflect.Value{}, errors.New("this version cannot read this field from a file")
}

// parseNumber parses a floating-point value. Depending on the field, the text may have a unit or a
// percent sign.
func parseNumber(text string, f protoreflect.FieldDescriptor) (float64, error) {
	if name := string(f.Name()); strings.HasSuffix(name, "bits_per_second") || strings.HasSuffix(name, "packets_per_second") {
		unit := spelling.Bits
		if strings.HasSuffix(name, "packets_per_second") {
			unit = spelling.Packets
		}
		rate, err := spelling.Measured(text, unit)
		// People choose the bounds of exceptions, whereas programs measure the other rates.
		if _, notPlain := spelling.Number(text); notPlain != nil && strings.HasPrefix(name, "max_") {
			err = cmp.Or(err, userinput.CheckRate(text, unit))
		}
		return rate, err
	}
	switch f.Name() {
	case "confidence", "min_confidence", "trust", "trust_hints", "attack_share", "legitimate_share",
		"discard", "rate", "redirect", "rtbh", "mark": // the last five are in the safeguards' min_confidence
		if strings.HasSuffix(text, "%") {
			return spelling.Share(text)
		}
	case "max_collateral", "capacity_share", "min_share", "operator_share", "source_share", "max_removed_links_percent": // percentages
		text = strings.TrimSuffix(text, "%")
	}
	return spelling.Number(text)
}

// parseScalarMessage parses text as a message of the named type, for which isScalarMessage must be
// true.
func parseScalarMessage(text string, name protoreflect.FullName) (proto.Message, error) {
	switch name {
	case "google.protobuf.Duration":
		d, err := spelling.Duration(text)
		return durationpb.New(d), err
	case "google.protobuf.Timestamp":
		t, err := spelling.Time(text, time.UTC)
		return timestamppb.New(t), err
	case "google.protobuf.DoubleValue":
		v, err := spelling.Share(text)
		return wrapperspb.Double(v), err
	}
	low, high, err := spelling.Ports(text)
	return &pb.Range{Low: uint32(low), High: uint32(high)}, err
}

func fieldNames(d protoreflect.MessageDescriptor) []string {
	var out []string
	for i := range d.Fields().Len() {
		out = append(out, string(d.Fields().Get(i).Name()))
	}
	return out
}
