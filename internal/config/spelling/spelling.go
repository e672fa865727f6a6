// Package spelling parses single values as people write them: numbers, rates, durations, times,
// protocols, ports, prefixes and IDs. The command line, the API, the configuration decoders and the
// importers share it, so that they accept the same spellings. docs/reference/formats.md lists these
// spellings, and a test checks that page.
//
// The parsers accept any input that has exactly one meaning. For invalid or ambiguous input they
// return an *Error that suggests a correction.
package spelling

import (
	"fmt"
	"math"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Error describes input that cannot be parsed, and how to correct it.
type Error struct {
	Problem string // description, with the input quoted
	Fix     string // suggested correction
}

// Error returns the problem and the fix.
func (e *Error) Error() string { return e.Problem + "; " + e.Fix }

// newError returns an *Error whose Problem is the quoted text followed by the given problem, and
// whose Fix is formatted from fix and args. String arguments may be parts of the input, so they are
// truncated like the text.
func newError(text, problem, fix string, args ...any) error {
	for i, arg := range args {
		if s, ok := arg.(string); ok {
			args[i] = Short(s)
		}
	}
	return &Error{Problem: strconv.Quote(Short(text)) + " " + problem, Fix: fmt.Sprintf(fix, args...)}
}

// Short truncates text to 80 bytes and an ellipsis if it is longer, for quoting in messages.
func Short(text string) string {
	const most = 80
	if len(text) <= most {
		return text
	}
	return strings.ToValidUTF8(text[:most], "") + "…"
}

// Truth parses a Boolean value: true or false, yes or no, on or off, 1 or 0.
func Truth(text string) (bool, error) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "true", "yes", "on", "1":
		return true, nil
	case "false", "no", "off", "0":
		return false, nil
	}
	return false, newError(text, "is neither true nor false", "write true or false")
}

// Number parses a finite decimal number.
func Number(text string) (float64, error) {
	sign, digits := "", strings.TrimSpace(text)
	if rest, ok := strings.CutPrefix(digits, "-"); ok {
		sign, digits = "-", rest
	} else {
		digits = strings.TrimPrefix(digits, "+")
	}
	n, rest, err := splitNumber(text, digits)
	if err != nil || rest != "" {
		return 0, newError(text, "is not a number", "write a number such as 2 or 2.5")
	}
	v, err := strconv.ParseFloat(sign+n.digits+"e"+strconv.Itoa(n.exponent), 64)
	if err != nil {
		return 0, newError(text, "is too large", "write a smaller number")
	}
	return v, nil
}

// Share parses a fraction from 0 to 1, written as a number (0.9) or a percentage (90%).
func Share(text string) (float64, error) {
	number, percent := strings.CutSuffix(strings.TrimSpace(text), "%")
	v, err := Number(number)
	if percent {
		v /= 100
	}
	if err != nil || v < 0 || v > 1 {
		return 0, newError(text, "is not between 0 and 1", "write a number from 0 to 1, such as 0.9, or a percentage")
	}
	return v, nil
}

// Whole parses an integer in the inclusive range from low to high. Leading zeros do not select
// octal. Hexadecimal numbers begin with 0x.
func Whole[T ~int | ~int32 | ~int64 | ~uint8 | ~uint16 | ~uint32 | ~uint64](text string, low, high T) (T, error) {
	wide := func(v T) *big.Int {
		if v < 0 {
			return big.NewInt(int64(v))
		}
		return new(big.Int).SetUint64(uint64(v))
	}
	n, ok := parseWholeNumber(strings.TrimSpace(text))
	if !ok || n.Cmp(wide(low)) < 0 || n.Cmp(wide(high)) > 0 {
		return 0, newError(text, fmt.Sprintf("is not a whole number from %d to %d", low, high), "write digits only")
	}
	if n.Sign() < 0 {
		return T(n.Int64()), nil
	}
	return T(n.Uint64()), nil
}

func parseWholeNumber(text string) (*big.Int, bool) {
	const most = 40 // digits; more than any field holds
	digits := strings.TrimPrefix(text, "-")
	if len(text) > most {
		return nil, false
	}
	if len(digits) > 1 && digits[0] == '0' && strings.ContainsAny(digits[1:2], "xXoObB") {
		return new(big.Int).SetString(text, 0)
	}
	n, rest, err := splitNumber(text, digits)
	integer, fraction, _ := strings.Cut(n.digits, ".")
	// A fraction of several zeros is rejected too, because 10.000 may mean ten thousand.
	badFraction := strings.Trim(fraction, "0") != "" || len(fraction) > 1
	badExponent := n.exponent < 0 || n.exponent > most
	malformed := err != nil || rest != ""
	if malformed || badFraction || badExponent {
		return nil, false
	}
	v, ok := new(big.Int).SetString(integer+strings.Repeat("0", n.exponent), 10)
	if ok && digits != text {
		v.Neg(v)
	}
	return v, ok
}

// Pattern returns a function that compiles the regular expression on first use. Most runs of the
// program need none of the expressions, so compiling them at startup would waste time.
func Pattern(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}

// A decimal is a number in a form that strconv can parse.
type decimal struct {
	digits   string // with at most one decimal point
	exponent int    // power of ten
}

