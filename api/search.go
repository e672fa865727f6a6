package api

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"github.com/tidegate/tidegate/policy/inventory"
)

// searchQuery is a parsed document search. A document must match every term.
type searchQuery []searchTerm

type searchTerm struct {
	text string // lowercase and without accents
	// prefix is the address range that text denotes. It is invalid if text denotes none.
	prefix  netip.Prefix
	partial bool // text may be the beginning of an address
}

func parseSearch(query string) searchQuery {
	var out searchQuery
	for word := range strings.FieldsSeq(foldCaseAndAccents(query)) {
		t := searchTerm{text: word}
		if a, err := netip.ParseAddr(word); err == nil {
			t.prefix = netip.PrefixFrom(a, a.BitLen())
		} else if t.prefix, err = netip.ParsePrefix(word); err != nil {
			t.prefix, t.partial = parsePartialAddress(word), strings.ContainsAny(word, ".:")
		}
		out = append(out, t)
	}
	return out
}

// parsePartialAddress parses the leading octets or groups of an address as a prefix, so that
// "203.0.113" becomes 203.0.113.0/24. It returns an invalid prefix for any other text.
func parsePartialAddress(text string) netip.Prefix {
	var p netip.Prefix
	text = strings.TrimRight(text, ".:*")
	if n := strings.Count(text, ".") + 1; n == 2 || n == 3 {
		p, _ = netip.ParsePrefix(fmt.Sprintf("%s%s/%d", text, strings.Repeat(".0", 4-n), 8*n))
	} else if n := strings.Count(text, ":") + 1; n > 1 {
		p, _ = netip.ParsePrefix(fmt.Sprintf("%s::/%d", text, 16*n))
	}
	return p
}

func (s searchQuery) matches(d inventory.Document) bool {
	c, _ := d.(*inventory.Customer)
	for _, t := range s {
		if !t.matchesText(d.Ref().Name) && (c == nil || !t.matchesCustomer(c)) {
			return false
		}
	}
	return true
}

func (t searchTerm) matchesCustomer(c *inventory.Customer) bool {
	return t.matchesText(c.Name) || slices.ContainsFunc(c.Official, t.matchesPrefix) || slices.ContainsFunc(c.Tags, t.matchesText) ||
		slices.ContainsFunc(c.Contacts, func(contact string) bool { return t.matchesText(contact) || t.matchesText(withoutSeparators(contact)) }) ||
		slices.ContainsFunc(c.Links, func(l inventory.Link) bool {
			return t.matchesPrefix(l.Prefix) || t.matchesText(l.PE) || t.matchesText(l.Interface)
		})
}

func (t searchTerm) matchesText(text string) bool {
	return strings.Contains(foldCaseAndAccents(text), t.text)
}

func (t searchTerm) matchesPrefix(p netip.Prefix) bool {
	return t.prefix.Overlaps(p) || t.partial && strings.HasPrefix(p.String(), t.text)
}

// withoutSeparators removes spaces, hyphens, slashes and parentheses from text, so that phone
// numbers can be searched by their digits.
func withoutSeparators(text string) string {
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune(" -/()", r) {
			return -1
		}
		return r
	}, text)
}

// foldCaseAndAccents returns text in lowercase and without accents.
func foldCaseAndAccents(text string) string {
	text = strings.ToLower(text)
	if !strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf }) {
		return text
	}
	var b strings.Builder
	for _, r := range norm.NFKD.String(text) {
		// Unicode does not decompose these letters.
		if i := slices.Index([]rune("ßæœøłđıþ’"), r); i >= 0 {
			b.WriteString([]string{"ss", "ae", "oe", "o", "l", "d", "i", "th", "'"}[i])
		} else if !unicode.Is(unicode.Mn, r) {
			b.WriteRune(unicode.ToLower(r))
		}
	}
	return b.String()
}
