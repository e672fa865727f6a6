// Package manual links to the pages of the manual that describe this build. Alerts, emails and
// help texts use it.
package manual

import (
	"regexp"
	"runtime/debug"
	"sync"
)

// URL returns the address of a file of the repository, such as "docs/guide/on-call.md", at the tag
// or commit of this build.
func URL(path string) string {
	return "https://github.com/tidegate/tidegate/blob/" + revision() + "/" + path
}

//nolint:gochecknoglobals // Computed once, and never written to.
var revision = sync.OnceValue(func() string {
	info, _ := debug.ReadBuildInfo()
	return sourceRevision(info)
})

// sourceRevision returns the tag or the commit from which the program was built. It returns "main"
// if the Go toolchain has recorded neither.
func sourceRevision(info *debug.BuildInfo) string {
	if info == nil {
		return "main"
	}
	// The module version is a tag, or a pseudo-version that ends with a time and a short commit.
	version := regexp.MustCompile(`^(v[^+]*?)(?:[0-9]{14}-([0-9a-f]{12}))?(?:\+dirty)?$`).FindStringSubmatch(info.Main.Version)
	if version != nil && version[2] == "" {
		return version[1]
	}
	for _, setting := range info.Settings {
		if setting.Key == "vcs.revision" {
			return setting.Value
		}
	}
	if version != nil {
		return version[2]
	}
	return "main"
}
