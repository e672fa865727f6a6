package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy"
)

// build is an earlier build of tidegate whose files are in testdata.
type build struct {
	commit string
	level  policy.Level // the cluster level that it writes
}

var (
	lastRelease = build{Release, ReleaseLevel}
	builds      = []build{
		{"ace80b3", 2}, {"ba5567d7", 3}, {"de3fddbd", 4}, {"df2c70f9", 5}, {"3952a20a", 6}, {"265e2f47", 7}, {"c57adb1d", 8},
	}
)

// eachBuild runs test as a subtest for each build.
func eachBuild(t *testing.T, test func(*testing.T, build)) {
	for _, b := range builds {
		t.Run(b.commit, func(t *testing.T) { test(t, b) })
	}
}

// path returns the path of one of the build's fixtures.
func (b build) path(name ...string) string {
	return filepath.Join("testdata", b.commit, filepath.Join(name...))
}

func (b build) read(t *testing.T, name ...string) []byte {
	t.Helper()
	data, err := os.ReadFile(b.path(name...))
	must(t, err)
	return data
}

func (b build) readLines(t *testing.T, name ...string) []string {
	t.Helper()
	return strings.Split(strings.TrimSuffix(string(b.read(t, name...)), "\n"), "\n")
}

// unpackNode extracts the stored node in a folder of the build's fixtures. It returns a directory
// that contains the node's data directory, "data".
func (b build) unpackNode(t *testing.T, folder string) string {
	t.Helper()
	dir := t.TempDir()
	must(t, runInDir(t.Context(), ".", "tar", "-xzf", b.path(folder, "data.tgz"), "-C", dir, "--no-same-owner"))
	return dir
}
