package strict

import (
	"encoding"
	"fmt"
	"math"
	"reflect"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// Load decodes a file with a single document into the struct that the argument out points to. See
// Reader.DecodeNode for the supported types.
func Load(file string, data []byte, out any) error {
	r := NewReader(file)
	if s, ok := r.ParseRootSection(data); ok {
		s.Decode(out)
	}
	return r.Err()
}

// Parser converts the text of a single value. The result must be convertible to the type of the
// field. It is stored even if there is an error, so that later checks do not report it as missing.
type Parser func(text string) (any, error)

// Defaulter is a struct that sets its defaults before its section is decoded. If the file lacks the
// section, the struct is left as it is.
type Defaulter interface{ SetDefaults() }

// Checker is a struct that checks its fields against each other once its section has been decoded.
// It may read keys that have no field of their own.
type Checker interface{ CheckSection(s *Section) }

// DecodeNode decodes a node into the value that the argument out points to, and records any problems
// under the given key path. It supports structs, slices, maps with string keys, pointers, strings,
// numbers, booleans, time.Duration and implementations of encoding.TextUnmarshaler.
//
// The fields of a struct are decoded in their order, as these tags declare:
//
//	yaml:"KEY"        the field's key; other keys are errors
//	parse:"NAME"      the entry of r.Parsers that converts the value, or each value in a list or map
//	required:"ADVICE" the key must have a value; the error ends with the advice, if there is any
//
// A struct may also implement [Defaulter] and [Checker].
func (r *Reader) DecodeNode(n *yaml.Node, path string, out any) {
	r.decodeInto(n, path, reflect.ValueOf(out).Elem(), nil)
}

// decodeInto decodes n into v. If the function parse is not nil, it converts the single values.
func (r *Reader) decodeInto(n *yaml.Node, path string, v reflect.Value, parse Parser) {
	_, isUnmarshaler := v.Addr().Interface().(encoding.TextUnmarshaler)
	switch kind := v.Kind(); {
	case kind == reflect.Slice && !isUnmarshaler:
		items := Items(n)
		v.Set(reflect.MakeSlice(v.Type(), len(items), len(items)))
		for i, item := range items {
			r.decodeInto(item, fmt.Sprintf("%s[%d]", path, i), v.Index(i), parse)
		}
	case kind == reflect.Map:
		pairs, _ := r.Pairs(n, path)
		v.Set(reflect.MakeMap(v.Type()))
		for _, p := range pairs {
			value := reflect.New(v.Type().Elem()).Elem()
			r.decodeInto(p.Value, p.Path, value, parse)
			v.SetMapIndex(reflect.ValueOf(p.Key.Value), value)
		}
	case parse != nil || isUnmarshaler: // a single value, whatever the Go type is
		r.decodeScalar(n, path, v, parse)
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		r.decodeInto(n, path, v.Elem(), nil)
	case kind == reflect.Struct:
		if s, ok := r.Section(n, path); ok {
			s.Decode(v.Addr().Interface())
		}
	default:
		r.decodeScalar(n, path, v, nil)
	}
}

func (r *Reader) decodeScalar(n *yaml.Node, path string, v reflect.Value, parse Parser) {
	if n.Kind != yaml.ScalarNode {
		r.AddProblem(n, path, "must be a single value, but is %s", DescribeNodeType(n))
		return
	}
	unmarshaler, isUnmarshaler := v.Addr().Interface().(encoding.TextUnmarshaler)
	var err error
	switch {
	case parse != nil:
		var value any
		value, err = parse(textOf(n))
		v.Set(reflect.ValueOf(value).Convert(v.Type()))
	case IsNull(n):
	case isUnmarshaler:
		err = unmarshaler.UnmarshalText([]byte(strings.TrimSpace(n.Value)))
		if err != nil && v.Type().PkgPath() == "net/netip" { // netip's errors are too technical
			err = fmt.Errorf("%q is not a valid address; use the form %s", spelling.Short(n.Value),
				map[string]string{"Addr": "203.0.113.10", "AddrPort": "203.0.113.10:80", "Prefix": "203.0.113.0/24"}[v.Type().Name()])
		}
	case v.Type() == reflect.TypeFor[time.Duration]():
		var d time.Duration
		d, err = spelling.Duration(n.Value)
		v.SetInt(int64(d))
	case v.Kind() == reflect.String:
		v.SetString(n.Value)
	case v.Kind() == reflect.Bool:
		var truth bool
		truth, err = spelling.Truth(n.Value)
		v.SetBool(truth)
	case v.CanInt():
		var i int64
		i, err = spelling.Whole(n.Value, int64(math.MinInt64)>>(64-v.Type().Bits()), int64(math.MaxInt64)>>(64-v.Type().Bits()))
		v.SetInt(i)
	case v.Type().Name() == "ASN": // flowspec.ASN
		var asn uint32
		asn, err = spelling.ASN(n.Value)
		v.SetUint(uint64(asn))
	case v.CanUint():
		var u uint64
		u, err = spelling.Whole(n.Value, 0, uint64(math.MaxUint64)>>(64-v.Type().Bits()))
		v.SetUint(u)
	case v.CanFloat():
		var f float64
		f, err = spelling.Number(n.Value)
		v.SetFloat(f)
	default:
		err = fmt.Errorf("this version cannot read a %s from a file", v.Type())
	}
	r.RecordIfError(n, path, err)
}

// textOf returns the text of a scalar, which is empty for a null.
func textOf(n *yaml.Node) string {
	if IsNull(n) {
		return ""
	}
	return n.Value
}

// Decode decodes the whole section into the struct that the argument out points to, like
// Reader.DecodeNode.
func (s *Section) Decode(out any) {
	if d, ok := out.(Defaulter); ok {
		d.SetDefaults()
	}
	v := reflect.ValueOf(out).Elem()
	for _, field := range reflect.VisibleFields(v.Type()) {
		s.decodeField(field.Tag, v.FieldByIndex(field.Index))
	}
	if c, ok := out.(Checker); ok {
		c.CheckSection(s)
	}
	s.RejectUnknownKeys()
}

func (s *Section) decodeField(tag reflect.StructTag, v reflect.Value) {
	key, _, _ := strings.Cut(tag.Get("yaml"), ",")
	if key == "" || key == "-" {
		return
	}
	p, present := s.consume(key)
	advice, required := tag.Lookup("required")
	parser, parsed := tag.Lookup("parse")
	switch {
	case required && !s.Has(key):
		s.AddProblem(key, "%s", strings.TrimSuffix("is missing; "+advice, "; "))
	case !present:
	case parsed && p.Value.Kind == yaml.ScalarNode && p.Value.Value == "" && v.Kind() != reflect.Map:
		// An empty text, as a template may leave, selects the default.
	case parsed && s.r.Parsers[parser] == nil:
		panic("strict: there is no parser " + parser)
	default:
		s.r.decodeInto(p.Value, p.Path, v, s.r.Parsers[parser])
	}
}
