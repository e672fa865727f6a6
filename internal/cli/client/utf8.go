package client

import (
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// ToUTF8 converts an argument from a Latin-1 or Windows-1252 terminal to UTF-8, because gRPC
// refuses to send invalid strings. It returns valid UTF-8 unchanged.
func ToUTF8(s string) string {
	if utf8.ValidString(s) {
		return s
	}
	text, _ := charmap.Windows1252.NewDecoder().String(s) // Every byte can be decoded.
	return text
}

// convertStringsToUTF8 applies ToUTF8 to the strings of a request, in place. It skips lists of
// messages, because they come from files whose encoding has already been checked.
func convertStringsToUTF8(request any) {
	message, ok := request.(proto.Message)
	if !ok {
		return
	}
	m := message.ProtoReflect()
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch v := v.Interface().(type) {
		case string:
			if !utf8.ValidString(v) {
				m.Set(f, protoreflect.ValueOfString(ToUTF8(v)))
			}
		case protoreflect.Message:
			convertStringsToUTF8(v.Interface())
		case protoreflect.List:
			for i := 0; f.Kind() == protoreflect.StringKind && i < v.Len(); i++ {
				if s := v.Get(i).String(); !utf8.ValidString(s) {
					v.Set(i, protoreflect.ValueOfString(ToUTF8(s)))
				}
			}
		}
		return true
	})
}
