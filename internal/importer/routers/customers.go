package routers

import (
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"github.com/gaissmai/bart"
	"go4.org/netipx"

	"github.com/tidegate/tidegate/internal/importer"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// customerIndex indexes the existing inventory documents, to find customers by prefix, AS number
// and name.
type customerIndex struct {
	official       *bart.Table[string]
	links          *bart.Table[string]
	protected      *netipx.IPSet
	customersByASN map[uint32][]string // customer IDs by AS number
	parent         map[string]string
	phrases        map[string][]phrase // keyed by their first word
}

// phrase is a customer's ID, name or AS tag, split into lowercase words.
type phrase struct {
	words []string
	id    string
}

func newCustomerIndex(known []*pb.Document) *customerIndex {
	c := &customerIndex{
		official: &bart.Table[string]{}, links: &bart.Table[string]{}, protected: importer.ProtectedAddresses(known, func(*pb.ProtectedBlock) bool { return true }),
		customersByASN: map[uint32][]string{}, parent: map[string]string{}, phrases: map[string][]phrase{},
	}
	for _, d := range known {
		n := d.GetCustomer()
		if n == nil {
			continue
		}
		id := n.GetId()
		c.parent[id] = n.GetWithin()
		for _, text := range n.GetOfficial() {
			if p, err := netip.ParsePrefix(text); err == nil {
				c.official.Insert(p.Masked(), id)
			}
		}
		for _, l := range n.GetLinks() {
			if p, err := netip.ParsePrefix(l.GetPrefix()); err == nil {
				c.links.Insert(p.Masked(), id)
			}
		}
		names := []string{id, n.GetName()}
		for _, as := range importer.ASNs(n) {
			c.customersByASN[as] = append(c.customersByASN[as], id)
			names = append(names, importer.ASTag(as))
		}
		for _, name := range names {
			if w := lowercaseWords(name); isDistinctive(w) {
				c.phrases[w[0]] = append(c.phrases[w[0]], phrase{w, id})
			}
		}
	}
	return c
}

// isDistinctive reports whether the words are specific enough to search for in descriptions. It
// rejects short strings that occur there anyway, such as "ge" or "1000".
func isDistinctive(w []string) bool {
	text := strings.Join(w, "")
	return len(text) >= 5 || len(text) >= 3 && strings.IndexFunc(text, unicode.IsLetter) >= 0
}

// lowercaseWords splits text into lowercase words that consist of letters and digits.
func lowercaseWords(text string) []string {
	return strings.FieldsFunc(strings.ToLower(text), func(c rune) bool { return !unicode.IsLetter(c) && !unicode.IsDigit(c) })
}

// addNamedCustomers finds the customers that text mentions, and maps each one's ID in the map out
// to the argument where, which describes the place of the mention. A name inside a longer customer
// name does not count, such as University in University Hospital.
func (c *customerIndex) addNamedCustomers(out map[string]string, where, text string) {
	w := lowercaseWords(text)
	type match struct {
		from, to int
		id       string
	}
	var found []match
	for n := range w {
		for _, p := range c.phrases[w[n]] {
			if n+len(p.words) <= len(w) && slices.Equal(w[n:n+len(p.words)], p.words) {
				found = append(found, match{n, n + len(p.words), p.id})
			}
		}
	}
	for _, m := range found {
		inLongerName := slices.ContainsFunc(found, func(o match) bool { return o.from <= m.from && o.to >= m.to && o.to-o.from > m.to-m.from })
		if !inLongerName && out[m.id] == "" {
			out[m.id] = where
		}
	}
}
