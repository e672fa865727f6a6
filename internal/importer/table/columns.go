package table

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/importer"
)

// columnStats counts the cells of a column by the kind of value that they contain.
type columnStats struct {
	filled int
	// addresses counts the cells with an IP address, with or without a prefix length.
	addresses int
	// subnets counts the cells with an address and a prefix length or mask.
	subnets int
	// small counts the cells whose subnets are all no wider than a /29 or /64.
	small int
	// lengths counts the cells that hold only a prefix length or mask.
	lengths int
	// masks counts the cells that hold only a netmask.
	masks int
	// mentions counts the cells that contain a subnet or a range anywhere, valid or not.
	mentions int
}

// surveyColumns returns the statistics of each column. It ignores blank cells and cells that repeat
// the column title.
func (t table) surveyColumns() []columnStats {
	width := len(t.rows[t.row])
	for _, c := range t.columns {
		width = max(width, c.index+1)
	}
	for _, i := range t.body {
		width = max(width, len(t.rows[i]))
	}
	out := make([]columnStats, width)
	for _, i := range t.body {
		for n, c := range t.rows[i] {
			if !isBlank(c.text) && c.text != cellAt(t.rows[t.row], n).text {
				out[n].add(c.text)
			}
		}
	}
	return out
}

func (c *columnStats) add(text string) {
	c.filled++
	if mentionsSubnet(text) {
		c.mentions++
	}
	if isLengthOrMask(text) {
		c.lengths++
		if strings.Contains(text, ".") {
			c.masks++
		}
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
			p, _ := netip.ParsePrefix(word) // IsNoWiderThan returns false for an invalid prefix.
			address = true
			subnet = subnet || slash
			small = small && importer.IsNoWiderThan(p, 29, 64)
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

// isLengthOrMask reports whether text could be the prefix length or the netmask of a customer's
// prefix.
func isLengthOrMask(text string) bool {
	if len(text) > 4 {
		return strings.HasPrefix(text, "255.") && strings.Count(text, ".") == 3
	}
	n, err := strconv.Atoi(strings.TrimPrefix(text, "/"))
	return err == nil && n >= 8 && n <= 128
}

// fieldAt returns the field of the column with the given index, or "" if the column is not read.
func (t table) fieldAt(index int) Field {
	if n := slices.IndexFunc(t.columns, func(c column) bool { return c.index == index }); n >= 0 {
		return t.columns[n].field
	}
	return ""
}

func (t table) hasField(f Field) bool {
	return slices.ContainsFunc(t.columns, func(c column) bool { return c.field == f })
}

// refineColumns uses the cell contents to correct the fields that were derived from the column
// titles. It also joins range columns and detects IPAM exports.
func (t *table) refineColumns(mapped map[string]Field) {
	t.stats = t.surveyColumns()
	anyAddress := slices.ContainsFunc(t.columns, func(c column) bool { return t.stats[c.index].addresses > 0 })
	// Drop columns of postal addresses, which are titled "Address" but hold no IP address.
	t.columns = slices.DeleteFunc(t.columns, func(c column) bool {
		title := normalizeName(cellAt(t.rows[t.row], c.index).text)
		addressTitle := slices.Contains([]string{"address", "addresses", "adressen"}, title)
		looksPostal := addressTitle && t.stats[c.index].addresses == 0
		return anyAddress && !c.userMapped && looksPostal
	})
	for n, c := range t.columns {
		// A column with a title such as "CIDR" may hold only the prefix lengths.
		has := t.stats[c.index]
		onlyLengths := has.filled > 0 && has.lengths == has.filled
		if c.field == Official && anyAddress && onlyLengths {
			t.columns[n].field = Mask
		}
	}
	for i, has := range t.stats {
		if cellAt(t.rows[t.row], i).text != "" || t.fieldAt(i) != "" {
			continue
		}
		if f, ok := mapped[columnLetters(i)]; ok {
			t.columns = append(t.columns, column{index: i, field: f, userMapped: true})
		} else if t.fieldAt(i-1) == Link && has.filled > 0 && has.small == has.filled {
			// The column shares a merged title cell with the link column to its left.
			t.columns = append(t.columns, column{index: i, field: Link})
		}
	}
	slices.SortFunc(t.columns, func(a, b column) int { return cmp.Compare(a.index, b.index) })
	t.joinRanges()
	t.detectIPAMExport()
}

// lengthColumn returns a column that is not imported but appears to hold the prefix length for the
// given address, or nil if there is none. The column must contain only lengths. In addition, it
// must directly follow a column of official prefixes, or the address must be the start of a subnet
// with the length in this row.
func (t table) lengthColumn(row []cell, address string) *column {
	for i, has := range t.stats {
		if has.filled == 0 || has.lengths != has.filled || t.fieldAt(i) != "" {
			continue
		}
		p, err := spelling.Prefix(address + " " + cellAt(row, i).text)
		startsSubnet := err == nil && p == p.Masked() && !p.IsSingleIP()
		if t.fieldAt(i-1) == Official || startsSubnet {
			return &column{index: i, title: cellAt(t.rows[t.row], i).text}
		}
	}
	return nil
}

// maskFor returns the prefix length or mask in row that belongs to t.columns[position]. It uses the
// nearest non-blank mask column to the right, or else the first one in the row.
func (t table) maskFor(row []cell, position int) string {
	for _, c := range t.columns[position:] {
		if text := cellAt(row, c.index).text; c.field == Mask && !isBlank(text) {
			return text
		}
	}
	text, _ := t.firstValue(row, Mask)
	return text
}
