// Package format formats rates, counts and shares, so that all stages spell them the same way.
// Rates use the notation of rules and documents, but are rounded. The package also defines texts
// that are stored and must keep their wording.
package format

import (
	"fmt"
	"strconv"
	"strings"
)

// Scale returns the SI prefix, such as "M", that reduces v to at most three integer digits, and the
// factor of that prefix.
func Scale(v float64) (prefix string, size float64) {
	size = 1
	for _, next := range "kMGTPE" {
		if v < 999.5*size {
			break
		}
		prefix, size = string(next), size*1000
	}
	return prefix, size
}

// Rate formats a measured rate in bits per second with three significant digits, such as
// "4.25Gbps".
func Rate(bits float64) string {
	prefix, size := Scale(bits)
	if size == 1 {
		return fmt.Sprintf("%.0fbps", bits)
	}
	return fmt.Sprintf("%.3g%sbps", bits/size, prefix)
}

// Packets is like Rate, but for packets per second, such as "120kpps".
func Packets(perSecond float64) string { return strings.TrimSuffix(Rate(perSecond), "bps") + "pps" }

// RateIfKnown is like Rate, but treats a rate of zero or less as unknown and returns "" for it.
func RateIfKnown(bits float64) string {
	if bits <= 0 {
		return ""
	}
	return Rate(bits)
}

// Plural formats a count with a regular English noun, such as "1 rule", "2 prefixes" or "3
// policies".
func Plural(n int, noun string) string {
	ends := func(suffix string) bool { return strings.HasSuffix(noun, suffix) }
	switch {
	case n == 1:
	case ends("s"), ends("x"), ends("ch"), ends("sh"):
		noun += "es"
	case ends("y") && !ends("ay") && !ends("ey") && !ends("oy"):
		noun = noun[:len(noun)-1] + "ies"
	default:
		noun += "s"
	}
	return strconv.Itoa(n) + " " + noun
}

// ListAtMost joins at most n items of a list and counts the rest, such as "a, b and 3 more".
func ListAtMost(all []string, n int) string {
	if len(all) <= n {
		return strings.Join(all, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(all[:n], ", "), len(all)-n)
}
