package format

import (
	"fmt"
	"strings"
)

// Confidence says how sure a detector is: "high (0.95)".
func Confidence(c float64) string {
	const (
		high   = 0.8 // the built-in detector's signatures spare every known service
		medium = 0.6 // from here on, the default policies act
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

// Dimension is the heading for a property of traffic: "Source port".
func Dimension(name string) string {
	switch name {
	case "":
		return ""
	case "tcp_flags":
		return "TCP flags"
	case "router", "interface":
		return "Ingress " + name
	default:
		return strings.ToUpper(name[:1]) + strings.ReplaceAll(name[1:], "_", " ")
	}
}

// Part is a part of some traffic, by its share of the packets and its bit rate: "97 %, 3.4Gbps". A nil share is unknown.
func Part(share *float64, bits float64) string {
	switch {
	case share == nil:
		return "unknown"
	case *share == 0:
		return "not seen"
	default:
		return Percent(*share) + ", " + Rate(bits)
	}
}
