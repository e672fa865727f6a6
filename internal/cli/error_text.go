// This file holds a comparison with texts that operators rely on. It must keep recognising any part
// of an import finding, because operators pass such parts to --ignore in scripts.

package cli

import (
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/importer"
)

// IsIgnored reports whether the text of a finding contains one of the values of --ignore.
func IsIgnored(f importer.Finding, ignore []string) bool {
	return slices.ContainsFunc(ignore, func(text string) bool {
		return strings.Contains(f.String(), text)
	})
}
