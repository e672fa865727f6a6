package docstest

import "testing"

// TestWithoutTimesRemovesTimesWithOrWithoutDate checks that output compares equal whether or not
// its times are printed with a date.
func TestWithoutTimesRemovesTimesWithOrWithoutDate(t *testing.T) {
	const want = "since ; peak 2Gbps"
	for _, output := range []string{
		"since 09:12:40 UTC (1.1s ago); peak 2Gbps",
		"since 2026-12-31 23:59:59 UTC (1.1s ago); peak 2Gbps",
	} {
		if got := WithoutTimes(output); got != want {
			t.Errorf("WithoutTimes(%q) = %q, want %q", output, got, want)
		}
	}
}
