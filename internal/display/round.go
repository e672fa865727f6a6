package display

import (
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/ident"
)

// maxTypedDecimals is the largest number of decimals that a user is assumed to type in a rate
// limit, as in 2.048Mbps. More decimals are the result of a division.
const maxTypedDecimals = 3

// RoundRates rounds the rates in a text to three significant digits. The replicated state stores
// them unrounded, because nodes of all versions must write the same text. A rate limit that a user
// typed stays exact, so that rules and commands can be copied.
func RoundRates(text string) string {
	if !strings.Contains(text, "ps") {
		// This fast path covers most texts. It matters because the verdict of every signal passes
		// through here.
		return text
	}
	return format.WrittenRate.ReplaceAllStringFunc(text, func(written string) string {
		parts := format.WrittenRate.FindStringSubmatch(written)
		limit := parts[1]
		if limit != "" && len(parts[3]) <= maxTypedDecimals {
			return written
		}
		exponent := map[string]string{"k": "e3", "M": "e6", "G": "e9", "T": "e12"}[parts[4]]
		value, err := strconv.ParseFloat(parts[2]+exponent, 64)
		if err != nil {
			return written
		}
		if value < 100 { // Rate does not print fractions of the base unit.
			return limit + strconv.FormatFloat(value, 'g', 3, 64) + parts[5]
		}
		return limit + strings.TrimSuffix(format.Rate(value), "bps") + parts[5]
	})
}

// RoundRatesUnlessQuoted rounds the rates in a stored text. The first argument is the principal for
// which the text was stored. If that is a person, the text may quote that person, so it is returned
// unchanged.
func RoundRatesUnlessQuoted(by, text string) string {
	if ident.Principal(by).IsStaff() || strings.HasPrefix(by, ident.CustomerPrefix) {
		return text
	}
	return RoundRates(text)
}
