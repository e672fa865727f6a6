//go:build faults

package node

import (
	"os"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/testing/wallclock"
)

// wallClock returns a wall clock that is offset by the duration in the file named by
// TIDEGATE_FAULT_CLOCK. This version is built with the tag "faults", so that tests can step the
// clock without changing the machine's clock.
func wallClock() func() time.Time {
	file := os.Getenv("TIDEGATE_FAULT_CLOCK")
	return func() time.Time {
		off := time.Duration(0)
		if b, err := os.ReadFile(file); err == nil {
			// An invalid duration means no offset.
			off, _ = time.ParseDuration(strings.TrimSpace(string(b)))
		}
		return wallclock.Shift(time.Now(), off)
	}
}
