package docstest

import (
	"regexp"
	"strings"
)

// timeDependent matches the parts of a command's output that depend on when it runs: a time of day
// with its distance from now, an incident ID, and the bars of a chart. A time from before midnight
// is printed with its date.
var timeDependent = regexp.MustCompile(`(\d{4}-\d\d-\d\d )?\d\d:\d\d:\d\d UTC( \([^)]*\))?|I\d{8}-\d{6}-[0-9a-f]{8}|Chart .*/bar`)

// WithoutTimes removes the parts of a command's output that depend on when it runs, so that the
// output can be compared with an example in the manual.
func WithoutTimes(output string) string { return timeDependent.ReplaceAllString(output, "") }

// measured matches the figures that differ between two runs of a command: rates, percentages,
// durations, decimals that stand alone, a rule's packet counters, and the end of an attack's ID.
var measured = regexp.MustCompile(`[~<>]?[\d.]+(?:[kMGT]?[bp]ps| %)|\b(?:[\d.]+(?:ms|[hms]))+\b| \d+\.\d+ |hitting \d+ \d+|-\d{10}-[0-9a-f]{4}\b`)

// MatchesExample reports whether a command's output is what an example in the manual shows, apart
// from times, measured figures and white space. In the example, "…" stands for omitted text.
func MatchesExample(example, output string) bool {
	normalize := func(text string) string {
		// A line break may fall anywhere, because the width of the figures varies.
		return measured.ReplaceAllString(WithoutTimes(strings.Join(strings.Fields(text), " ")), "#")
	}
	pattern := regexp.MustCompile(` ?… ?`).ReplaceAllString(regexp.QuoteMeta(normalize(example)), ".*")
	return regexp.MustCompile("^" + pattern + "$").MatchString(normalize(output))
}
