package convert

import (
	"regexp"
	"strconv"
	"strings"
)

// measuredRate is a rate with more decimals than anybody configures, such as 36.182152953Gbps.
var measuredRate = regexp.MustCompile(`\b([0-9]{1,3}\.[0-9]{4,})([kMGT]?[bp]ps)\b`)

// RoundRates cuts the measured rates in a sentence to three significant digits. The state has them in full, since members of all
// versions must make the same text.
func RoundRates(text string) string {
	if !strings.Contains(text, "ps") { // most texts; each signal's verdict passes here
		return text
	}
	return measuredRate.ReplaceAllStringFunc(text, func(rate string) string {
		parts := measuredRate.FindStringSubmatch(rate)
		exact, err := strconv.ParseFloat(parts[1], 64)
		if err != nil {
			return rate
		}
		rounded, err := strconv.ParseFloat(strconv.FormatFloat(exact, 'g', 3, 64), 64)
		if err != nil {
			return rate
		}
		return strconv.FormatFloat(rounded, 'f', -1, 64) + parts[2]
	})
}
