package main

import (
	"context"
	_ "embed"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/output"
)

// release is the version number of this source tree. The VERSION file is its only definition, and
// "make release" reads the same file.
//
//go:embed VERSION
var release string

func versionCommand(a *cli.App) *cobra.Command {
	return a.NewCommand("version", "print the release and the commit", "", cli.ExactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error {
			return p.Version(output.Version{Version: version(), Go: runtime.Version(), System: runtime.GOOS + "/" + runtime.GOARCH})
		})
}

// version returns the release and the commit in Semantic Versioning form, such as
// 0.1.0+43d801412ab3.
func version() string {
	info, _ := debug.ReadBuildInfo()
	return versionOf(release, info)
}

// versionOf returns the release number followed by the commit that the Go toolchain recorded in the
// build information. For a published module the toolchain records only the module version, so the
// commit is taken from a pseudo-version such as v0.1.1-0.20261124030000-43d801412ab3.
func versionOf(release string, info *debug.BuildInfo) string {
	text := strings.TrimSpace(release)
	if info == nil {
		return text
	}
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	commit := settings["vcs.revision"]
	if commit == "" {
		if m := regexp.MustCompile(`[0-9]{14}-([0-9a-f]{12})$`).FindStringSubmatch(info.Main.Version); m != nil {
			commit = m[1]
		}
	}
	if commit != "" {
		text += "+" + commit[:min(12, len(commit))]
		if settings["vcs.modified"] == "true" {
			text += ".modified"
		}
	}
	return text
}
