package integration_test

import (
	"io/fs"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestScriptsInDocsAreExecutableAndParse checks that every shell script in the manual is executable
// and passes bash's syntax check. It does not run them. witness.sh has been run against FRR, BIRD
// and gobgpd, and the records are in bgp/profile/evidence.
func TestScriptsInDocsAreExecutableAndParse(t *testing.T) {
	t.Parallel()
	found := 0
	err := filepath.WalkDir("../docs", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".sh") {
			return err
		}
		found++
		info, err := d.Info()
		if err != nil {
			return err
		}
		if info.Mode()&0o100 == 0 {
			t.Errorf("%s has mode %v, want it to be executable", path, info.Mode())
		}
		if out, err := exec.Command("bash", "-n", path).CombinedOutput(); err != nil {
			t.Errorf("bash -n %s: %v\n%s", path, err, out)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if found == 0 {
		t.Error("found no script in the manual, want at least one: the search is broken")
	}
}
