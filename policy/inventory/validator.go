package inventory

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// documentValidator collects the violations of a single document, without consulting other
// documents.
type documentValidator struct {
	ref        DocumentRef
	violations []reason.Violation
}

func (c *documentValidator) addViolation(field, problem, fix string) {
	c.violations = append(c.violations, reason.Violation{Document: c.ref.String(), Field: field, Problem: problem, Fix: fix})
}

// indexedField returns the path of the i-th element of a list field, such as "links[3]".
func indexedField(field string, i int) string { return fmt.Sprintf("%s[%d]", field, i) }

// IsName reports whether s is a valid name for a document, a group or a secret. A name has at most
// 64 ASCII letters, digits, dots, dashes and underscores, and begins with a letter or digit, so
// that it is safe in a URI, a file name and a command line.
func IsName(s string) bool {
	if s == "" || len(s) > maxNameLength {
		return false
	}
	for i := range len(s) {
		switch b := s[i]; {
		case 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z' || '0' <= b && b <= '9':
		case i > 0 && (b == '.' || b == '-' || b == '_'):
		default:
			return false
		}
	}
	return true
}

func (c *documentValidator) validateName(field, s string) {
	switch {
	case s == "":
		c.addViolation(field, "the name is missing", "write a name of letters, digits, dots, dashes and underscores")
	case !IsName(s):
		c.addViolation(field, fmt.Sprintf("%q is not a valid name", Clip(s)),
			fmt.Sprintf("write at most %d letters, digits, dots, dashes and underscores, starting with a letter or digit", maxNameLength))
	}
}

func (c *documentValidator) validateOptionalName(field, s string) {
	if s != "" {
		c.validateName(field, s)
	}
}

// validateNames checks that list is not too long and holds valid names without duplicates.
func validateNames[S ~string](c *documentValidator, field string, list []S) {
	c.validateListLength(field, len(list), maxEntries)
	seen := make(map[S]bool, len(list))
	for i, s := range list {
		c.validateName(indexedField(field, i), string(s))
		if seen[s] {
			c.addViolation(indexedField(field, i), fmt.Sprintf("%q is listed twice", Clip(string(s))), "remove the duplicate")
		}
		seen[s] = true
	}
}

// validateText checks that s is valid UTF-8 without control characters and has at most
// maxTextLength bytes.
func (c *documentValidator) validateText(field, s string) {
	switch {
	case !utf8.ValidString(s):
		c.addViolation(field, "the text is not UTF-8", "save the file as UTF-8")
	case strings.ContainsFunc(s, unicode.IsControl):
		c.addViolation(field, fmt.Sprintf("%q has control characters", Clip(s)), "write one line of plain text")
	case len(s) > maxTextLength:
		c.addViolation(field, fmt.Sprintf("the text has %d bytes, but the maximum is %d", len(s), maxTextLength), "shorten it")
	}
}

// validateContact checks that s looks like an email address or a telephone number. The check is
// deliberately loose.
func (c *documentValidator) validateContact(field, s string) {
	before := len(c.violations)
	c.validateText(field, s)
	if len(c.violations) > before {
		return
	}
	user, host, mail := strings.Cut(s, "@")
	hasUserAndHost := mail && user != "" && host != ""
	if hasUserAndHost && !strings.ContainsAny(s, " ,;<>") && !strings.Contains(host, "@") {
		return
	}
	digits := 0
	for _, r := range s {
		switch {
		case '0' <= r && r <= '9':
			digits++
		case !strings.ContainsRune("+-()./ ", r):
			digits = -maxTextLength
		}
	}
	if digits < 3 {
		c.addViolation(field, fmt.Sprintf("%q is neither a mail address nor a telephone number", Clip(s)), "write noc@example.net or +49 30 1234567")
	}
}

func (c *documentValidator) validateListLength(field string, n, limit int) {
	if n > limit {
		c.addViolation(field, fmt.Sprintf("there are %d entries, but the maximum is %d", n, limit), "split the document, or remove some entries")
	}
}

func (c *documentValidator) validateRange(field string, v, lo, hi int) {
	if v < lo || v > hi {
		c.addViolation(field, fmt.Sprintf("%d is not between %d and %d", v, lo, hi), fmt.Sprintf("write a number from %d to %d", lo, hi))
	}
}

