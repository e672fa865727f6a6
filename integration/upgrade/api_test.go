package upgrade

import (
	"go/types"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/exp/apidiff"
)

// publicPackages lists the packages that are meant for other programs.
var publicPackages = []string{"./api/auth", "./api/client", "./bgp/flowspec", "./policy/ident", "./proto/tidegate/v1"}

// TestExportedAPIStaysBackwardCompatible checks that the public packages keep the exported API of
// the last release. A name may be removed or change its type only if the changelog's upgrade steps
// mention it.
func TestExportedAPIStaysBackwardCompatible(t *testing.T) {
	changelog, err := os.ReadFile("../../CHANGELOG.md")
	must(t, err)
	_, steps, _ := strings.Cut(string(changelog), "### Upgrading from "+Release)
	old := loadPackages(t, sourceOf(t, Release), publicPackages...)
	for _, change := range breakingChanges(old, loadPackages(t, "../..", publicPackages...)) {
		if !isDocumentedChange(change, steps) && !isAddedRPC(change) {
			t.Errorf("incompatible API change since %s: %s; want none, or one that CHANGELOG.md names", Release, change)
		}
	}
}

// isDocumentedChange reports whether a change concerns a name that one item of the upgrade steps
// mentions in code style, together with its package.
func isDocumentedChange(change, steps string) bool {
	subject, _, _ := strings.Cut(change, ": ")
	pkg, name, _ := strings.Cut(path.Base(withoutPointer.Replace(subject)), ".")
	mention := regexp.MustCompile("[`.]" + regexp.QuoteMeta(name) + "`")
	return slices.ContainsFunc(strings.Split(steps, "\n- "), func(item string) bool {
		return strings.Contains(item, pkg) && mention.MatchString(item)
	})
}

// isAddedRPC reports whether a change adds a method to the generated interface of a gRPC service.
// Callers are not affected, and servers embed the generated default implementation.
func isAddedRPC(change string) bool {
	return regexp.MustCompile(`^\./proto/tidegate/v1\.\w+Service(Client|Server)\.\w+: added$`).MatchString(change)
}

// TestOnlyNamedChangesAreDocumented checks which changes an item of the upgrade steps permits.
func TestOnlyNamedChangesAreDocumented(t *testing.T) {
	const steps = "\n- `bgp/flowspec` has lost `Compiled` and\n  `RuleSet.Adding`.\n- `auth.ExpiryWarning` is gone."
	for change, want := range map[string]bool{
		"./bgp/flowspec.Compiled: removed":                 true,
		"./bgp/flowspec.(*RuleSet).Adding: removed":        true,
		"./api/auth.ExpiryWarning: removed":                true,
		"./bgp/flowspec.RuleSet: removed":                  false,
		"./api/auth.Compiled: removed":                     false,
		"./bgp/flowspec.Compiled: changed from int to any": true,
		"./bgp/flowspec.Match: changed from int to any":    false,
	} {
		if got := isDocumentedChange(change, steps); got != want {
			t.Errorf("isDocumentedChange(%q) = %t, want %t", change, got, want)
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
		return loadPackages(t, dir, "./...")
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

// withoutPointer turns the method (*T).M into T.M.
var withoutPointer = strings.NewReplacer("(*", "", ")", "")

// breakingChanges returns the incompatible changes that apidiff finds. It omits declarations that
// involve an internal type, because no other module could use them.
func breakingChanges(old, now *apidiff.Module) []string {
	exempt := map[string]bool{}
	for _, pkg := range old.Packages {
		for name, typ := range declarations(pkg) {
			exempt["."+strings.TrimPrefix(pkg.Path(), modulePath)+"."+name] = isInternal(typ.String())
		}
	}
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
