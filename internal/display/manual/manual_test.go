package manual

import (
	"runtime/debug"
	"testing"
)

// TestSourceRevision checks that links to the manual use the build's tag, or else its commit, or
// else the main branch.
func TestSourceRevision(t *testing.T) {
	const commit = "43d801412ab3f20c1d7b6a5e9c8d7f6a5b4c3d2e"
	for _, tt := range []struct{ name, version, commit, want string }{
		{"a release", "v0.1.0", commit, "v0.1.0"},
		{"a modified release candidate", "v0.2.0-rc.1+dirty", commit, "v0.2.0-rc.1"},
		{"a commit", "v0.1.1-0.20261124030000-43d801412ab3", commit, commit},
		{"a commit installed as a module", "v0.0.0-20261124030000-43d801412ab3", "", "43d801412ab3"},
		{"a source archive", "(devel)", "", "main"},
	} {
		info := &debug.BuildInfo{Main: debug.Module{Version: tt.version}}
		if tt.commit != "" {
			info.Settings = []debug.BuildSetting{{Key: "vcs.revision", Value: tt.commit}}
		}
		if got := sourceRevision(info); got != tt.want {
			t.Errorf("%s: sourceRevision(%s) = %q, want %q", tt.name, tt.version, got, tt.want)
		}
	}
}
