// This file holds the comparisons with texts that other versions and operators rely on. It must
// keep recognising:
//   - the warning of userinput.MatchWarning in the caution of a verdict. Current nodes include the
//     warning and older nodes do not, and no field indicates which kind of node responded.
//   - any part of an import finding, because operators pass such parts to --ignore in scripts.

package main

import (
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/importer"
)

// withMatchWarning prepends the warning about an ambiguous match to the caution text of a verdict,
// unless that text already contains the warning.
func withMatchWarning(caution, warning string) string {
	if strings.Contains(caution, warning) {
		return caution
	}
	return strings.TrimSuffix(warning+"; "+caution, "; ")
}

// isIgnored reports whether the text of a finding contains one of the values of --ignore.
func isIgnored(f importer.Finding, ignore []string) bool {
	return slices.ContainsFunc(ignore, func(text string) bool {
		return strings.Contains(f.String(), text)
	})
}
