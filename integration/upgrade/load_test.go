package upgrade

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
)

const modulePath = "github.com/tidegate/tidegate"

func isInternal(path string) bool { return strings.Contains(path, "/internal/") }

// sourceOf returns a directory with the source of a commit.
func sourceOf(t *testing.T, commit string) string {
	t.Helper()
	dir := t.TempDir()
	if err := extractCommit(t.Context(), commit, dir); err != nil {
		t.Fatal(err)
	}
	return dir
}

// listedPackage is the output of go list for one package.
type listedPackage struct {
	ImportPath, Name, Dir string
	GoFiles               []string
	DepOnly               bool
}

// checkedPackages is a types.Importer of the packages that have been type-checked.
type checkedPackages map[string]*types.Package

func (c checkedPackages) Import(path string) (*types.Package, error) {
	for _, known := range []string{path, "vendor/" + path} {
		// The standard library vendors some modules.
		if pkg, ok := c[known]; ok {
			return pkg, nil
		}
	}
	return nil, os.ErrNotExist
}

// loadPackages returns the importable packages that match the patterns in the module in dir. It
// type-checks only declarations, which takes seconds, because compiling the export data of an
// earlier commit would take minutes.
func loadPackages(t *testing.T, dir string, patterns ...string) *apidiff.Module {
	t.Helper()
	args := append([]string{"list", "-buildvcs=false", "-deps", "-json=ImportPath,Name,Dir,GoFiles,DepOnly"}, patterns...)
	list := exec.CommandContext(t.Context(), "go", args...)
	list.Dir = dir
	list.Env = append(os.Environ(), "CGO_ENABLED=0")
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	module := &apidiff.Module{Path: modulePath}
	checked := checkedPackages{"unsafe": types.Unsafe}
	fset := token.NewFileSet()
	for packages := json.NewDecoder(bytes.NewReader(out)); packages.More(); {
		// Dependencies are listed first.
		var p listedPackage
		if err := packages.Decode(&p); err != nil {
			t.Fatal(err)
		}
		if p.Name == "main" || len(p.GoFiles) == 0 || checked[p.ImportPath] != nil {
			continue
		}
		checked[p.ImportPath] = checkDeclarations(t, fset, p, checked)
		if !p.DepOnly && !isInternal(p.ImportPath) {
			module.Packages = append(module.Packages, checked[p.ImportPath])
		}
	}
	return module
}

func checkDeclarations(t *testing.T, fset *token.FileSet, p listedPackage, imports types.Importer) *types.Package {
	t.Helper()
	var files []*ast.File
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	config := types.Config{Importer: imports, IgnoreFuncBodies: true}
	pkg, err := config.Check(p.ImportPath, fset, files, nil)
	if err != nil {
		t.Fatal(err)
	}
	return pkg
}
