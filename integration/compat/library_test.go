package compat

import (
	"bytes"
	"fmt"
	gobuild "go/build"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestLibrariesKeepAPIAndRuleEncoding checks that the library packages still export everything that
// they did in each earlier commit, with the same types, and that FlowSpec rules keep their text and
// wire encoding.
func TestLibrariesKeepAPIAndRuleEncoding(t *testing.T) { eachCommit(t, testLibraries) }

func testLibraries(t *testing.T, commit string) {
	p := buildPrograms(t, commit)
	const top = "../.."
	list, err := exec.CommandContext(t.Context(), "go", "list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}",
		top+"/bgp/flowspec", top+"/api/client", top+"/policy").Output()
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for line := range strings.Lines(string(list)) {
		name, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[name] = file
	}
	fset := token.NewFileSet()
	imports := importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
	// The package api/strict of the old commits is now internal/config/strict.
	files["github.com/tidegate/tidegate/api/strict"] = files["github.com/tidegate/tidegate/internal/config/strict"]
	packages := []string{"bgp/flowspec", "api/client"}
	if commit != Level2 {
		// Package api/auth of the commit Level2 needs its own policy package, so it is skipped for
		// that commit. The program in testdata/client covers the client API.
		packages = append(packages, "api/auth")
	}
	// The old sources are checked against the present policy packages, in which these names are
	// aliases.
	aliases := strings.NewReplacer("policy.Principal", "policy/ident.Principal", "policy.Token", "policy/ident.Token",
		"policy/inventory.CustomerID", "policy/ident.CustomerID")
	for _, name := range packages {
		now := exportedAPI(t, fset, filepath.Join(top, name), imports)
		for _, one := range exportedAPI(t, fset, filepath.Join(p.Source, name), imports) {
			if !slices.Contains(now, aliases.Replace(one)) {
				t.Errorf("package %s lacks %s, want it still exported", name, one)
			}
		}
	}
	var was, now bytes.Buffer
	for _, c := range []struct {
		cmd *exec.Cmd
		out *bytes.Buffer
	}{{exec.CommandContext(t.Context(), p.FlowSpec), &was}, {exec.CommandContext(t.Context(), "go", "run", "./testdata/flowspec"), &now}} {
		c.cmd.Stdout, c.cmd.Stderr = c.out, os.Stderr
		if err := c.cmd.Run(); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff(was.String(), now.String()); diff != "" {
		t.Errorf("rule texts and encodings (-want from the old package +got):\n%s", diff)
	}
}

// exportedAPI lists the exported declarations, fields and methods of the package in dir, each with
// its type.
func exportedAPI(t *testing.T, fset *token.FileSet, dir string, imports types.Importer) []string {
	t.Helper()
	in, err := gobuild.ImportDir(dir, 0)
	if err != nil {
		t.Fatal(err)
	}
	pkg := checkDeclarations(t, fset, listedPackage{ImportPath: in.Name, Dir: dir, GoFiles: in.GoFiles}, imports)
	var out []string
	add := func(o types.Object, of string) {
		if o.Exported() {
			out = append(out, of+types.ObjectString(o, types.RelativeTo(pkg)))
		}
	}
	for _, name := range pkg.Scope().Names() {
		switch o := pkg.Scope().Lookup(name).(type) {
		case *types.Const:
			add(o, o.Val().ExactString()+" = ")
		case *types.TypeName:
			if !o.Exported() {
				continue
			}
			out = append(out, "type "+name)
			if types.Comparable(o.Type()) {
				out = append(out, "comparable type "+name)
			}
			for m := range types.NewMethodSet(types.NewPointer(o.Type())).Methods() {
				add(m.Obj(), "")
			}
			if s, ok := o.Type().Underlying().(*types.Struct); ok {
				for f := range s.Fields() {
					add(f, name+": ")
				}
			} else {
				out = append(out, fmt.Sprintf("type %s of %s", name, types.TypeString(o.Type().Underlying(), types.RelativeTo(pkg))))
			}
		default:
			add(o, "")
		}
	}
	return out
}
