// Package format prints rates and counts, so that the CLI, the web UI, mail and alerts spell them alike. Rates are spelled as in rules and
// documents, but rounded.
package format

import (
	"fmt"
	"strconv"
	"strings"
)

// Scale returns the SI prefix with which a value has at most three integer digits, and its size.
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

// Rate prints a measured rate in bits per second with three significant digits: "4.25Gbps".
func Rate(bits float64) string {
	prefix, size := Scale(bits)
	if size == 1 {
		return fmt.Sprintf("%.0fbps", bits)
	}
	return fmt.Sprintf("%.3g%sbps", bits/size, prefix)
}

// Packets is Rate for packets per second: "120kpps".
func Packets(perSecond float64) string { return strings.TrimSuffix(Rate(perSecond), "bps") + "pps" }

// KnownRate is Rate for a value whose zero means unknown, which it prints as the empty string.
func KnownRate(bits float64) string {
	if bits <= 0 {
		return ""
	}
	return Rate(bits)
}

// Plural prints a count with a regular English noun: "1 rule", "2 prefixes", "3 policies".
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

// Some names at most n items of a list, and counts the rest: "a, b and 3 more".
func Some(all []string, n int) string {
	if len(all) <= n {
		return strings.Join(all, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(all[:n], ", "), len(all)-n)
}
