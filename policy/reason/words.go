package reason

import (
	"strings"
	"time"
)

// Choose returns the singular form (the argument one) if n is 1, and otherwise the plural form (the
// argument many).
func Choose(n int, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

// Span formats a duration without trailing zero units, such as "5m" or "1h30m".
func Span(d time.Duration) string {
	s := d.String()
	if t, ok := strings.CutSuffix(s, "m0s"); ok {
		s = t + "m"
	}
	if t, ok := strings.CutSuffix(s, "h0m"); ok {
		s = t + "h"
	}
	return s
}
