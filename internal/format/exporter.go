package format

import (
	"fmt"
	"time"
)

// Sampling prints an exporter's lowest and highest sampling rate: "1:1000", "1:100-2000" or "unknown".
func Sampling(lowest, highest uint32) string {
	switch {
	case highest == 0:
		return "unknown"
	case lowest == 0 || lowest == highest:
		return fmt.Sprintf("1:%d", highest)
	default:
		return fmt.Sprintf("1:%d-%d", lowest, highest)
	}
}

// Timeouts prints an exporter's active and inactive timeout. If it exports none, its longest flow is a lower bound of the active one.
func Timeouts(active, inactive, longestFlow time.Duration) string {
	switch {
	case active > 0 && inactive > 0:
		return fmt.Sprintf("%.0fs/%.0fs", active.Seconds(), inactive.Seconds())
	case active > 0:
		return fmt.Sprintf("%.0fs", active.Seconds())
	case longestFlow >= time.Second:
		return fmt.Sprintf(">=%.0fs", longestFlow.Seconds())
	default:
		return "-"
	}
}
