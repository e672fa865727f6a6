// Package table imports customers from spreadsheets, saved as .xlsx workbooks or as delimited text
// in any common encoding. The "tidegate import" command calls Read, which finds the header of each
// table, maps its columns to Fields and fills an importer.Collection.
//
// Unambiguous values are imported. Other values are reported with their sheet, row and column, and
// with advice on how to correct them.
package table

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"go4.org/netipx"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/internal/userinput"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Read parses a spreadsheet file and returns a Collection for the named source. It recognises
// columns by their common titles. mapped assigns fields to further titles or to column letters, and
// takes precedence.
func Read(source string, data []byte, mapped map[string]Field) (*importer.Collection, error) {
	sheets, legacy, err := read(data, mapped)
	if err != nil {
		return nil, err
	}
	r := reader{
		names: map[string][]string{}, ids: map[string]string{}, stated: map[string]bool{}, seen: map[fact]bool{},
		left: map[string][]netip.Prefix{}, capacities: map[string]flowspec.BytesPerSecond{},
	}
	var fields []string
	found := map[string]bool{}
	var hidden []sheet
	for _, s := range sheets {
		if s.hidden {
			hidden = append(hidden, s)
			continue
		}
		r.addSheet(s, mapped)
	}
	for _, t := range slices.Concat(r.tables, r.unread) {
		for _, c := range t.columns {
			found[flat(c.title)] = true
			found[flat(at(t.rows[t.row], c.index).text)] = true
			found[letters(c.index)] = true
		}
	}
	for _, t := range r.tables {
		for _, c := range t.columns {
			fields = append(fields, map[Field]string{Link: "links", ASN: "tags"}[c.field], string(c.field))
		}
	}
	r.Collection = importer.New(source, fields...)
	for name, f := range mapped {
		if !found[flat(name)] && !found[name] {
			r.Refuse("", "there is no column %q for %s; write its title as it stands in the table, or its letter", name, f)
		}
	}
	if legacy {
		r.Doubt("", "the file is not UTF-8 and was read as Windows-1252: check letters with accents")
	}
	for _, s := range hidden {
		r.Doubt(s.place(), "is hidden, and not read; if links or customers are there, show it and save the file again")
	}
	for _, t := range r.unread {
		r.explain(t)
	}
	for _, t := range r.tables {
		r.register(t)
	}
	for _, t := range r.tables {
		r.table(t)
	}
	for _, why := range slices.Sorted(maps.Keys(r.left)) {
		r.Doubt("", "not imported, %s: %s", why, reason.List(r.left[why], netip.Prefix.String))
	}
	return r.Collection, nil
}

// addSheet finds the tables in s, and appends each to r.tables if it can be imported, or else to
// r.unread.
func (r *reader) addSheet(s sheet, mapped map[string]Field) {
	all := tablesOf(s, mapped)
	if len(all) == 0 {
		r.unread = append(r.unread, table{sheet: s})
	}
	// One table of an export may lack a customer column and still contain links, so it is enough
	// that any table qualifies.
	named := false
	for n := range all {
		all[n].refine(mapped)
		identifiesCustomer := all[n].has(ID) || all[n].has(Name)
		named = named || identifiesCustomer || all[n].has(Link)
	}
	for _, t := range all {
		if named && len(t.columns) > 1 {
			r.tables = append(r.tables, t)
		} else {
			r.unread = append(r.unread, t)
		}
	}
}

// reportUnreadTable reports why t is not imported. The finding is an error if the file has no
// importable table, or if t is part of an Infoblox export and lacks its header. Otherwise it is a
// warning.
func (r *reader) explain(t table) {
	switch {
	case len(r.tables) == 0 && t.has(Official):
		r.Refuse(t.cellPlace(t.row, nil), "no column names the customer; export one, or choose one by --column TITLE=name")
	case t.ipam && len(t.columns) == 0:
		r.Refuse(t.cellPlace(t.row, nil), "no header row names the columns of this type of network; export the file again")
	case len(r.tables) == 0:
		r.Refuse(t.place(), "no row has the names of the columns; the first row needs at least a customer and a prefix, such as id;name;prefix;link or name;first;last")
	case len(t.rows) > 0:
		r.Doubt(t.place(), "not read, since no row has the names of its columns")
	}
}

func (s sheet) place() string {
	if s.name == "" {
		return ""
	}
	return fmt.Sprintf("sheet %q", s.name)
}

// table is a sheet, or part of one, with its recognised header and its data rows.
type table struct {
	sheet
	header
	export
	body    []int     // indexes of the data rows
	content []content // statistics by column index
}

