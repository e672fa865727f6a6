// This file holds the comparison with the text of a verdict. Operators' policy tests may expect any
// part of that text, so the comparison must stay a substring match, and rewording a verdict can
// break their tests.

package policycheck

import "strings"

// matchesVerdictText reports whether the text of a verdict satisfies the expected text of a case.
func matchesVerdictText(text, expected string) bool { return strings.Contains(text, expected) }
