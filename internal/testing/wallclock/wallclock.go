// Package wallclock simulates a step of the machine's wall clock, for tests and for builds with the
// tag "faults".
package wallclock

import (
	"time"
	"unsafe"
)

// timeLayout mirrors the first fields of time.Time. If the highest bit of wall is set, ext is the
// monotonic reading.
type timeLayout struct {
	wall uint64
	ext  int64
}

// Shift returns t with its wall clock reading moved forward by d.
// Unlike t.Add, it leaves the monotonic reading unchanged, as a real step does.
// Package time has no way to make such a value.
func Shift(t time.Time, d time.Duration) time.Time {
	shifted := t.Add(d)
	if fields := (*timeLayout)(unsafe.Pointer(&shifted)); fields.wall>>63 == 1 {
		fields.ext -= int64(d)
	}
	return shifted
}
