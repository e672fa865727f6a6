package compat

import (
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/exp/apidiff"
)

// TestExportedAPIStaysBackwardCompatible checks that every package of the commits df2c70f9,
// 3952a20a and 265e2f47 that another module can import keeps its exported API.
func TestExportedAPIStaysBackwardCompatible(t *testing.T) {
	// These constants mean "the newest cluster level", so their values may grow.
	growing := []string{"./policy.LevelMax: value changed", "./controller.LevelMax: value changed"}
	now := loadModule(t, "../..")
	for _, commit := range []string{Level5, Level6, Level7} {
		for _, change := range breakingChanges(loadModule(t, sourceOf(t, commit)), now) {
			if !slices.ContainsFunc(growing, func(start string) bool { return strings.HasPrefix(change, start) }) {
				t.Errorf("incompatible API change since %s: %s; want none", commit, change)
			}
		}
	}
}

// TestBreakingChangesOmitsInternalTypes checks that breakingChanges reports removed and changed
// declarations and removed packages, but neither additions nor declarations that involve an
// internal type.
func TestBreakingChangesOmitsInternalTypes(t *testing.T) {
	module := func(files map[string]string) *apidiff.Module {
		dir := t.TempDir()
		files["go.mod"] = "module " + modulePath + "\ngo 1.24"
		for name, text := range files {
			file := filepath.Join(dir, name)
			if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return loadModule(t, dir)
	}
	old := module(map[string]string{
		"internal/store/store.go": "package store; type Store struct{}",
		"gone/gone.go":            "package gone",
		"api/api.go": `package api; import "` + modulePath + `/internal/store"
			type Deps struct{ Store *store.Store; Name string }
			func (*Deps) Use(store.Store) {}
			func (*Deps) Close() {}
			func Open() *store.Store { return nil }
			func Limit(int) {}`,
	})
	now := module(map[string]string{"api/api.go": "package api; type Deps struct{ Added int }; func Limit(uint) {}"})
	want := []string{
		"./api.(*Deps).Close: removed",
		"./api.Deps.Name: removed",
		"./api.Limit: changed from func(int) to func(uint)",
		"package " + modulePath + "/gone: removed",
	}
	if diff := cmp.Diff(want, breakingChanges(old, now)); diff != "" {
		t.Errorf("breakingChanges() (-want +got):\n%s", diff)
	}
}

// breakingChanges returns the incompatible changes that apidiff finds. It omits declarations that
// involve an internal type, because no other module could use them.
func breakingChanges(old, now *apidiff.Module) []string {
	exempt := map[string]bool{}
	for _, pkg := range old.Packages {
		for name, typ := range declarations(pkg) {
			exempt["."+strings.TrimPrefix(pkg.Path(), modulePath)+"."+name] = isInternal(typ.String())
		}
	}
	withoutPointer := strings.NewReplacer("(*", "", ")", "")
	var out []string
	for _, change := range apidiff.ModuleChanges(old, now).Changes {
		subject, _, _ := strings.Cut(change.Message, ": ")
		if !change.Compatible && !exempt[withoutPointer.Replace(subject)] {
			out = append(out, change.Message)
		}
	}
	return out
}

// declarations returns the types of a package's names, and of their fields and methods as
// "Type.Name".
func declarations(pkg *types.Package) map[string]types.Type {
	out := map[string]types.Type{}
	for _, name := range pkg.Scope().Names() {
		typ := pkg.Scope().Lookup(name).Type()
		out[name] = typ
		for _, receiver := range []types.Type{typ, types.NewPointer(typ)} {
			for method := range types.NewMethodSet(receiver).Methods() {
				out[name+"."+method.Obj().Name()] = method.Type()
			}
		}
		if s, ok := typ.Underlying().(*types.Struct); ok {
			for field := range s.Fields() {
				out[name+"."+field.Name()] = field.Type()
			}
		}
	}
	return out
}