// forEachRow calls f for each data row of t. It stops early if the collection is full.
func (r *reader) each(t table, f func(i int, row []cell)) {
	for _, i := range t.body {
		if r.Full() {
			return
		}
		f(i, t.rows[i])
	}
}

// cellLocation returns the sheet and row for use in messages, followed by the column if c is not
// nil.
func (t table) cellPlace(row int, c *column) string {
	out := strings.TrimPrefix(fmt.Sprintf("%s, row %d", t.sheet.place(), row+1), ", ")
	if c != nil {
		out += ", " + c.place()
	}
	return out
}

// firstValue returns the first non-blank value of field f in row, and its column. The column is nil
// if there is no such value.
func (t table) get(row []cell, f Field) (string, *column) {
	for i, c := range t.columns {
		if text := at(row, c.index).text; c.field == f && !isNothing(text) {
			return text, &t.columns[i]
		}
	}
	return "", nil
}

// isBlank reports whether s is empty or a placeholder such as "-" or "n/a".
func isNothing(s string) bool {
	return slices.Contains([]string{"", "-", "–", "—", "n/a", "N/A", "none", "null", "#N/A", "#NV"}, s)
}

// reader converts the tables of one file into an importer.Collection.
type reader struct {
	*importer.Collection
	tables []table
	unread []table
	names  map[string][]string // customer IDs by normalized name
	ids    map[string]string   // original text of each customer ID
	stated map[string]bool     // IDs that appear in an ID column

	seen       map[fact]bool
	left       map[string][]netip.Prefix // skipped prefixes by reason
	capacities map[string]flowspec.BytesPerSecond
	// decimalMark is the decimal mark of the table that is being imported.
	decimalMark importer.DecimalMark
}

// fieldValue identifies one value of one field of a customer.
type fact struct {
	id    string
	field Field
	value string
}

// markSeen records a value of a customer's field and reports whether it is new. If the file exceeds
// maxValues, it records an error and returns false.
func (r *reader) first(id string, f Field, value string) bool {
	switch {
	case r.seen[fact{id, f, value}]:
		return false
	case len(r.seen) >= maxValues:
		r.Refuse("customer "+id, "%v", overLimit(maxValues, "names, tags and contacts"))
		return false
	}
	r.seen[fact{id, f, value}] = true
	return true
}

// registerIDs records the customers in t that have an explicit ID, so that other rows can refer to
// them by ID or by name.
func (r *reader) register(t table) {
	r.each(t, func(i int, row []cell) {
		id, column := t.get(row, ID)
		if column == nil {
			return
		}
		id = r.id(id, t.cellPlace(i, column))
		r.stated[id] = true
		if name, _ := t.get(row, Name); name != "" && r.first(id, Name, flat(name)) {
			if same := r.names[flat(name)]; len(same) == 1 {
				r.Doubt(t.cellPlace(i, column), "%q has several ids (%s, %s), and each becomes a customer; if the ids number the rows, add --column %s=ignore",
					spelling.Short(name), same[0], id, letters(column.index))
			}
			r.names[flat(name)] = append(r.names[flat(name)], id)
		}
	})
}

// scientificNotationPattern matches numbers that a spreadsheet has shortened to scientific
// notation. zeroDecimalsPattern matches integers to which it has appended zero decimals.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	rounded = spelling.Pattern(`^[0-9][.,]?[0-9]*[eE]\+?[0-9]+$`)
	whole   = spelling.Pattern(`^([0-9]+)[.,]0+$`)
	// thousandsCommaPattern matches a comma that may be a thousands separator.
	thousands = spelling.Pattern(`(?:^|[^0-9])[0-9]{1,3},[0-9]{3}(?:$|[^0-9])`)
	foreign   = spelling.Pattern(`[^A-Za-z0-9._-]+`)
)

// makeID converts text to a customer ID. It records an error if the result is invalid, or if a
// different text has produced the same ID.
func (r *reader) id(text, place string) string {
	if m := whole().FindStringSubmatch(text); m != nil {
		text = m[1]
	}
	out := text
	if !inventory.IsName(out) {
		out = strings.Trim(foreign().ReplaceAllString(plainLetters(text), "-"), "-._")
	}
	switch before := r.ids[out]; {
	case !inventory.IsName(out):
		r.Refuse(place, "%q cannot be the id of a customer; write at most 64 letters, digits, dots, dashes and underscores", spelling.Short(text))
	case before == "":
		r.ids[out] = text
	case before != text:
		r.Refuse(place, "%q and %q would both be the customer %s; write an id for each", spelling.Short(text), spelling.Short(before), out)
		// Remember the new text, so that the collision is not reported again for each row.
		r.ids[out] = text
	}
	return out
}

