package typed

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
)

// maxPieces bounds the work on a text. No request may have that many matches.
const maxPieces = 256

// separator stands between two matches. With "or" it cannot be mistaken for the end of a condition.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var separator = spelling.Pattern(`;(?i:\s*or\s)?`)

// Matches splits a text into its alternative matches.
func Matches(text string) []string { return separator().Split(text, maxPieces) }

// OneMatch returns the text as BIRD, ExaBGP and Junos read it, where a semicolon ends each condition of a single rule. It is
// empty if the pieces do not form a valid match.
func OneMatch(text string) string {
	joined := strings.Join(pieces(text), " ")
	if _, ok := parseMatch(joined); !ok {
		return ""
	}
	return joined
}

// MatchDoubt returns the doubt about matches that read as conditions of one rule: two neighbours have no component in common, and
// no "or" between them. It is empty for any other text.
func MatchDoubt(text string) string {
	all := pieces(text)
	separators := separator().FindAllString(text, maxPieces)
	matches := Matches(text)
	for i := range len(matches) - 1 {
		if separators[i] != ";" || !complement(matches[i], matches[i+1]) {
			continue
		}
		one := OneMatch(text)
		if one == "" {
			one = strings.Join(pieces(matches[i]+";"+matches[i+1]), " ")
		}
		return fmt.Sprintf("a semicolon means OR, so these are %d separate matches, and %q alone is enough. "+
			"To combine conditions in one rule, write %q. For separate rules, write %q",
			len(all), strings.TrimSpace(matches[i]), one, strings.Join(all, "; or "))
	}
	return ""
}

// complement reports whether two texts are matches without a common component.
func complement(first, second string) bool {
	a, validA := parseMatch(first)
	b, validB := parseMatch(second)
	return validA && validB && !slices.ContainsFunc(a.Components, func(c flowspec.Component) bool {
		_, common := b.Component(c.Type)
		return common
	})
}

// pieces returns the matches of a text that are not empty, without surrounding spaces.
func pieces(text string) (out []string) {
	for _, piece := range Matches(text) {
		if piece = strings.TrimSpace(piece); piece != "" {
			out = append(out, piece)
		}
	}
	return out
}

// parseMatch reads a match of either family.
func parseMatch(text string) (flowspec.Match, bool) {
	for _, family := range []string{"ipv4 ", "ipv6 ", ""} {
		if m, err := flowspec.ParseMatch(family + strings.TrimSpace(text)); err == nil {
			return m, true
		}
	}
	return flowspec.Match{}, false
}
