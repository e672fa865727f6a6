package table

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/text/width"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/importer"
)

// This file reports the sheets, rows and columns that are not read. Subnets in them are an error,
// because they may be links, which would stay unprotected.

// subnetPattern matches an IPv4 address that is followed by a length, a mask or the end of a range,
// and an IPv6 address with a length or a second address. It also matches what is not valid, such as
// leading zeros, and subnets within other text.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var subnetPattern = spelling.Pattern(`(?:[0-9]{1,3}\.){3}[0-9]{1,3}(?:\s*/\s*[0-9]|\s+255\.|\s*[-–]\s*(?:[0-9]{1,3}\.){3})` +
	`|(?i:(?:[0-9a-f]::|(?:[0-9a-f]{1,4}:){7})[0-9a-f:]*\s*(?:/\s*[0-9]|[-–]\s*[0-9a-f]{1,4}:))`)

// mentionsSubnet reports whether text contains something that looks like a subnet or a range.
func mentionsSubnet(text string) bool {
	text = width.Fold.String(text)
	// The count spares most cells the regular expression.
	mayMatch := strings.Count(text, ".") >= 3 || strings.Count(text, ":") >= 2
	return mayMatch && subnetPattern().MatchString(text)
}

// reportUnreadSheet reports a sheet that is not read. The argument why gives the cause, and fix
// says how to have the sheet read.
func (r *reader) reportUnreadSheet(s sheet, why, fix string) {
	var has columnStats
	for _, row := range s.rows {
		for _, c := range row {
			has.add(c.text)
		}
	}
	fix += "; to leave it out, add --sheet " + shellWord(s.name+"=ignore")
	switch {
	case s.err != nil:
		r.Errorf(s.location(), "cannot search this sheet for subnets: %v; %s", s.err, fix)
	case has.mentions > 0, has.addresses > 0 && has.masks > 0:
		r.Errorf(s.location(), "this sheet has subnets but is not read, because %s; %s", why, fix)
	case has.addresses > 0:
		r.Guessf(importer.Unmapped, s.location(), "this sheet has addresses but is not read, because %s; %s", why, fix)
	case len(s.rows) > 0:
		r.Warnf(s.location(), "not read, because %s", why)
	}
}

// reportUnreadTable reports why t is not imported.
func (r *reader) reportUnreadTable(t table) {
	switch {
	case len(r.tables) == 0 && t.hasField(Official):
		r.Errorf(t.cellLocation(t.row, nil), "no column identifies the customer; export one, or choose one with --column TITLE=name")
	case t.ipam && len(t.columns) == 0:
		r.Errorf(t.cellLocation(t.row, nil), "the header row for this type of network is missing; export the file again")
	case len(r.tables) == 0:
		r.Errorf(t.location(), "no header row found; the first row needs titles for at least a customer and a prefix, "+
			"such as id;name;prefix;link or name;first;last")
	case t.name == "":
		// A text file has several tables only if it is an Infoblox export.
		r.Errorf(t.cellLocation(t.row, nil), "the networks under this header have too few known columns; map them with --column TITLE=FIELD")
	default:
		r.reportUnreadSheet(t.sheet, "no header row was found", "give it titles such as Customer and Link, or map its own with --column TITLE=link")
	}
}

// reportUnreadRows reports subnets in and above the header. A cell that is just a prefix is an
// error. A caption that mentions one, such as "Customers in 192.0.2.0/24", is left out as a guess.
func (r *reader) reportUnreadRows(t table) {
	if _, infoblox := infobloxType(t.rows[t.row]); infoblox {
		// In an Infoblox export, the preceding rows belong to tables of other network types.
		return
	}
	for i, row := range t.rows[:t.row+1] {
		n := slices.IndexFunc(row, func(c cell) bool {
			_, prefixErr := spelling.Prefix(c.text)
			_, addressErr := netip.ParseAddr(c.text)
			return prefixErr == nil && (addressErr != nil || i == t.row)
		})
		switch {
		case n >= 0 && i == t.row:
			r.Errorf(t.cellLocation(i, nil), "this row is used as the header, but has the prefix %s; insert a row of titles above it", row[n].text)
		case n >= 0:
			r.Errorf(t.cellLocation(i, nil), "this row has the prefix %s but is not read, because the header is in row %d; "+
				"give each table its own sheet, or delete the row", row[n].text, t.row+1)
		case slices.ContainsFunc(row, func(c cell) bool { return mentionsSubnet(c.text) }):
			r.Guessf(importer.SkippedValues, t.cellLocation(i, nil), "this row mentions a subnet, but is skipped as a caption")
		}
	}
}

