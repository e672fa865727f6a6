package display

import (
	"fmt"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
)

// Confidence formats a detector's confidence, such as "high (0.95)".
func Confidence(c float64) string {
	const (
		// The built-in detector reaches this confidence if its signatures match no known service.
		high   = 0.8
		medium = 0.6 // The default policies act from this confidence upward.
	)
	switch {
	case c <= 0:
		return "not stated"
	case c >= high:
		return fmt.Sprintf("high (%.2g)", c)
	case c >= medium:
		return fmt.Sprintf("medium (%.2g)", c)
	default:
		return fmt.Sprintf("low (%.2g)", c)
	}
}

// BreakdownHeading returns the heading for a dimension of a traffic breakdown, such as "Source port".
func BreakdownHeading(name string) string {
	switch name {
	case "":
		return ""
	case "tcp_flags":
		return "TCP flags"
	case "source_as":
		return "Source AS"
	case "router", "interface":
		return "Ingress " + name
	default:
		return strings.ToUpper(name[:1]) + strings.ReplaceAll(name[1:], "_", " ")
	}
}

// ShareAndRate formats a part of some traffic by its share of the packets and its bit rate, such as
// "97 %, 3.4Gbps". It returns "unknown" if share is nil.
func ShareAndRate(share *float64, bits float64) string {
	switch {
	case share == nil:
		return "unknown"
	case *share == 0:
		return "not seen"
	default:
		return format.Percent(*share) + ", " + format.Rate(bits)
	}
}

// Utilization formats a load as a percentage of a capacity, which it may exceed, such as "130 %".
// It returns "" if the capacity is not positive.
func Utilization(bits, capacity float64) string {
	if capacity <= 0 {
		return ""
	}
	if bits < capacity {
		return format.Percent(bits / capacity)
	}
	return fmt.Sprintf("%.0f %%", 100*bits/capacity)
}

// ExceptionBounds describes how much traffic an exception covers, such as "up to 4Gbps, 16
// sources". An argument of zero means no limit.
func ExceptionBounds(bits, packets float64, sources uint32) string {
	var bounds []string
	if bits > 0 {
		bounds = append(bounds, format.Rate(bits))
	}
	if packets > 0 {
		bounds = append(bounds, format.Packets(packets))
	}
	if sources > 0 {
		bounds = append(bounds, format.Plural(int(sources), "source"))
	}
	if len(bounds) == 0 {
		return "at any rate"
	}
	if sources == 0 {
		bounds = append(bounds, "any number of sources")
	}
	return "up to " + strings.Join(bounds, ", ")
}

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
