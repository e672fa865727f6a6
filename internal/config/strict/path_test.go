package strict

import (
	"os"
	"path/filepath"
	"testing"
)

// TestResolvePathExpandsRelativeAndHomePaths checks that ResolvePath resolves a relative path
// against the given directory and expands a leading ~, unless that directory has an entry named ~.
func TestResolvePathExpandsRelativeAndHomePaths(t *testing.T) {
	t.Setenv("HOME", "/home/noc")
	dir := t.TempDir()
	for in, want := range map[string]string{"": "", "/a": "/a", "a/~": dir + "/a/~", "~": "/home/noc", "~/data": "/home/noc/data"} {
		if got := ResolvePath(dir, in); got != want {
			t.Errorf("ResolvePath(%q) = %q, want %q", in, got, want)
		}
	}
	if err := os.Mkdir(filepath.Join(dir, "~"), 0o700); err != nil {
		t.Fatal(err)
	}
	if got := ResolvePath(dir, "~/data"); got != dir+"/~/data" {
		t.Errorf("with an existing directory named ~: ResolvePath(\"~/data\") = %q, want %q", got, dir+"/~/data")
	}
}
