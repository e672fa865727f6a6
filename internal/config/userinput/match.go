package userinput

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
)

// maxMatches limits the number of alternative matches into which a text is split, to bound the
// work. It is higher than the number of matches that a request may have.
const maxMatches = 256

// separator matches the separator between two alternative matches: a semicolon, optionally followed
// by "or". With "or", the semicolon cannot be mistaken for the end of a condition.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var separator = spelling.Pattern(`;(?i:\s*or\s)?`)

// SplitMatches splits a text into its alternative matches.
func SplitMatches(text string) []string { return separator().Split(text, maxMatches) }

// JoinMatches joins alternative matches of one address family into a text that CheckSemicolons
// accepts. If necessary, it prefixes each match with the family.
func JoinMatches(family flowspec.Family, matches []string) string {
	if text := strings.Join(matches, "; "); CheckSemicolons(text) == nil {
		return text
	}
	word := strings.ToLower(family.String()) + " "
	return word + strings.Join(matches, "; "+word)
}

// JoinIntoOneMatch joins the semicolon-separated parts of a text into a single match. That is how BIRD,
// ExaBGP and Junos read such a text, because in their syntax a semicolon ends each condition of one
// rule. It returns "" if the result is not a valid match.
func JoinIntoOneMatch(text string) string {
	joined := strings.Join(trimmedMatches(text), " ")
	if !isMatch(joined) {
		return ""
	}
	return joined
}

// CheckSemicolons returns a *spelling.Error if the user may have meant alternative matches as
// conditions of one rule. That is the case if two adjacent matches would also be valid as a single
// match, and have no "or" between them.
func CheckSemicolons(text string) error {
	all := trimmedMatches(text)
	separators := separator().FindAllString(text, maxMatches)
	matches := SplitMatches(text)
	for i := range len(matches) - 1 {
		if separators[i] != ";" || !formSingleMatch(matches[i], matches[i+1]) {
			continue
		}
		one := JoinIntoOneMatch(text)
		if one == "" {
			one = strings.Join(trimmedMatches(matches[i]+";"+matches[i+1]), " ")
		}
		return &spelling.Error{
			Problem: "the semicolon is ambiguous: it may join the conditions of one rule, or separate rules",
			Fix:     fmt.Sprintf("for one rule, write %q; for separate rules, write %q", one, strings.Join(all, "; or ")),
		}
	}
	return nil
}

// formSingleMatch reports whether two valid matches are also valid when joined into one. They are
// not if both specify the address family or the same component.
func formSingleMatch(first, second string) bool {
	return isMatch(first) && isMatch(second) && JoinIntoOneMatch(first+";"+second) != ""
}

// trimmedMatches splits text into its alternative matches, trims white space from them and drops
// the empty ones.
func trimmedMatches(text string) (out []string) {
	for _, piece := range SplitMatches(text) {
		piece = strings.TrimSpace(piece)
		if piece != "" {
			out = append(out, piece)
		}
	}
	return out
}

// isMatch reports whether text is a valid FlowSpec match for IPv4 or IPv6.
func isMatch(text string) bool {
	_, ok := parseMatch(text)
	return ok
}

// parseMatch parses a match that need not name its address family, and reports whether it is valid.
func parseMatch(text string) (flowspec.Match, bool) {
	for _, family := range []string{"ipv4 ", "ipv6 ", ""} {
		if m, err := flowspec.ParseMatch(family + strings.TrimSpace(text)); err == nil {
			return m, true
		}
	}
	return flowspec.Match{}, false
}
