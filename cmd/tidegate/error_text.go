// This file holds a comparison with texts that operators rely on. It must keep recognising any part
// of an import finding, because operators pass such parts to --ignore in scripts.

package main

import (
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/importer"
)

// isIgnored reports whether the text of a finding contains one of the values of --ignore.
func isIgnored(f importer.Finding, ignore []string) bool {
	return slices.ContainsFunc(ignore, func(text string) bool {
		return strings.Contains(f.String(), text)
	})
}
