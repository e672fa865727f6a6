// Package skew measures how wall clocks differ from each other, and corrects times for steps of the
// local wall clock. It never reads a clock itself.
//
// A time from time.Now has a monotonic reading, so durations between such times are always right.
// A time loses that reading when it is truncated, converted to UTC, stored or sent. Code that compares
// such a time with the present needs this package.
package skew

import (
	"sync/atomic"
	"time"
)

const (
	// Tolerance is the largest difference at which two clocks count as equal. Synchronized clocks
	// differ by milliseconds, and an HTTP date has whole seconds.
	Tolerance = 2 * time.Second
	// maxOffset keeps sums of offsets within the range of a time.Duration.
	maxOffset = 100 * 365 * 24 * time.Hour
)

// Clock estimates the wall clock of another process from its responses. The zero value assumes that
// it equals the local one. A Clock is safe for concurrent use.
type Clock struct{ offset atomic.Int64 }

// Offset returns how far the other clock is ahead of the local one. It stays the same for as long
// as the responses agree with it within Tolerance, so it is exactly 0 for synchronized clocks.
func (c *Clock) Offset() time.Duration { return time.Duration(c.offset.Load()) }

// Observe records that the other clock showed the time remote at some moment between the local
// times sent and received.
func (c *Clock) Observe(remote, sent, received time.Time) {
	least := remote.Round(0).Sub(received)
	if least.Abs() > maxOffset {
		return
	}
	most := least + received.Sub(sent)
	fits := func(offset time.Duration) bool { return offset >= least-Tolerance && offset <= most+Tolerance }
	switch {
	case fits(c.Offset()):
	case fits(0):
		c.offset.Store(0)
	default:
		c.offset.Store(int64(least + (most-least)/2))
	}
}

// ObserveDate is like Observe for the Date header of an HTTP response (RFC 9110, section 6.6.1). It
// ignores a header that is missing or malformed.
func (c *Clock) ObserveDate(header string, sent, received time.Time) {
	if date, err := time.Parse(time.RFC1123, header); err == nil {
		// The other clock showed this whole second up to a second before the response was made.
		c.Observe(date, sent.Add(-time.Second), received)
	}
}

// Step returns how far the local wall clock was set forward between two readings. It returns 0 if
// that is within Tolerance, or if either time has no monotonic reading.
func Step(earlier, later time.Time) time.Duration {
	step := later.Round(0).Sub(earlier.Round(0)) - later.Sub(earlier)
	if step.Abs() <= Tolerance {
		return 0
	}
	return step
}

// Rebase returns the past time t as the wall clock would have shown it with its present setting. If
// t has no monotonic reading and lies in the future, its age is unknown, and Rebase returns now.
func Rebase(t, now time.Time) time.Time {
	switch age := now.Sub(t); {
	case age < -Tolerance:
		return now
	case Step(t, now) != 0:
		return now.Add(-age)
	default:
		return t
	}
}

// Describe formats the offset of a clock, such as "1h0m0s behind".
func Describe(offset time.Duration) string {
	amount := offset.Abs().Round(time.Second).String()
	if offset < 0 {
		return amount + " behind"
	}
	return amount + " ahead"
}
