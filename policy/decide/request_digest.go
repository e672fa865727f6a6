package decide

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"github.com/tidegate/tidegate/policy"
)

// RequestDigest returns the SHA-256 of what a request says, by which a write that is sent again is known, also by a node of
// another version. See requestFields.
func RequestDigest(r Request) (d [32]byte, err error) {
	if j, ok := r.(*JoinRequest); ok { // the newcomer says where its raft is, and is not asked again when the order is repeated
		cp := *j
		cp.Member.RaftAddress = ""
		r = &cp
	}
	if w, ok := r.(*WithdrawRequest); ok { // the bounds are measured again when the request is repeated
		cp := *w
		cp.Bounds = policy.ExceptionBounds{}
		r = &cp
	}
	h := sha256.New()
	fmt.Fprintf(h, "*policy.%s\n", requestNames[reflect.TypeOf(r)]) // "policy" is part of what is hashed, whatever the package
	if a, ok := r.(*ApplyRequest); ok {
		for _, doc := range a.Documents { // interfaces: JSON would not tell a Customer from a Router
			if doc == nil {
				return d, errors.New("cannot use a nil document")
			}
			fmt.Fprintf(h, "{%q %q}\n", doc.Ref().Kind, doc.Ref().Name)
		}
	}
	b, err := appendJSON(nil, reflect.ValueOf(r))
	if err != nil {
		return d, fmt.Errorf("cannot identify request: %w", err)
	}
	h.Write(append(b, '\n'))
	return [32]byte(h.Sum(nil)), nil
}

// appendJSON appends v as encoding/json writes it, with the fields of structs as fieldPlaces has them.
func appendJSON(b []byte, v reflect.Value) ([]byte, error) {
	var err error
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			return appendJSON(b, v.Elem())
		}
	case reflect.Slice:
		if v.IsNil() || v.Type().Elem().Kind() == reflect.Uint8 {
			break
		}
		b = append(b, '[')
		for i := range v.Len() {
			if i > 0 {
				b = append(b, ',')
			}
			if b, err = appendJSON(b, v.Index(i)); err != nil {
				return nil, err
			}
		}
		return append(b, ']'), nil
	case reflect.Struct:
		if fields := fieldPlaces(v.Type()); fields != nil {
			return appendObject(b, fields, v)
		}
	default:
	}
	text, err := json.Marshal(v.Interface())
	return append(b, text...), err
}

func appendObject(b []byte, fields []policy.FieldPlace, v reflect.Value) ([]byte, error) {
	begin := byte('{')
	for _, f := range fields {
		field := v.Field(f.Index)
		if f.Level > 0 && policy.IsEmpty(field) {
			continue
		}
		b = append(append(append(b, begin, '"'), f.Name...), '"', ':')
		var err error
		if b, err = appendJSON(b, field); err != nil {
			return nil, err
		}
		begin = ','
	}
	if begin == '{' {
		b = append(b, begin)
	}
	return append(b, '}'), nil
}
