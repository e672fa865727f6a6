// This file holds the comparisons with texts that other versions and operators rely on. It must
// keep recognising:
//
//   - the warning of userinput.MatchDoubt in the caution of a verdict. Current nodes include the
//     warning and older nodes do not, and no field says which kind of node answered.
//   - any part of an import finding, because operators pass such parts to --ignore in scripts.

package main

import (
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/importer"
)

// withMatchDoubt returns caution with doubt at its start, unless caution already contains doubt.
func withMatchDoubt(caution, doubt string) string {
	if strings.Contains(caution, doubt) {
		return caution
	}
	return strings.TrimSuffix(doubt+"; "+caution, "; ")
}

// isIgnored reports whether the text of f contains one of the values of --ignore.
func isIgnored(f importer.Finding, ignore []string) bool {
	return slices.ContainsFunc(ignore, func(text string) bool {
		return strings.Contains(f.String(), text)
	})
}
