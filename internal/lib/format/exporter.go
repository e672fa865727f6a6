package format

import (
	"fmt"
	"time"
)

// Sampling formats the range of an exporter's sampling rates, such as "1:1000", "1:100-2000" or
// "unknown".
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

// Timeouts formats an exporter's active and inactive flow timeouts. If the exporter reports no
// active timeout, the duration of its longest flow is shown as a lower bound.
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
