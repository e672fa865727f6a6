package userinput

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

// JoinMatches writes matches of a family so that they get no doubt. Where needed, each repeats the family: unlike "or", nodes of
// earlier versions accept that.
func JoinMatches(family flowspec.Family, matches []string) string {
	if text := strings.Join(matches, "; "); MatchDoubt(text) == "" {
		return text
	}
	word := strings.ToLower(family.String()) + " "
	return word + strings.Join(matches, "; "+word)
}

// OneMatch returns the text as BIRD, ExaBGP and Junos read it, where a semicolon ends each condition of a single rule. It is
// empty if the pieces do not form a valid match.
func OneMatch(text string) string {
	joined := strings.Join(pieces(text), " ")
	if !isMatch(joined) {
		return ""
	}
	return joined
}

// MatchDoubt returns the doubt about matches that read as conditions of one rule: two neighbours complement each other, and have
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

// complement reports whether two matches also form a single one. They do not if both name the family, or the same component.
func complement(first, second string) bool {
	return isMatch(first) && isMatch(second) && OneMatch(first+";"+second) != ""
}

// pieces returns the matches of a text that are not empty, without surrounding spaces.
func pieces(text string) (out []string) {
	for _, piece := range Matches(text) {
		piece = strings.TrimSpace(piece)
		if piece != "" {
			out = append(out, piece)
		}
	}
	return out
}

// isMatch reports whether a text is a match of either family.
func isMatch(text string) bool {
	return slices.ContainsFunc([]string{"ipv4 ", "ipv6 ", ""}, func(family string) bool {
		_, err := flowspec.ParseMatch(family + strings.TrimSpace(text))
		return err == nil
	})
}
