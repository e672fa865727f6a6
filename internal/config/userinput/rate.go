package userinput

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/lib/format"
)

//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	// dotAsThousandsSeparator matches a rate such as 1.000Mbps, whose point is a thousands
	// separator in many countries.
	dotAsThousandsSeparator = spelling.Pattern(`^([1-9][0-9]{0,2})\.([0-9]{3})($|[^0-9.,eE].*)`)
	// amountOfBytes matches a rate such as 10 GB, whose author usually means bits per second.
	amountOfBytes = spelling.Pattern(`^(.*[0-9]\W*[kKmMgGtT])B$`)
)

// minPlausibleRate is the lowest plausible rate of a line in bit/s. A smaller number without a unit
// was probably meant as Mbit/s.
const minPlausibleRate = 1e6

// RateWarning returns a warning if text is a valid rate that may not mean what the user intended.
// The argument field specifies the default unit of the field that holds the rate. It returns "" if
// the text is unambiguous or invalid.
func RateWarning(text string, field spelling.Unit) string {
	text = strings.TrimSpace(text)
	value, unit, err := spelling.Rate(text, field)
	if err != nil || value == 0 {
		return ""
	}
	var advice string
	if _, err := spelling.Number(text); err == nil && unit == spelling.Bits && value < minPlausibleRate {
		advice = "it has no unit, so for megabits write " + text + "Mbps"
	} else if m := dotAsThousandsSeparator().FindStringSubmatch(text); m != nil {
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
