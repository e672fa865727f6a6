package rest

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"github.com/grpc-ecosystem/grpc-gateway/v2/utilities"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// strictQuery parses query parameters like grpc-gateway's default parser, but rejects unknown
// fields and enum values, and accepts numbers with leading zeros.
type strictQuery struct{ runtime.DefaultQueryParser }

// Parse implements runtime.QueryParameterParser.
func (q strictQuery) Parse(msg proto.Message, values url.Values, filter *utilities.DoubleArray) error {
	normalized := url.Values{}
	for key, texts := range values {
		field := findField(msg.ProtoReflect().Descriptor(), strings.Split(key, "."))
		if field == nil {
			return fmt.Errorf("unknown field %q", key)
		}
		for _, text := range texts {
			value, ok := normalizeValue(field, text)
			if !ok {
				return fmt.Errorf("parsing field %q: %q is not a valid value", field.Name(), text)
			}
			normalized.Add(key, value)
		}
	}
	return q.DefaultQueryParser.Parse(msg, normalized, filter)
}

// normalizeValue returns text in the form that the default parser accepts for field. The API
// accepts a parameter such as page=01, but the default parser does not. The result is false if
// field is an enum that has no such value.
func normalizeValue(field protoreflect.FieldDescriptor, text string) (string, bool) {
	if enum := field.Enum(); enum != nil {
		return enumValueName(enum, text)
	}
	unsigned := field.Kind() == protoreflect.Uint32Kind || field.Kind() == protoreflect.Uint64Kind
	if n, err := strconv.ParseUint(text, 10, 64); unsigned && err == nil {
		return strconv.FormatUint(n, 10), true
	}
	return text, true
}

// enumValueName returns the name of the value that text identifies by its name or decimal number,
// and reports whether enum defines it. The default parser would accept any number, and a filter
// with an undefined one would match nothing.
func enumValueName(enum protoreflect.EnumDescriptor, text string) (string, bool) {
	value := enum.Values().ByName(protoreflect.Name(text))
	if n, err := strconv.ParseInt(text, 10, 32); err == nil {
		value = enum.Values().ByNumber(protoreflect.EnumNumber(n))
	}
	if value == nil {
		return "", false
	}
	return string(value.Name()), true
}

// findField returns the field of the message d that path identifies, or nil if there is none. The
// path is a sequence of proto or JSON field names.
func findField(d protoreflect.MessageDescriptor, path []string) protoreflect.FieldDescriptor {
	var field protoreflect.FieldDescriptor
	for _, name := range path {
		if d == nil {
			return nil
		}
		field = d.Fields().ByName(protoreflect.Name(name))
		if field == nil {
			field = d.Fields().ByJSONName(name)
		}
		if field == nil {
			return nil
		}
		d = field.Message()
	}
	return field
}
