// Package recordtest compares decision records in tests.
package recordtest

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// referenceArch is the architecture on which the committed records are made. On others, the
// compiler fuses multiplications with additions, and the different rounding can change a decision.
const referenceArch = "amd64"

// Check fails the test if the record in gotDir differs from the committed record in wantDir. If the
// environment variable TIDEGATE_WRITE_RECORD is set, Check replaces the committed record instead.
// On architectures other than amd64 it does neither.
func Check(t *testing.T, gotDir, wantDir string) {
	t.Helper()
	if runtime.GOARCH != referenceArch {
		t.Logf("%s is not compared, because it is valid only on %s", wantDir, referenceArch)
		return
	}
	if os.Getenv("TIDEGATE_WRITE_RECORD") != "" {
		if err := os.RemoveAll(wantDir); err != nil {
			t.Fatal(err)
		}
		if err := os.CopyFS(wantDir, os.DirFS(gotDir)); err != nil {
			t.Fatal(err)
		}
		return
	}
	if diff := Diff(t, wantDir, gotDir); diff != "" {
		t.Errorf("the decisions differ from %s (-want +got):\n%s"+
			"If the change is intended, run: make record RECORD=short UPDATE=1", wantDir, diff)
	}
}

// Diff describes the first difference in each file of the records in two directories. It returns ""
// if the records are equal.
func Diff(t *testing.T, wantDir, gotDir string) string {
	t.Helper()
	want := readFiles(t, wantDir)
	got := readFiles(t, gotDir)
	var report strings.Builder
	for _, path := range slices.Sorted(maps.Keys(want)) {
		text, exists := got[path]
		if !exists {
			fmt.Fprintf(&report, "%s is missing\n", path)
		} else if text != want[path] {
			fmt.Fprintf(&report, "%s, %s", path, firstDifference(want[path], text))
		}
		delete(got, path)
	}
	for _, path := range slices.Sorted(maps.Keys(got)) {
		fmt.Fprintf(&report, "%s is new\n", path)
	}
	return report.String()
}

// firstDifference shows the first line in which two different texts differ. Later differences are
// usually consequences of that one.
func firstDifference(want, got string) string {
	const end = "(end of file)"
	wantLines := strings.Split(want+end, "\n")
	gotLines := strings.Split(got+end, "\n")
	i := 0
	for i < min(len(wantLines), len(gotLines))-1 && wantLines[i] == gotLines[i] {
		i++
	}
	return fmt.Sprintf("line %d:\n- %s\n+ %s\n", i+1, wantLines[i], gotLines[i])
}

// readFiles returns the text of each file below dir, by the file's relative path.
func readFiles(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := os.DirFS(dir)
	texts := map[string]string{}
	err := fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := fs.ReadFile(files, path)
		texts[path] = string(text)
		return err
	})
	if err != nil {
		t.Fatalf("cannot read the record in %s: %v", dir, err)
	}
	return texts
}