func (c *documentValidator) validateLifetime(field string, d time.Duration) {
	if d < ShortestLife || d > LongestLifetime {
		c.addViolation(field, fmt.Sprintf("%s is not between %s and %s", reason.Span(d), reason.Span(ShortestLife), reason.Span(LongestLifetime)), "write a lifetime such as 1h")
	}
}

// validatePrefixes checks that list is not too long and holds canonical prefixes without
// duplicates. No prefix may be shorter than the minimum length for its address family.
func (c *documentValidator) validatePrefixes(field string, list []netip.Prefix, widest minPrefixLengths) {
	c.validateListLength(field, len(list), maxPrefixes)
	seen := make(map[netip.Prefix]int, len(list))
	for i, p := range list {
		at := indexedField(field, i)
		if !c.validatePrefix(at, p) {
			continue
		}
		c.validatePrefixLength(at, p, widest)
		if j, twice := seen[p]; twice {
			c.addViolation(at, fmt.Sprintf("%s is listed twice, also as %s", p, indexedField(field, j)), "remove the duplicate")
			continue
		}
		seen[p] = i
	}
}

// validatePrefix reports whether p is a valid prefix in canonical form, and adds a violation if it
// is not.
func (c *documentValidator) validatePrefix(field string, p netip.Prefix) bool {
	problem, fix := CheckPrefix(p)
	if problem != "" {
		c.addViolation(field, problem, fix)
	}
	return problem == ""
}

// CheckPrefix returns a problem description and a suggested fix if p is invalid, is IPv4-mapped or
// has host bits set. Both results are empty if p is canonical.
func CheckPrefix(p netip.Prefix) (problem, fix string) {
	switch {
	case !p.IsValid():
		return "the prefix is missing or invalid", "write for example 203.0.113.0/24 or 2001:db8::/48"
	case p.Addr().Is4In6():
		fix = "write it as an IPv4 prefix"
		if q, ok := space.Canonical(p); ok && q.Addr().Is4() {
			fix = "write " + q.String()
		}
		return fmt.Sprintf("%s is an IPv4-mapped IPv6 prefix", p), fix
	case p != p.Masked():
		return fmt.Sprintf("%s has host bits", p), "write " + p.Masked().String()
	}
	return "", ""
}

func (c *documentValidator) validatePrefixLength(field string, p netip.Prefix, widest minPrefixLengths) {
	limit := widest.v6
	if p.Addr().Is4() {
		limit = widest.v4
	}
	if p.Bits() < limit {
		c.addViolation(field, fmt.Sprintf("%s is wider than /%d", p, limit), "check the prefix length, or list its parts")
	}
}

var builtInProtectedPrefixes = BuiltInProtected() //nolint:gochecknoglobals // never changed, and read for every prefix

func (c *documentValidator) rejectBuiltInOverlap(field string, p netip.Prefix) {
	for _, b := range builtInProtectedPrefixes {
		if p.IsValid() && p.Overlaps(b.Prefix) {
			c.addViolation(field, fmt.Sprintf("%s overlaps %s, which is %s space", p, b.Prefix, b.Name), "list the customer's own prefixes only")
			return
		}
	}
}

// overlappingPairs yields index pairs of overlapping prefixes in list, with the higher index first.
// Each nested or duplicate prefix is paired once, with the outermost prefix that contains it.
// Non-canonical prefixes are skipped, because they are reported separately.
func overlappingPairs(list []netip.Prefix) iter.Seq2[int, int] {
	order := make([]int, 0, len(list))
	for i, p := range list {
		if q, ok := space.Canonical(p); ok && q == p {
			order = append(order, i)
		}
	}
	slices.SortStableFunc(order, func(i, j int) int { return list[i].Compare(list[j]) })
	return func(yield func(int, int) bool) {
		// The prefixes are sorted by address and then by length, so a prefix overlaps an earlier
		// one only if it lies inside the current outermost prefix, order[run].
		for k, run := 1, 0; k < len(order); k++ {
			i, j := order[run], order[k]
			if !list[i].Overlaps(list[j]) {
				run = k
				continue
			}
			if !yield(max(i, j), min(i, j)) {
				return
			}
		}
	}
}

// Clip truncates user input to 80 bytes and an ellipsis, so that an error message that quotes it
// stays short.
func Clip(s string) string { return spelling.Short(s) }
