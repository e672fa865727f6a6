package table

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/internal/importer"
)

// content is what the cells of a column hold, as numbers of cells.
type content struct {
	filled    int
	addresses int // with or without a prefix length
	subnets   int // with a prefix length or mask
	small     int // only subnets up to a /29 or /64
	lengths   int // a prefix length or mask, and nothing else
}

// survey returns the content of each column.
func (t table) survey() []content {
	width := len(t.rows[t.row])
	for _, c := range t.columns {
		width = max(width, c.index+1)
	}
	for _, i := range t.body {
		width = max(width, len(t.rows[i]))
	}
	out := make([]content, width)
	for _, i := range t.body {
		for n, c := range t.rows[i] {
			if !isNothing(c.text) && c.text != at(t.rows[t.row], n).text {
				out[n].add(c.text)
			}
		}
	}
	return out
}

func (c *content) add(text string) {
	if c.filled++; isLength(text) {
		c.lengths++
		return
	}
	address := false
	subnet := false
	small := true
	for word := range strings.FieldsFuncSeq(text, func(c rune) bool { return !strings.ContainsRune("0123456789abcdefABCDEF.:/", c) }) {
		host, _, slash := strings.Cut(word, "/")
		maskFollowsAddress := address && (host == "" || strings.HasPrefix(host, "255."))
		subnet = subnet || maskFollowsAddress
		if !strings.ContainsAny(host, ".:") {
			continue
		}
		if _, err := netip.ParseAddr(host); err == nil {
			p, _ := netip.ParsePrefix(word) // an invalid one is not narrow
			address = true
			subnet = subnet || slash
			small = small && importer.Narrow(p, 29, 64)
		}
	}
	if address {
		c.addresses++
	}
	if subnet {
		c.subnets++
	}
	if subnet && small {
		c.small++
	}
}

// isLength reports whether a text could be the length or the mask of a customer's prefix.
func isLength(text string) bool {
	if len(text) > 4 {
		return strings.HasPrefix(text, "255.") && strings.Count(text, ".") == 3
	}
	n, err := strconv.Atoi(strings.TrimPrefix(text, "/"))
	return err == nil && n >= 8 && n <= 128
}

// fieldAt returns the field of a column, or "" if it is not read.
func (t table) fieldAt(index int) Field {
	if n := slices.IndexFunc(t.columns, func(c column) bool { return c.index == index }); n >= 0 {
		return t.columns[n].field
	}
	return ""
}

func (t table) has(f Field) bool {
	return slices.ContainsFunc(t.columns, func(c column) bool { return c.field == f })
}

// refine corrects by their content what the titles say about columns.
func (t *table) refine(mapped map[string]Field) {
	t.content = t.survey()
	anyAddress := slices.ContainsFunc(t.columns, func(c column) bool { return t.content[c.index].addresses > 0 })
	// Drop columns of postal addresses, which are titled "Address" but hold no IP address.
	t.columns = slices.DeleteFunc(t.columns, func(c column) bool {
		title := flat(at(t.rows[t.row], c.index).text)
		addressTitle := slices.Contains([]string{"address", "addresses", "adressen"}, title)
		looksPostal := addressTitle && t.content[c.index].addresses == 0
		return anyAddress && !c.sure && looksPostal
	})
	for n, c := range t.columns {
		// A column with a title such as "CIDR" may hold only the prefix lengths.
		has := t.content[c.index]
		onlyLengths := has.filled > 0 && has.lengths == has.filled
		if c.field == Official && anyAddress && onlyLengths {
			t.columns[n].field = Mask
		}
	}
	for i, has := range t.content {
		if at(t.rows[t.row], i).text != "" || t.fieldAt(i) != "" {
			continue
		}
		if f, ok := mapped[letters(i)]; ok {
			t.columns = append(t.columns, column{index: i, field: f, sure: true})
		} else if t.fieldAt(i-1) == Link && has.filled > 0 && has.small == has.filled { // under a merged title
			t.columns = append(t.columns, column{index: i, field: Link})
		}
	}
	slices.SortFunc(t.columns, func(a, b column) int { return cmp.Compare(a.index, b.index) })
	t.joinRanges()
	t.detectExport()
}

// lengthColumn returns an unread column that seems to have the length of an address in a row: one right after official prefixes, or one by
// which the address begins a subnet. Nil: there is none.
func (t table) lengthColumn(row []cell, address string) *column {
	for i, has := range t.content {
		if has.filled == 0 || has.lengths != has.filled || t.fieldAt(i) != "" {
			continue
		}
		p, err := spelling.Prefix(address + " " + at(row, i).text)
		startsSubnet := err == nil && p == p.Masked() && !p.IsSingleIP()
		if t.fieldAt(i-1) == Official || startsSubnet {
			return &column{index: i, title: at(t.rows[t.row], i).text}
		}
	}
	return nil
}

// rowsLeft names the prefixes in the header row and above it, which are not read.
func (r *reader) rowsLeft(t table) {
	if _, infoblox := infobloxType(t.rows[t.row]); infoblox { // other types of networks precede it
		return
	}
	for i, row := range t.rows[:t.row+1] {
		n := slices.IndexFunc(row, func(c cell) bool { _, err := netip.ParsePrefix(c.text); return err == nil })
		if n < 0 && i == t.row {
			n = slices.IndexFunc(row, func(c cell) bool { _, err := netip.ParseAddr(c.text); return err == nil })
		}
		switch {
		case n < 0:
		case i == t.row:
			r.Refuse(t.cellPlace(i, nil), "is taken for the titles of the columns, but has the prefix %s; insert a row with titles above it", row[n].text)
		default:
			r.Doubt(t.cellPlace(i, nil), "has the prefix %s and is not read, since the titles are in row %d; give each table its own sheet", row[n].text, t.row+1)
		}
	}
}

// columnsLeft names the columns that are not read. Subnets without a title are an error: they may be links that slipped out of their column.
func (r *reader) columnsLeft(t table) {
	var left []string
	for i, has := range t.content {
		c := column{index: i, title: at(t.rows[t.row], i).text}
		switch f := t.fieldAt(i); {
		case f == Link && slices.Contains(t.columns, column{index: i, field: Link}):
			r.Doubt(t.cellPlace(t.row, &c), "is read as links, like the column before it")
		case f != "", i == t.role, i == t.vrf, i == t.status:
		case c.title == "" && has.subnets > 0:
			r.Refuse(t.cellPlace(t.row, &c), "has subnets; give it a title, or add --column %s=link, =official or =ignore", letters(i))
		case has.addresses > 0:
			r.Doubt(t.cellPlace(t.row, &c), "has addresses and is not read; if they are official prefixes or links, add --column %s=official or =link", letters(i))
		case c.title != "":
			left = append(left, c.place())
		}
	}
	if len(left) > 0 {
		r.Doubt(t.sheet.place(), "not read: %s", strings.Join(left, ", "))
	}
}

// mask returns the length or mask for a column of official prefixes: the next one to its right, or else the first.
func (t table) mask(row []cell, of int) string {
	for _, c := range t.columns[of:] {
		if text := at(row, c.index).text; c.field == Mask && !isNothing(text) {
			return text
		}
	}
	text, _ := t.get(row, Mask)
	return text
}
