// Package encodingtest checks that the encoded names and types of struct fields do not change.
//
// Package gob, and package json for a field without a tag, use the Go name of a field as its
// encoded name. After a rename, both silently decode old data as the zero value. A package that
// stores such a struct, or sends it to another version, lists its fields with [Gob] or [JSON] in a
// test and passes them to [CheckFields]. The lists contain no names of this module's types, so
// types can be renamed and moved.
package encodingtest

import (
	"cmp"
	"encoding"
	"encoding/gob"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// GobFields returns a line "path: type" for each value that package gob encodes in a T.
// Each path starts with root.
func GobFields[T any](root string) []string {
	f := format{
		marshalers: []reflect.Type{reflect.TypeFor[gob.GobEncoder](), reflect.TypeFor[encoding.BinaryMarshaler]()},
		fieldPath:  gobFieldPath,
	}
	return f.describe(root, reflect.TypeFor[T]())
}

// JSONFields returns a line "path: type" for each value that package json encodes in a T.
// Each path starts with root.
func JSONFields[T any](root string) []string {
	f := format{
		marshalers: []reflect.Type{reflect.TypeFor[json.Marshaler](), reflect.TypeFor[encoding.TextMarshaler]()},
		fieldPath:  jsonFieldPath,
	}
	return f.describe(root, reflect.TypeFor[T]())
}

// CheckFields reports an error for each line of the golden file that is in none of the lists.
// The lists may have additional lines.
//
// If TIDEGATE_PIN_FIELDS is set, CheckFields also adds those lines to the file. It never removes
// a line.
func CheckFields(t testing.TB, file string, lists ...[]string) {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	got := slices.Concat(lists...)
	var pinned []string
	for line := range strings.Lines(string(data)) {
		want := strings.TrimSpace(line)
		pinned = append(pinned, want)
		if !slices.Contains(got, want) {
			t.Errorf("%s: got no encoded field %q, want it kept: existing data uses this name and type", file, want)
		}
	}
	if os.Getenv("TIDEGATE_PIN_FIELDS") == "" {
		return
	}
	pinned = append(pinned, got...)
	slices.Sort(pinned)
	text := strings.Join(slices.Compact(pinned), "\n") + "\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// A format holds the rules in which gob and JSON differ.
type format struct {
	// marshalers are the interfaces with which a type encodes itself.
	marshalers []reflect.Type
	// fieldPath returns the path of a field of the struct at parent, and reports whether the field
	// is encoded.
	fieldPath func(parent string, field reflect.StructField) (path string, encoded bool)
}

// describe returns the lines for a value of type t at path. The value is nested in values of the
// types outer, which ends the description of a recursive type.
func (f format) describe(path string, t reflect.Type, outer ...reflect.Type) []string {
	if slices.Contains(outer, t) && t.Name() != "" {
		return []string{path + ": recursive"}
	}
	outer = append(outer, t)
	if slices.ContainsFunc(f.marshalers, reflect.PointerTo(t).Implements) {
		if strings.Contains(t.PkgPath(), ".") { // The type is not in the standard library.
			return []string{path + ": marshaler"}
		}
		return []string{path + ": " + t.String()}
	}
	switch t.Kind() {
	case reflect.Pointer:
		return f.describe(path, t.Elem(), outer...)
	case reflect.Slice:
		return f.describe(path+"[]", t.Elem(), outer...)
	case reflect.Array:
		return f.describe(fmt.Sprintf("%s[%d]", path, t.Len()), t.Elem(), outer...)
	case reflect.Map:
		return append(f.describe(path+"[key]", t.Key(), outer...), f.describe(path+"[value]", t.Elem(), outer...)...)
	case reflect.Struct:
		var lines []string
		for field := range t.Fields() {
			if fieldPath, encoded := f.fieldPath(path, field); encoded {
				lines = append(lines, f.describe(fieldPath, field.Type, outer...)...)
			}
		}
		return lines
	default:
		return []string{path + ": " + t.Kind().String()}
	}
}

// gobFieldPath treats an embedded struct as a field with the name of its type, as gob does.
func gobFieldPath(parent string, field reflect.StructField) (path string, encoded bool) {
	return parent + "." + field.Name, field.IsExported()
}

// jsonFieldPath uses the name in the field's tag, and promotes the fields of an embedded struct.
func jsonFieldPath(parent string, field reflect.StructField) (path string, encoded bool) {
	tag := field.Tag.Get("json")
	if tag == "-" {
		return "", false
	}
	name, _, _ := strings.Cut(tag, ",")
	t := field.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	embedsStruct := field.Anonymous && t.Kind() == reflect.Struct
	if embedsStruct && name == "" {
		return parent, true
	}
	return parent + "." + cmp.Or(name, field.Name), field.IsExported() || embedsStruct
}