// numberPattern matches the number at the start of a text, and its exponent.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var numberPattern = Pattern(`^([0-9.](?:[0-9_.,]|[ '’\x{a0}\x{202f}][0-9]{3})*)(?:[eE]([+-]?[0-9]{1,3}))?`)

// splitNumber parses the number at the start of the argument rest, and returns it with the text
// that follows it, without leading spaces. The argument text is the whole input, for error
// messages. A comma is a decimal separator unless it could separate thousands.
func splitNumber(text, rest string) (decimal, string, error) {
	// This is the fast path for plain digits, the common case. A request may contain 100,000
	// numbers.
	if rest != "" && strings.Trim(rest, "0123456789") == "" {
		return decimal{digits: rest}, "", nil
	}
	m := numberPattern().FindStringSubmatchIndex(rest)
	if m == nil {
		return decimal{}, "", newError(text, "is not a number", "write digits")
	}
	out, end := decimal{digits: strings.ReplaceAll(rest[m[2]:m[3]], "_", "")}, m[3]
	if m[4] >= 0 {
		out.exponent, _ = strconv.Atoi(rest[m[4]:m[5]]) // validated by the pattern
		end = m[5]
	}
	var err error
	out.digits, err = normalizeSeparators(text, out.digits)
	return out, strings.TrimLeft(rest[end:], " \u00a0\u202f"), err
}

// Patterns for the ways to write a number with decimal and thousands separators.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	plainNumber     = Pattern(`^([0-9]+\.?[0-9]*|\.[0-9]+)$`)
	ambiguousComma  = Pattern(`^[1-9][0-9]{0,2},[0-9]{3}$`)
	commaDecimals   = Pattern(`^[0-9]+,[0-9]+$`)
	spacedThousands = Pattern(`^[0-9]{1,3}([ '’\x{a0}\x{202f}][0-9]{3})+([.,][0-9]+)?$`)
	commaThousands  = Pattern(`^[0-9]{1,3}(,[0-9]{3})+(,[0-9]{3}|\.[0-9]+)$`)
	dotThousands    = Pattern(`^[0-9]{1,3}(\.[0-9]{3})+(\.[0-9]{3}|,[0-9]+)$`)
)

// normalizeSeparators returns the number s without thousands separators and with a dot as the
// decimal separator. text is the whole input, for error messages.
func normalizeSeparators(text, s string) (string, error) {
	without := strings.NewReplacer(" ", "", "'", "", "’", "", "\u00a0", "", "\u202f", "")
	switch {
	case plainNumber().MatchString(s):
		return s, nil
	case ambiguousComma().MatchString(s):
		return "", newError(text, "is ambiguous: the comma may mark thousands or decimals", "write %s or %s", strings.Replace(s, ",", "", 1), strings.Replace(s, ",", ".", 1))
	case commaDecimals().MatchString(s), spacedThousands().MatchString(s):
		return strings.Replace(without.Replace(s), ",", ".", 1), nil
	case commaThousands().MatchString(s):
		return strings.ReplaceAll(s, ",", ""), nil
	case dotThousands().MatchString(s):
		return strings.Replace(strings.ReplaceAll(s, ".", ""), ",", ".", 1), nil
	}
	return "", newError(text, "is not a number", "write digits, with a dot as the decimal separator")
}

// ID parses an identifier such as M17, which consists of one of the given letters and a positive
// number. The letter is case-insensitive, and may be omitted if only one letter is allowed.
func ID(text, letters string) (letter byte, n uint64, err error) {
	s := strings.ToUpper(strings.TrimSpace(text))
	startsWithDigit := s != "" && s[0] >= '1' && s[0] <= '9'
	if startsWithDigit && len(letters) == 1 {
		s = letters + s
	}
	if s != "" && strings.IndexByte(letters, s[0]) >= 0 {
		if n, err := strconv.ParseUint(s[1:], 10, 64); err == nil && s[1] != '0' && s[1] != '+' {
			return s[0], n, nil
		}
	}
	var examples []string
	for _, l := range letters {
		examples = append(examples, string(l)+"17")
	}
	return 0, 0, newError(text, "is not an id", "write an id such as %s", strings.Join(examples, " or "))
}

// Nearest returns the known word that the given word is most likely a misspelling of, or "" if
// there is none. Because a wrong suggestion is worse than none, the closest word must be unique and
// within an edit distance of 2, or of 1 if the given word is short.
func Nearest(word string, known []string) string {
	normalize := func(s string) string {
		return strings.NewReplacer("_", "", "-", "", " ", "").Replace(strings.ToLower(s))
	}
	if len(word) > 64 {
		return ""
	}
	best, least := "", math.MaxInt
	for _, k := range known {
		switch d := Distance(normalize(word), normalize(k)); {
		case d < least:
			best, least = k, d
		case d == least:
			best = ""
		}
	}
	if least > max(1, min(2, len(normalize(word))/4)) {
		return ""
	}
	return best
}

// Distance returns the edit distance from a to b: the number of byte insertions, deletions,
// substitutions and adjacent transpositions that are needed.
func Distance(a, b string) int {
	var before, last []int
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		before = last
		last = row
		row = make([]int, len(b)+1)
		row[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			row[j+1] = slices.Min([]int{last[j] + cost, last[j+1] + 1, row[j] + 1})
			hasPrevious := i > 0 && j > 0
			if hasPrevious && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], before[j-1]+1)
			}
		}
	}
	return row[len(b)]
}
