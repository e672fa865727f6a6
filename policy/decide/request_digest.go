package decide

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// RequestDigest returns the SHA-256 digest of a request's content. The digest identifies a retried
// write, even on a node that runs another version. requestFields defines the hashed fields.
func RequestDigest(r Request) (d [32]byte, err error) {
	if j, ok := r.(*JoinRequest); ok {
		// The joining node supplies its raft address, and is not contacted again on a retry.
		cp := *j
		cp.Member.RaftAddress = ""
		r = &cp
	}
	if w, ok := r.(*WithdrawRequest); ok { // The bounds are measured again on a retry.
		cp := *w
		cp.Bounds = record.ExceptionBounds{}
		r = &cp
	}
	if x, ok := r.(*ExtendRequest); ok { // A leader of level 8 may have seen the first attempt.
		cp := *x
		cp.NotSooner = false
		r = &cp
	}
	h := sha256.New()
	// The prefix "policy" is part of the digest, regardless of the type's package.
	fmt.Fprintf(h, "*policy.%s\n", requestNames[reflect.TypeOf(r)])
	if a, ok := r.(*ApplyRequest); ok {
		for _, doc := range a.Documents {
			// Hash the kinds too, because JSON does not distinguish a Customer from a Router.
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

// appendJSON appends v in the format of encoding/json, except that struct fields are selected and
// named by hashedFieldsOf.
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
		if fields := hashedFieldsOf(v.Type()); fields != nil {
			return appendJSONObject(b, fields, v)
		}
	default:
	}
	text, err := json.Marshal(v.Interface())
	return append(b, text...), err
}

// appendJSONObject appends the given fields of the struct v as a JSON object. It omits empty fields
// that a later cluster level introduced, so that adding a field does not change existing digests.
func appendJSONObject(b []byte, fields []policy.FieldPlace, v reflect.Value) ([]byte, error) {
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
