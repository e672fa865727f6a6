//go:build !faults

package node

import "time"

// wallClock returns the function that reads the wall clock. Builds with the tag "faults" replace
// it.
func wallClock() func() time.Time { return time.Now }
