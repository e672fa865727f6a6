package recordtest_test

import (
	"os"
	"testing"
	"testing/fstest"

	"github.com/tidegate/tidegate/internal/testing/record/recordtest"
)

// TestDiffShowsFirstDifferencePerFile compares a directory of one file with variants of it. Diff
// must show the first line that differs, and name files that are missing or new.
func TestDiffShowsFirstDifferencePerFile(t *testing.T) {
	write := func(name, text string) string {
		dir := t.TempDir()
		if err := os.CopyFS(dir, fstest.MapFS{name: {Data: []byte(text)}}); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	committed := write("run/a.txt", "1 x\n2 y\n")
	for _, tt := range []struct{ name, text, want string }{
		{"run/a.txt", "1 x\n2 y\n", ""},
		{"run/a.txt", "1 x\n3 y\n", "run/a.txt, line 2:\n- 2 y\n+ 3 y\n"},
		{"run/a.txt", "", "run/a.txt, line 1:\n- 1 x\n+ (end of file)\n"},
		{"run/b.txt", "1 x\n2 y\n", "run/a.txt is missing\nrun/b.txt is new\n"},
	} {
		if got := recordtest.Diff(t, committed, write(tt.name, tt.text)); got != tt.want {
			t.Errorf("Diff for %s with the text %q = %q, want %q", tt.name, tt.text, got, tt.want)
		}
	}
}