// resolveCustomer returns the ID of the customer that row refers to by ID or by name, and sets the
// customer's name if it has none. It returns an empty string if the row identifies no customer.
func (r *reader) customer(t table, i int, row []cell) string {
	id, idColumn := t.get(row, ID)
	name, nameColumn := t.get(row, Name)
	switch {
	case idColumn != nil:
		place := t.cellPlace(i, idColumn)
		if at(row, idColumn.index).date || rounded().MatchString(id) {
			r.Refuse(place, "the spreadsheet made %q of what was typed; format the column as text, and type the id again", id)
			return ""
		}
		id = r.id(id, place)
	case nameColumn != nil:
		switch same := r.names[flat(name)]; {
		case r.stated[name]:
			return name // A table of links may hold customer IDs in its name column.
		case len(same) > 1:
			r.Refuse(t.cellPlace(i, nameColumn), "%s have the name %q; write the id of one", strings.Join(same[:2], " and "), spelling.Short(name))
			return ""
		case len(same) == 1:
			return same[0]
		}
		id = r.id(strings.ToLower(plainLetters(name)), t.cellPlace(i, nameColumn))
	default:
		return ""
	}
	if name != "" && r.Customer(id).GetName() == "" {
		r.Customer(id).Name = strings.Join(strings.Fields(name), " ")
	}
	return id
}

// importTable imports the data rows of t. Outside IPAM exports, a row without a customer continues
// the customer of the row directly above it.
func (r *reader) table(t table) {
	unsure := slices.ContainsFunc(t.columns, func(c column) bool {
		return c.field == Official && !c.sure && !strings.HasPrefix(flat(c.title), "official")
	})
	hasRouterColumn := t.has(PE) || t.has(Interface)
	if unsure && !t.has(Link) && hasRouterColumn {
		r.Refuse(t.cellPlace(t.row, nil), "there is a column for a router or an interface, and none for links; if the prefixes are links, name their column Link, else name it Official")
		return
	}
	r.rowsLeft(t)
	r.columnsLeft(t)
	r.decimalMark = importer.DecimalMarkOf(t.typedCapacities())
	last, lastRow := "", -2
	r.each(t, func(i int, row []cell) {
		_, official := t.get(row, Official)
		_, link := t.get(row, Link)
		if r.skip(t, i, official != nil || link != nil) {
			return
		}
		id := r.customer(t, i, row)
		if id == "" && official == nil && link == nil {
			return
		}
		followsCustomerRow := last != "" && lastRow == i-1
		if id == "" && followsCustomerRow && !t.ipam {
			id = last
			r.Doubt(t.cellPlace(i, nil), "names no customer, and is taken for one more row of %s", id)
		}
		if id == "" && official != nil && !t.ipam {
			r.Refuse(t.cellPlace(i, official), "it is not said whose prefix this is; write the customer into the row")
			return
		}
		last, lastRow = id, i
		r.row(t, i, row, id)
	})
}

// shouldSkipRow reports whether row i is a repeated header, a note or a phpIPAM folder. It records
// a warning for a note.
func (r *reader) skip(t table, i int, hasPrefix bool) bool {
	row := t.rows[i]
	filled := 0
	for _, c := range row {
		if c.text != "" {
			filled++
		}
	}
	hasPrefixColumn := t.has(Official) || t.has(Link)
	if filled == 1 && !hasPrefix && hasPrefixColumn {
		r.Doubt(t.cellPlace(i, nil), "taken for a note: %q", spelling.Short(row[len(row)-1].text))
		return true
	}
	prefix, _ := t.get(row, Official)
	return strings.HasSuffix(prefix, " (folder)") ||
		filled > 1 && !slices.ContainsFunc(t.columns, func(c column) bool { return !strings.HasSuffix(c.title, at(row, c.index).text) })
}

