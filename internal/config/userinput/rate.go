package userinput

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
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

// CheckRate returns a *spelling.Error if text is a valid rate that people write with two meanings.
// The error says how to write each. The argument field is the unit of a rate that has none.
// CheckRate returns nil for an invalid rate, which its parser reports.
func CheckRate(text string, field spelling.Unit) error {
	text = strings.TrimSpace(text)
	value, unit, err := spelling.Rate(text, field)
	if err != nil || value == 0 {
		return nil
	}
	ambiguous := func(why, one, other string) error {
		return &spelling.Error{
			Problem: strconv.Quote(spelling.Short(text)) + " is ambiguous: " + why,
			Fix:     fmt.Sprintf("write %s or %s", spelling.Short(one), spelling.Short(other)),
		}
	}
	if m := dotAsThousandsSeparator().FindStringSubmatch(text); m != nil {
		return ambiguous("the point may mark decimals or thousands", UnambiguousRate(text), m[1]+m[2]+m[3])
	}
	if _, err := spelling.Number(text); err == nil && unit == spelling.Bits && value < minPlausibleRate {
		return ambiguous("it has no unit", text+"bps", text+"Mbps")
	}
	if m := amountOfBytes().FindStringSubmatch(text); m != nil {
		return ambiguous("it may mean bits or bytes", m[1]+"bps", m[1]+"B/s")
	}
	return nil
}

// UnambiguousRate rewrites a rate whose point marks decimals, so that the point cannot be taken for
// a thousands separator. For example, 2.048Mbps becomes 2048kbps. Rates that tidegate prints for
// use as input must pass through it.
func UnambiguousRate(text string) string {
	m := dotAsThousandsSeparator().FindStringSubmatch(text)
	if m == nil {
		return text
	}
	whole, decimals, unit := m[1], m[2], m[3]
	if short := strings.TrimRight(decimals, "0"); short != decimals {
		return strings.TrimSuffix(whole+"."+short, ".") + unit
	}
	smaller := strings.NewReplacer("Tb", "Gb", "Gb", "Mb", "Mb", "kb", "kb", "b", "Tp", "Gp", "Gp", "Mp", "Mp", "kp", "kp", "p").Replace(unit)
	if smaller == unit {
		return whole + "." + decimals + "0" + unit
	}
	return whole + decimals + smaller
}
