package userinput

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/internal/format"
)

//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	// pointedThousands is a number whose point separates thousands in many countries: 1.000Mbps.
	pointedThousands = spelling.Pattern(`^([1-9][0-9]{0,2})\.([0-9]{3})($|[^0-9.,eE].*)`)
	// amountOfBytes is mostly meant as bits per second: 10 GB.
	amountOfBytes = spelling.Pattern(`^(.*[0-9]\W*[kKmMgGtT])B$`)
)

// slowestLine is in bit/s. A smaller number without a unit was probably meant in Mbit/s.
const slowestLine = 1e6

// RateDoubt returns the doubt about a rate in a field of that unit. It is empty if the text is clear or invalid.
func RateDoubt(text string, field spelling.Unit) string {
	text = strings.TrimSpace(text)
	value, unit, err := spelling.Rate(text, field)
	if err != nil || value == 0 {
		return ""
	}
	var advice string
	if _, err := spelling.Number(text); err == nil && unit == spelling.Bits && value < slowestLine {
		advice = "it has no unit, so for megabits write " + text + "Mbps"
	} else if m := pointedThousands().FindStringSubmatch(text); m != nil {
		advice = "if the point separates thousands, write " + m[1] + m[2] + m[3]
	} else if m := amountOfBytes().FindStringSubmatch(text); m != nil {
		advice = "B means bytes, so for bits write " + m[1] + "bps"
	} else {
		return ""
	}
	if unit == spelling.Packets {
		return fmt.Sprintf("%q is read as %.0f packets per second; %s", text, value, advice)
	}
	if unit == spelling.Bytes {
		value *= 8
	}
	return fmt.Sprintf("%q is read as %s; %s", text, format.Rate(value), advice)
}