// importRow adds the prefixes, links and other attributes in row to the customer id, which may be
// empty.
func (r *reader) row(t table, i int, row []cell, id string) {
	l := &pb.Link{}
	l.Pe, _ = t.get(row, PE)
	l.State, _ = t.get(row, State)
	if port, c := t.get(row, Interface); c != nil {
		if at(row, c.index).date {
			r.Doubt(t.cellPlace(i, c), "the spreadsheet took the interface for a date (%s), and it is left out; format the column as text, and type it again", port)
		} else {
			l.Interface = port
		}
	}
	for j := range t.columns {
		c := &t.columns[j]
		value := at(row, c.index)
		if isNothing(value.text) && !strings.HasPrefix(value.text, "#") {
			continue
		}
		switch place := t.cellPlace(i, c); {
		case c.field == Capacity && id != "":
			r.capacity(id, c, value, place)
		case c.field != Official && c.field != Link:
			if id != "" {
				r.property(id, c, value.text, place)
			}
		case strings.HasPrefix(value.text, "#"):
			r.Refuse(place, "the spreadsheet shows the error %s here; correct the formula", spelling.Short(value.text))
		case c.field == Link: // A mask column applies only to official prefixes, not to links.
			for _, p := range r.prefixes(value, "", Link, place) {
				r.Link(id, p, l, place)
			}
		case t.mask(row, j) == "" && !strings.ContainsAny(value.text, "/ -") && t.lengthColumn(row, value.text) != nil:
			lengths := t.lengthColumn(row, value.text)
			r.Refuse(place, "%s has no length; if %s has it, add --column %s=mask, or else =ignore", spelling.Short(value.text), lengths.place(), letters(lengths.index))
		default:
			for _, p := range r.prefixes(value, t.mask(row, j), Official, place) {
				r.classify(t, row, c, id, p, l, place)
			}
		}
	}
}

// addProperty adds the contacts, tags, AS numbers or enclosing customer in a cell to the customer
// id. It ignores other fields.
func (r *reader) property(id string, c *column, text, place string) {
	switch c.field {
	case Contacts:
		// Parse the whole cell before splitting it, because a quoted display name may contain a
		// comma.
		whole := strings.Join(userinput.Contacts([]string{text}), ",")
		for _, s := range userinput.Contacts(pieces(whole)) {
			if !r.first(id, Contacts, s) {
				continue
			}
			if d := (&inventory.Customer{ID: "x", Contacts: []string{s}}); len(d.Validate()) > 0 {
				r.Doubt(place, "%q is neither a mail address nor a telephone number, and is left out", spelling.Short(s))
			} else {
				r.Customer(id).Contacts = append(r.Customer(id).GetContacts(), s)
			}
		}
	case Tags:
		for _, s := range pieces(text) {
			r.tag(id, strings.Trim(foreign().ReplaceAllString(plainLetters(s), "-"), "-._"))
		}
	case ASN:
		if thousands().MatchString(text) {
			r.Refuse(place, "%q may be one AS number or several; leave out the comma, or write a space after it", spelling.Short(text))
			return
		}
		for _, s := range pieces(withoutDecimals(text)) {
			if asn, err := spelling.ASN(withoutDecimals(s)); err != nil {
				r.Refuse(place, "%v", err)
			} else {
				r.tag(id, importer.ASTag(asn))
			}
		}
	case Within:
		if same := r.names[flat(text)]; len(same) == 1 && !r.stated[text] {
			text = same[0]
		}
		r.Customer(id).Within = text
	case ID, Name, Official, Link, Mask, First, Last, PE, Interface, State, Capacity, Ignore:
	}
}

// withoutDecimals removes the zero decimals that a spreadsheet appends to an AS number. It leaves a
// value such as "65.000" unchanged, because the dot may be a thousands separator.
func withoutDecimals(text string) string {
	if strings.HasSuffix(text, ".000") && len(text) <= len("999.000") {
		return text
	}
	return whole().ReplaceAllString(text, "$1")
}

// capacityTexts returns the values of the capacity columns, for inferring the decimal mark. It
// omits fractions that the workbook stores as numbers, because they always use a decimal point.
func (t table) typedCapacities() (texts []string) {
	for _, c := range t.columns {
		if c.field != Capacity {
			continue
		}
		for _, i := range t.body {
			if value := at(t.rows[i], c.index); !value.fraction {
				texts = append(texts, value.text)
			}
		}
	}
	return texts
}

// setCapacity parses a cell and sets the customer's capacity. If a customer has several values it
// keeps the largest instead of their sum, because they may describe a primary and a backup link.
func (r *reader) capacity(id string, c *column, value cell, place string) {
	mark := r.decimalMark
	if value.fraction {
		mark = "."
	}
	rate, err := importer.Capacity(value.text, c.title, mark)
	switch before := r.capacities[id]; {
	case err != nil && c.sure:
		r.Refuse(place, "%v", err)
	case err != nil:
		r.Doubt(place, "left out: %v", err)
	case rate > 0:
		if before > 0 && before != rate {
			r.Doubt(place, "%s has the capacities %s and %s; the larger one counts", id, before, rate)
		}
		r.capacities[id] = max(before, rate)
		r.Customer(id).Capacity = r.capacities[id].String()
	}
}

