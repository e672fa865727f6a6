package format

import (
	"strconv"
	"strings"
)

// typedDecimals is the most decimals that somebody gives a rate limit, as in 2.048Mbps. More are the result of a division.
const typedDecimals = 3

// RoundRates gives the rates in a sentence three significant digits. The replicated state has them in full, since members of all
// versions must write the same text. A rate limit that somebody typed stays exact, so that rules and commands can be copied.
func RoundRates(text string) string {
	if !strings.Contains(text, "ps") { // most texts; each signal's verdict passes here
		return text
	}
	return writtenRate.ReplaceAllStringFunc(text, func(written string) string {
		parts := writtenRate.FindStringSubmatch(written)
		limit := parts[1]
		if limit != "" && len(parts[3]) <= typedDecimals {
			return written
		}
		exponent := map[string]string{"k": "e3", "M": "e6", "G": "e9", "T": "e12"}[parts[4]]
		value, err := strconv.ParseFloat(parts[2]+exponent, 64)
		if err != nil {
			return written
		}
		if value < 100 { // Rate prints no fractions of the unit
			return limit + strconv.FormatFloat(value, 'g', 3, 64) + parts[5]
		}
		return limit + strings.TrimSuffix(Rate(value), "bps") + parts[5]
	})
}

// Words is a text that was stored for a principal: rounded if tidegate wrote it, and unchanged if it may quote a person.
func Words(by, text string) string {
	role, _, _ := strings.Cut(by, "/")
	if role == "operator" || role == "admin" || role == "approver" || role == "customer" {
		return text
	}
	return RoundRates(text)
}
