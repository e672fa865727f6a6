package spelling

import (
	"math"
	"strconv"
	"strings"
)

// Unit identifies the quantity that a rate counts per second.
type Unit int

// The units of a rate. Pass the constant Anything to Rate for a setting that accepts every unit;
// the text must then specify one.
const (
	Anything Unit = iota
	Bits
	Bytes
	Packets
)

// unitPattern matches the multiplier prefix and the unit that follow a number. "b" means bits and
// "B" means bytes, but spelled-out units are case-insensitive.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var unitPattern = Pattern(`^([kKmMgGtT]?)(i?) ?(?:` +
	`(b|bps|b/s|(?i:bits?)(?i:ps|/s|/sec|/second| per second)?)|` +
	`(B|Bps|B/s|(?i:bytes?|octets?)(?i:ps|/s|/sec|/second| per second)?)|` +
	`(pps|p/s|(?i:pkts?|packets?)(?i:ps|/s|/sec|/second| per second)?)|)$`)

// Rate parses a rate such as 10Mbps, 2,5 Gbit/s, 125kB/s or 5kpps, and returns it with its unit:
// Bits, Bytes or Packets. Multiplier prefixes are powers of 1000, or of 1024 if an "i" follows. The
// argument field is the default unit, for text that has none.
func Rate(text string, field Unit) (float64, Unit, error) {
	const longest = 400 // the largest float64 has 309 digits
	if len(text) > longest {
		return 0, 0, newError(text, "is longer than 400 octets", "write a rate such as 10Mbps")
	}
	trimmed := strings.TrimSpace(text)
	if strings.HasPrefix(trimmed, "-") {
		return 0, 0, newError(text, "is negative", "write a rate such as 10Mbps")
	}
	if strings.Trim(trimmed[:min(len(trimmed), 1)], "0123456789.") != "" || trimmed == "" {
		return 0, 0, newError(text, "is not a rate", "write one such as 10Mbps")
	}
	n, rest, err := splitNumber(text, trimmed)
	if err != nil {
		return 0, 0, err
	}
	m := make([]string, 6) // empty submatches for a bare number
	if rest != "" {
		m = unitPattern().FindStringSubmatch(rest)
	}
	if m == nil {
		return 0, 0, newError(text, "has an unknown unit", "write bits such as 10Mbps, bytes such as 10MBps or packets such as 5kpps")
	}
	unit := field
	for i, u := range []Unit{Bits, Bytes, Packets} {
		if m[3+i] != "" {
			unit = u
		}
	}
	thousands := 0
	if m[1] != "" {
		thousands = strings.Index("KMGT", strings.ToUpper(m[1])) + 1
	}
	if m[2] == "" {
		n.exponent += 3 * thousands // exact, unlike a multiplication
	}
	v, err := strconv.ParseFloat(n.digits+"e"+strconv.Itoa(n.exponent), 64)
	if m[2] != "" {
		v *= math.Pow(1024, float64(thousands))
	}
	switch {
	case err != nil || math.IsInf(v, 0):
		return 0, 0, newError(text, "is too great", "write a rate such as 10Mbps")
	case unit == Anything:
		size := formatWithSIPrefix(v)
		return 0, 0, newError(text, "has no unit", "write %sbps for bits, %sBps for bytes or %spps for packets", size, size, size)
	case rest == "m": // some programs write 0.5 as 500m
		return 0, 0, newError(text, "ends in m, which means thousandths", "write M for millions")
	}
	return v, unit, nil
}

// formatWithSIPrefix formats v with the suffix k, M, G or T, so that 30000000 becomes "30M".
func formatWithSIPrefix(v float64) string {
	i := 0
	for ; v >= 1000 && i < 4; i++ {
		v /= 1000
	}
	return strconv.FormatFloat(v, 'g', -1, 64) + []string{"", "k", "M", "G", "T"}[i]
}

// Measured parses a rate that a detector reports. The argument field, Bits or Packets, is the unit
// of the result. Measured converts bytes to bits, and rejects other mismatched units.
func Measured(text string, field Unit) (float64, error) {
	v, unit, err := Rate(strings.TrimPrefix(strings.TrimSpace(text), "+"), field) // some programs write +4e9
	switch {
	case err != nil:
		return 0, err
	case unit == Bytes && field == Bits:
		return v * 8, nil
	case unit != field && field == Packets:
		return 0, newError(text, "is not a packet rate", "write one such as 5kpps")
	case unit != field:
		return 0, newError(text, "is a rate of packets", "write a bit rate such as 10Mbps")
	}
	return v, nil
}
