package table

import (
	"slices"
	"strings"
)

// joinRanges merges each pair of first-address and last-address columns into one column of ranges.
// If the table also has prefixes, such a pair merely lists the host range of each prefix. The pair
// is then ignored, unless the user has mapped it to fields.
func (t *table) joinRanges() {
	hasPrefixes := t.hasField(Mask) || slices.ContainsFunc(t.columns, func(c column) bool { return c.field == Official && t.stats[c.index].subnets > 0 })
	hasAddresses := func(c *column) bool { return t.stats[c.index].addresses > 0 && t.stats[c.index].subnets == 0 }
	var first, last *column
	for n := range t.columns {
		c := &t.columns[n]
		switch {
		case !hasAddresses(c):
			// The column holds other data, such as the start or end date of a contract.
		case c.field == First && !c.userMapped && t.fieldAt(c.index-1) == Link:
			// The pair lists the two ends of the link in the preceding column.
		case c.field == First, c.field == Official, c.field == Link:
			first = c
		case c.field == Last && (c.userMapped || !hasPrefixes):
			last = c
		}
		if first != nil && last != nil {
			t.joinRange(first, last)
			first = nil
			last = nil
		}
	}
	t.columns = slices.DeleteFunc(t.columns, func(c column) bool { return c.field == First || c.field == Last })
}

// joinRange merges two columns that hold the first and the last address of a range. It rewrites the
// cells of the first column as "FIRST-LAST", and marks the other column as ignored.
func (t *table) joinRange(first, last *column) {
	if linkHintPattern().MatchString(first.title) {
		first.field = Link
	} else if first.field == First {
		first.field = Official
	}
	last.field = Ignore
	for _, i := range t.body {
		from := cellAt(t.rows[i], first.index).text
		to := cellAt(t.rows[i], last.index).text
		repeatedTitle := from != "" && strings.HasSuffix(first.title, from)
		if !repeatedTitle && (!isBlank(from) || !isBlank(to)) {
			missing := max(first.index+1-len(t.rows[i]), 0)
			t.rows[i] = append(t.rows[i], make([]cell, missing)...)
			t.rows[i][first.index].text = from + "-" + to
		}
	}
}
