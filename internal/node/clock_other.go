//go:build !linux

package node

import (
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// newElapsedClock falls back to Go's monotonic clock, which may stop while the machine is
// suspended. That is sufficient for trying tidegate on systems other than Linux.
func newElapsedClock() (func() wanted.Instant, error) {
	start := time.Now()
	return func() wanted.Instant { return wanted.Instant(time.Since(start)) }, nil
}