// reportUnreadColumns reports the columns that are not imported, and the subnets in columns that
// are read as something else.
func (r *reader) reportUnreadColumns(t table) {
	var unread []string
	for i, has := range t.stats {
		c := column{index: i, title: cellAt(t.rows[t.row], i).text}
		place := t.cellLocation(t.row, &c)
		f := t.fieldAt(i)
		userMapped := slices.ContainsFunc(t.columns, func(c column) bool { return c.index == i && c.userMapped })
		// An export names the network around each prefix, which has a row of its own.
		namesParent := t.ipam && slices.Contains([]string{"parent", "mastersubnet"}, normalizeName(c.title))
		nextHasLengths := i+1 < len(t.stats) && t.stats[i+1].filled > 0 && t.stats[i+1].lengths == t.stats[i+1].filled
		switch {
		case f == Link && slices.Contains(t.columns, column{index: i, field: Link}):
			r.Guessf(importer.Unmapped, place, "this column is read as links, like the column before it; to confirm that, add %s", t.columnFlag(i, Link))
		case userMapped, namesParent, slices.Contains([]Field{Official, Link, Ignore}, f):
		case f != "" && has.mentions > 0:
			r.Errorf(place, "this column is read as %s, but has subnets; move them to a column for links or prefixes, "+
				"or add %s if they are only text", f, t.columnFlag(i, f))
		case f != "":
		case has.mentions > 0, has.addresses > 0 && (nextHasLengths || linkHintPattern().MatchString(c.title) || t.startsOtherRanges(c)):
			r.Errorf(place, "this column has subnets but is not read; add %s, or =official or =ignore", t.columnFlag(i, Link))
		case i == t.role, i == t.vrf, i == t.status, i == t.tenantGroupColumn():
		case has.addresses > 0:
			r.Guessf(importer.Unmapped, place, "this column has addresses and is not read; add %s, or =official or =link", t.columnFlag(i, Ignore))
		case c.title != "":
			unread = append(unread, c.location())
		}
	}
	if len(unread) > 0 {
		r.Warnf(t.sheet.location(), "not read: %s", strings.Join(unread, ", "))
	}
}

// startsOtherRanges reports whether c is titled as the first address of a range, and has an address
// outside the prefixes and links of its row. The range is then not just the hosts of one of them.
func (t table) startsOtherRanges(c column) bool {
	if f, _ := fieldForColumn(c.title, "", nil); f != First {
		return false
	}
	return slices.ContainsFunc(t.body, func(i int) bool {
		first, err := netip.ParseAddr(cellAt(t.rows[i], c.index).text)
		return err == nil && !t.rowContains(t.rows[i], first)
	})
}

// rowContains reports whether a prefix or link in row contains a.
func (t table) rowContains(row []cell, a netip.Addr) bool {
	for n, c := range t.columns {
		if c.field != Official && c.field != Link {
			continue
		}
		for _, text := range splitValues(cellAt(row, c.index).text) {
			if !strings.Contains(text, "/") {
				text += " " + t.maskFor(row, n)
			}
			if p, err := spelling.Prefix(text); err == nil && p.Contains(a) {
				return true
			}
		}
	}
	return false
}

// columnFlag returns the flag that maps the column with the given index, and no other, to f. It
// prefers the title, which stays right when columns are inserted. A title that is recognised by
// default or repeated may belong to other columns too.
func (t table) columnFlag(index int, f Field) string {
	const longestTitle = 40 // A longer title is tedious to type.
	titles := t.rows[t.row]
	name := strings.Join(strings.Fields(cellAt(titles, index).text), " ")
	_, recognised := fieldForColumn(name, "", nil)
	same := 0
	for _, c := range titles {
		if normalizeName(c.text) == normalizeName(name) {
			same++
		}
	}
	if normalizeName(name) == "" || len(name) > longestTitle || recognised || same > 1 {
		name = columnLetters(index)
		if t.name != "" {
			name = t.name + "!" + name
		}
	}
	return "--column " + shellWord(fmt.Sprintf("%s=%s", name, f))
}

// shellWord quotes s for a POSIX shell, if necessary.
func shellWord(s string) string {
	if !invalidNameCharsPattern().MatchString(strings.ReplaceAll(s, "=", "")) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
