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

// Load decodes a file with a single document into the value that the argument out points to. See
// Reader.Into for the supported types.
func Load(file string, data []byte, out any) error {
	r := NewReader(file)
	if s, ok := r.ParseRootSection(data); ok {
		r.DecodeNode(s.node, "", out)
	}
	return r.Err()
}

// DecodeNode decodes a node into the value that the argument out points to, and records any problems
// under the given key path. It supports structs with yaml tags, slices, pointers, strings, numbers,
// booleans, time.Duration and implementations of encoding.TextUnmarshaler.
func (r *Reader) DecodeNode(n *yaml.Node, path string, out any) {
	r.decodeInto(n, path, reflect.ValueOf(out).Elem())
}

func (r *Reader) decodeInto(n *yaml.Node, path string, v reflect.Value) {
	unmarshaler, isUnmarshaler := v.Addr().Interface().(encoding.TextUnmarshaler)
	switch {
	case IsNull(n):
		return
	case isUnmarshaler: // a scalar, whatever the Go type is
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		r.decodeInto(n, path, v.Elem())
		return
	case v.Kind() == reflect.Slice:
		items := Items(n)
		v.Set(reflect.MakeSlice(v.Type(), len(items), len(items)))
		for i, item := range items {
			r.decodeInto(item, fmt.Sprintf("%s[%d]", path, i), v.Index(i))
		}
		return
	case v.Kind() == reflect.Struct:
		r.decodeStruct(n, path, v)
		return
	}
	if n.Kind != yaml.ScalarNode {
		r.AddProblem(n, path, "must be a single value, but is %s", DescribeNodeType(n))
		return
	}
	var err error
	switch {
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

func (r *Reader) decodeStruct(n *yaml.Node, path string, v reflect.Value) {
	pairs, _ := r.Pairs(n, path)
	byKey := map[string]reflect.Value{}
	var known []string
	for i := range v.NumField() {
		key, _, _ := strings.Cut(v.Type().Field(i).Tag.Get("yaml"), ",")
		if key != "" && key != "-" {
			known = append(known, key)
			byKey[key] = v.Field(i)
		}
	}
	for _, p := range pairs {
		if field, ok := byKey[p.Key.Value]; ok {
			r.decodeInto(p.Value, p.Path, field)
		} else {
			r.AddUnknownKeyProblem(p, known)
		}
	}
}