func (r *reader) tag(id, tag string) {
	if n := r.Customer(id); tag != "" && r.first(id, Tags, tag) {
		n.Tags = append(n.Tags, tag)
	}
}

// splitValues splits a cell at commas, semicolons, vertical bars, tabs and line breaks, and returns
// the non-empty trimmed values.
func pieces(text string) []string {
	var out []string
	for s := range strings.FieldsFuncSeq(text, func(c rune) bool { return strings.ContainsRune(",;|\n\t", c) }) {
		if s = strings.TrimSpace(s); s != "" {
			out = append(out, s)
		}
	}
	return out
}

// parsePrefixes parses the prefixes and address ranges in a cell, and records errors for invalid
// ones. mask comes from a separate column and applies to addresses without a prefix length.
func (r *reader) prefixes(value cell, mask string, f Field, place string) []netip.Prefix {
	if value.date {
		r.Refuse(place, "the spreadsheet took this for a date (%s); format the column as text, and type the prefix again", value.text)
		return nil
	}
	var out []netip.Prefix
	for _, s := range pieces(value.text) {
		for _, s := range apart(s) {
			if from, to, found := strings.Cut(s, "-"); found {
				if span, err := netipx.ParseIPRange(strings.TrimSpace(from) + "-" + strings.TrimSpace(to)); err == nil {
					out = append(out, span.Prefixes()...)
					continue
				}
				if _, err := netip.ParseAddr(cmp.Or(from, to)); err == nil {
					r.Refuse(place, "%q is not a range; write its first and its last address, in that order", spelling.Short(s))
					continue
				}
			}
			bare := !strings.ContainsAny(s, "/ ")
			if bare && mask != "" {
				s = s + " " + mask
				bare = false
			}
			if r.Full() {
				return nil
			}
			p, err := spelling.Prefix(s)
			if err != nil {
				r.Refuse(place, "%v%s", err, asNumber(s))
				continue
			}
			looksLikeIPv4Network := p.Addr().Is4() && p.Addr().As4()[3] == 0
			needsIPv6Length := p.Addr().Is6() && (f == Link || strings.HasSuffix(s, "::"))
			switch {
			case bare && f == Link && !p.Addr().Is6():
				r.Refuse(place, "link %s has no length, so that its other end is not known; write the subnet, such as %s/30", s, netip.PrefixFrom(p.Addr(), 30).Masked().Addr())
				continue
			case bare && looksLikeIPv4Network, bare && needsIPv6Length:
				r.Refuse(place, "%s has no length; write it behind a slash, such as %s", s, map[bool]string{true: s + "/24", false: s + "/64"}[p.Addr().Is4()])
				continue
			case p != p.Masked() && f == Official:
				r.Doubt(place, "%s has host bits, and is taken for %s", s, p.Masked())
			}
			out = append(out, p.Masked())
		}
	}
	return out
}

// splitAtSpaces splits a list of prefixes that are separated by spaces. It keeps a mask, a prefix
// length or the end of a range with the preceding address, and drops conjunctions such as "and".
func apart(text string) []string {
	var out []string
	for _, word := range strings.Fields(text) {
		n := len(out)
		isMask := n > 0 && strings.HasPrefix(word, "255.") && !strings.ContainsAny(out[n-1], "/ ")
		switch {
		case isMask, n > 0 && strings.HasPrefix(word, "/"):
			out[n-1] += " " + word
		case n > 0 && (word == "-" || strings.HasSuffix(out[n-1], "-")):
			out[n-1] += word
		case word != "and" && word != "und" && word != "&" && word != "+":
			out = append(out, word)
		}
	}
	return out
}

// numericAddressHint returns a hint for an error message if s looks like an IPv4 address whose dots
// a spreadsheet treated as thousands separators, such as 192168100200. Otherwise it returns an
// empty string.
func asNumber(s string) string {
	if len(s) < 10 || len(s) > 12 || strings.Trim(s, "0123456789") != "" {
		return ""
	}
	n := len(s)
	a, err := netip.ParseAddr(s[:n-9] + "." + s[n-9:n-6] + "." + s[n-6:n-3] + "." + s[n-3:])
	if err != nil {
		return ""
	}
	return fmt.Sprintf("; the spreadsheet took an address for a number: format the column as text, and write %s with its length", a)
}
