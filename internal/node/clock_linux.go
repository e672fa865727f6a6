package node

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// readBootClock reads CLOCK_BOOTTIME. This clock does not step and keeps running during suspend, so
// a suspend does not extend a rule's lifetime. It is available on every Linux version that Go
// supports.
func readBootClock() wanted.Instant {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts) // checked once by newElapsedClock
	return wanted.Instant(ts.Sec)*wanted.Instant(time.Second) + wanted.Instant(ts.Nsec)
}

// newElapsedClock returns a function that reads the boot-time monotonic clock, after verifying that
// the clock is available.
func newElapsedClock() (func() wanted.Instant, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return nil, fmt.Errorf("cannot read the boot clock: %w", err)
	}
	return readBootClock, nil
}
