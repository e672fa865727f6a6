package notify

import (
	"regexp"
	"runtime/debug"
	"sync"
)

// guideURL returns the base URL of the operator's guide that describes this build.
//
//nolint:gochecknoglobals // Computed once, and never written to.
var guideURL = sync.OnceValue(func() string {
	info, _ := debug.ReadBuildInfo()
	return "https://github.com/tidegate/tidegate/blob/" + sourceRevision(info) + "/docs/guide/"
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
