package main

import (
	"runtime/debug"
	"testing"
)

// TestVersionOf checks that the version includes the abbreviated commit from the VCS settings or
// from a pseudo-version, if there is one, and marks a modified source tree.
func TestVersionOf(t *testing.T) {
	commit := debug.BuildSetting{Key: "vcs.revision", Value: "43d801412ab3f20c1d7b6a5e9c8d7f6a5b4c3d2e"}
	for _, tt := range []struct {
		name string
		info *debug.BuildInfo
		want string
	}{
		{"no build info", nil, "0.1.0"},
		{"a published release", &debug.BuildInfo{Main: debug.Module{Version: "v0.1.0"}}, "0.1.0"},
		{"a published commit", &debug.BuildInfo{Main: debug.Module{Version: "v0.1.1-0.20261124030000-43d801412ab3"}}, "0.1.0+43d801412ab3"},
		{"a commit", &debug.BuildInfo{Settings: []debug.BuildSetting{commit, {Key: "vcs.modified", Value: "false"}}}, "0.1.0+43d801412ab3"},
		{"changed files", &debug.BuildInfo{Settings: []debug.BuildSetting{commit, {Key: "vcs.modified", Value: "true"}}}, "0.1.0+43d801412ab3.modified"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := versionOf("0.1.0\n", tt.info); got != tt.want {
				t.Errorf("versionOf() = %q, want %q", got, tt.want)
			}
		})
	}
}
