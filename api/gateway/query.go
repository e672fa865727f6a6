package gateway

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
			if isUnknownEnumNumber(field, text) {
				return fmt.Errorf("parsing field %q: %q is not a valid value", field.Name(), text)
			}
			normalized.Add(key, trimLeadingZeros(field, text))
		}
	}
	return q.DefaultQueryParser.Parse(msg, normalized, filter)
}

// isUnknownEnumNumber reports whether field is an enum, and text is a number that it does not
// define. The default parser would accept the number, and a filter with it would match nothing.
func isUnknownEnumNumber(field protoreflect.FieldDescriptor, text string) bool {
	n, err := strconv.ParseInt(text, 10, 32)
	if field.Enum() == nil || err != nil {
		return false
	}
	return field.Enum().Values().ByNumber(protoreflect.EnumNumber(n)) == nil
}

// trimLeadingZeros returns text without leading zeros if it is the value of an unsigned integer
// field. The API accepts a parameter such as page=01, but the default parser does not.
func trimLeadingZeros(field protoreflect.FieldDescriptor, text string) string {
	unsigned := field.Kind() == protoreflect.Uint32Kind || field.Kind() == protoreflect.Uint64Kind
	if n, err := strconv.ParseUint(text, 10, 64); unsigned && err == nil {
		return strconv.FormatUint(n, 10)
	}
	return text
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
