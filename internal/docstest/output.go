package docstest

import "regexp"

// timeDependent matches the parts of a command's output that depend on when it runs: a time of day
// with its distance from now, an incident ID, and the bars of a chart. A time from before midnight
// is printed with its date.
var timeDependent = regexp.MustCompile(`(\d{4}-\d\d-\d\d )?\d\d:\d\d:\d\d UTC( \([^)]*\))?|I\d{8}-\d{6}-[0-9a-f]{8}|Chart .*/bar`)

// WithoutTimes removes the parts of a command's output that depend on when it runs, so that the
// output can be compared with an example in the manual.
func WithoutTimes(output string) string { return timeDependent.ReplaceAllString(output, "") }
