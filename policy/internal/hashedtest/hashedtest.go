// Package hashedtest provides the checks that the tests of policy (for records) and of
// policy/decide (for requests) share. They verify that the hashed type names and fields stay
// stable, because all versions must compute the same hashes.
package hashedtest

import (
	"crypto/sha256"
	"encoding"
	"encoding/binary"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	gotypes "go/types"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// Places returns the hashed fields of a struct type, or nil if the type is missing from the table
// of hashed fields.
type Places func(reflect.Type) []policy.FieldPlace

// CheckNames checks that table holds exactly the names in want, and exactly the types of the
// package under test that declare the given method.
func CheckNames(t *testing.T, table map[reflect.Type]string, want []string, method string) {
	t.Helper()
	var names, types []string
	for typ, name := range table {
		names = append(names, name)
		types = append(types, typ.Elem().Name())
	}
	slices.Sort(want)
	slices.Sort(names)
	if diff := cmp.Diff(want, names); diff != "" {
		t.Errorf("names that are hashed (-want +got):\n%s", diff)
	}
	declared := typesWithMethod(t, method)
	slices.Sort(declared)
	slices.Sort(types)
	if diff := cmp.Diff(declared, types); diff != "" {
		t.Errorf("types with a hashed name (-declared +in table):\n%s", diff)
	}
}

// typesWithMethod returns the names of the types that declare the given method in the non-test
// files of the current directory and of the packages in its folder internal.
func typesWithMethod(t *testing.T, method string) []string {
	t.Helper()
	own, _ := filepath.Glob("*.go") // The patterns are valid.
	internal, _ := filepath.Glob("internal/*/*.go")
	var types []string
	for _, name := range slices.Concat(own, internal) {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Recv != nil && f.Name.Name == method {
				types = append(types, strings.TrimPrefix(gotypes.ExprString(f.Recv.List[0].Type), "*"))
			}
		}
	}
	return types
}

// CheckFields checks that every exported field of the given types, and of the structs nested in
// them, is hashed exactly once. It skips fields that are excluded from JSON.
func CheckFields(t *testing.T, placesOf Places, types []reflect.Type) {
	t.Helper()
	seen := make(map[reflect.Type]bool)
	var check func(reflect.Type)
	check = func(typ reflect.Type) {
		switch kind := typ.Kind(); {
		case kind == reflect.Pointer || kind == reflect.Slice || kind == reflect.Array:
			check(typ.Elem())
			return
		case kind != reflect.Struct || seen[typ] || typ.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
			return
		}
		seen[typ] = true
		places := placesOf(typ)
		if places == nil {
			t.Errorf("%s has no line in the table of hashed fields", typ)
		}
		for i := range typ.NumField() {
			f := typ.Field(i)
			if !f.IsExported() || f.Tag.Get("json") == "-" {
				continue
			}
			n := 0
			for _, place := range places {
				if place.Index == i {
					n++
				}
			}
			if n != 1 {
				t.Errorf("%s.%s is hashed %d times", typ, f.Name, n)
			}
			check(f.Type)
		}
	}
	for _, typ := range types {
		check(typ)
	}
}

// Fill sets v to a deterministic value that depends only on path and on the hashed field names.
// Fields that require a cluster level stay zero.
func Fill(t *testing.T, places Places, v reflect.Value, path string) {
	t.Helper()
	sum := sha256.Sum256([]byte(path))
	n := 1 + binary.BigEndian.Uint64(sum[:])%100
	switch p := v.Addr().Interface().(type) {
	case *time.Time:
		*p = time.Unix(int64(n)*1e7, 5).UTC()
		return
	case *netip.Addr:
		*p = netip.AddrFrom4([4]byte(sum[:4]))
		return
	case *netip.Prefix:
		*p = netip.PrefixFrom(netip.AddrFrom16([16]byte(sum[:16])), int(n)).Masked()
		return
	case *inventory.Document:
		c := &inventory.Customer{}
		Fill(t, places, reflect.ValueOf(c).Elem(), path)
		*p = c
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString(fmt.Sprintf("text <%d>", n))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(int64(n))
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(n)
	case reflect.Float32, reflect.Float64:
		v.SetFloat(float64(n) / 8)
	case reflect.Array:
		for i := range v.Len() {
			Fill(t, places, v.Index(i), fmt.Sprint(path, i))
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		for i := range v.Len() {
			Fill(t, places, v.Index(i), fmt.Sprint(path, i))
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		Fill(t, places, v.Elem(), path)
	case reflect.Struct:
		for _, f := range places(v.Type()) {
			if f.Level == 0 {
				Fill(t, places, v.Field(f.Index), path+"."+f.Name)
			}
		}
	default:
		t.Fatalf("cannot fill a value of type %s", v.Type())
	}
}

// lastReleased is the highest cluster level that a released version writes.
const lastReleased = policy.LevelNetwork

// CheckReleased checks that each released cluster level still has exactly the fields, at the same
// positions, that policy/testdata/released_fields.txt lists. An unreleased level may gain fields.
// The argument ofRequests specifies whether table describes the request types or all other types,
// and root is the repository's root directory.
func CheckReleased(t *testing.T, root string, table map[reflect.Type][]policy.FieldPlace, ofRequests bool) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "policy/testdata/released_fields.txt"))
	if err != nil {
		t.Fatal(err)
	}
	want := slices.DeleteFunc(strings.Split(strings.TrimSpace(string(text)), "\n"), func(line string) bool {
		// A line has the format "level 3: TYPE PLACE FIELD".
		return strings.HasSuffix(strings.Fields(line)[2], "Request") != ofRequests
	})
	// The file has the names that the types had when they were first listed.
	releasedName := strings.NewReplacer("signal.Request", "policy.SignalRequest", "apply.Request", "policy.ApplyRequest",
		"offload.Request", "policy.OffloadRequest", "admin.", "policy.", "approval.", "policy.", "lifecycle.", "policy.",
		"manual.", "policy.", "record.", "policy.", "PendingRequest", "Order", "PendingApproval", "Ask", "RequestScope", "Effect")
	var got []string
	for typ, places := range table {
		for _, f := range places {
			if f.Level > 0 && f.Level <= lastReleased {
				got = append(got, fmt.Sprintf("level %d: %s %d %s", f.Level, releasedName.Replace(typ.String()), f.Number, f.Name))
			}
		}
	}
	slices.Sort(got)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("fields by level (-want +got):\n%s\n"+
			"Released nodes stop at an unknown or moved field. Give a new field an unreleased cluster level, and put it last. "+
			"Add fields to released_fields.txt only when their level is released.", diff)
	}
}
