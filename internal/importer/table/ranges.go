package table

import (
	"slices"
	"strings"
)

// joinRanges makes one column of ranges from each pair of columns with a first and a last address. A table that has prefixes too
// lists their hosts there, so the pair is not read unless the user asks for it.
func (t *table) joinRanges() {
	hasPrefixes := t.has(Mask) || slices.ContainsFunc(t.columns, func(c column) bool { return c.field == Official && t.content[c.index].subnets > 0 })
	hasAddresses := func(c *column) bool { return t.content[c.index].addresses > 0 && t.content[c.index].subnets == 0 }
	var first, last *column
	for n := range t.columns {
		c := &t.columns[n]
		switch {
		case !hasAddresses(c): // such as the start and end of a contract
		case c.field == First && !c.sure && t.fieldAt(c.index-1) == Link: // the two ends of that link
		case c.field == First, c.field == Official, c.field == Link:
			first = c
		case c.field == Last && (c.sure || !hasPrefixes):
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

func (t *table) joinRange(first, last *column) {
	if linkWord().MatchString(first.title) {
		first.field = Link
	} else if first.field == First {
		first.field = Official
	}
	last.field = Ignore
	for _, i := range t.body {
		from := at(t.rows[i], first.index).text
		to := at(t.rows[i], last.index).text
		repeatedTitle := from != "" && strings.HasSuffix(first.title, from)
		if !repeatedTitle && (!isNothing(from) || !isNothing(to)) {
			missing := max(first.index+1-len(t.rows[i]), 0)
			t.rows[i] = append(t.rows[i], make([]cell, missing)...)
			t.rows[i][first.index].text = from + "-" + to
		}
	}
}
