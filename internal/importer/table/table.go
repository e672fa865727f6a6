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
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/userinput"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Options holds what the user and the cluster say about a file.
type Options struct {
	// Columns assigns fields to columns, and takes precedence over the common titles. A key is a
	// title, a column letter, or SHEET!LETTER for the column of one sheet.
	Columns map[string]Field
	// Sheets holds, by name, true for a sheet to read even if it is hidden, and false for a sheet
	// to ignore.
	Sheets map[string]bool
	// Known holds the existing documents. A row without an ID can refer to their customers by name.
	Known []*pb.Document
}

// columnsOf returns the user's mapping for the named sheet, with plain letters as keys.
func (o Options) columnsOf(sheet string) map[string]Field {
	out := map[string]Field{}
	for name, f := range o.Columns {
		if !sheetColumnPattern().MatchString(name) {
			out[name] = f
		}
	}
	for name, f := range o.Columns {
		if m := sheetColumnPattern().FindStringSubmatch(name); m != nil && m[1] == sheet {
			out[m[2]] = f
		}
	}
	return out
}

// Read parses a spreadsheet file and returns a Collection for the named source. It recognises
// columns by their common titles.
func Read(source string, data []byte, o Options) (*importer.Collection, error) {
	sheets, err := readSheets(data, o)
	if err != nil {
		return nil, err
	}
	r := reader{
		names: map[string][]string{}, ids: map[string]string{}, explicitIDs: map[string]bool{}, seen: map[fieldValue]bool{},
		skipped: map[string][]netip.Prefix{}, capacities: map[string]flowspec.BytesPerSecond{}, groups: map[string]string{},
	}
	r.indexKnownCustomers(o.Known)
	var fields []string
	found := map[string]bool{}
	var hidden []sheet
	for _, s := range sheets {
		switch {
		case s.ignored:
		case s.hidden:
			hidden = append(hidden, s)
		default:
			r.addSheet(s, o.columnsOf(s.name))
		}
	}
	for _, t := range slices.Concat(r.tables, r.unread) {
		for _, c := range t.columns {
			found[normalizeName(c.title)] = true
			found[normalizeName(cellAt(t.rows[t.row], c.index).text)] = true
			found[columnLetters(c.index)] = true
			found[t.name+"!"+columnLetters(c.index)] = true
		}
	}
	for _, t := range r.tables {
		for _, c := range t.columns {
			fields = append(fields, map[Field]string{Link: "links"}[c.field], string(c.field))
		}
	}
	r.Collection = importer.New(source, fields...)
	// The import goes on, because the table's links can be protected whatever its encoding is.
	if len(sheets) > 0 && sheets[0].invalidLine > 0 {
		r.Errorf("", "line %d is not UTF-8 text (it may be Windows-1252); save the table as .xlsx, or as CSV UTF-8", sheets[0].invalidLine)
	}
	for name := range o.Sheets {
		if !slices.ContainsFunc(sheets, func(s sheet) bool { return s.name == name }) {
			r.Errorf("", "there is no sheet %q; use its name as it appears in the workbook", name)
		}
	}
	if len(r.tables)+len(r.unread) == 0 {
		r.Errorf("", "no sheet is read, because all are hidden or ignored; choose one with --sheet NAME=read")
	}
	for name, f := range o.Columns {
		if !found[normalizeName(name)] && !found[name] {
			r.Errorf("", "there is no column %q for %s; use its title as it appears in the table, or its letter", name, f)
		}
	}
	for _, s := range hidden {
		r.reportUnreadSheet(s, "it is hidden", "to read it, add --sheet "+shellWord(s.name+"=read"))
	}
	for _, t := range r.unread {
		r.reportUnreadTable(t)
	}
	for _, t := range r.tables {
		r.separateTenantGroups(t)
	}
	for _, t := range r.tables {
		r.registerCustomerIDs(t)
	}
	for _, t := range r.tables {
		r.importTable(t)
	}
	for _, why := range slices.Sorted(maps.Keys(r.skipped)) {
		r.Warnf("", "not imported, %s: %s", why, reason.List(r.skipped[why], netip.Prefix.String))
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
	// In an export with several tables, one table may lack a customer column and still contain
	// links. It is therefore enough that any table of the sheet has a customer or link column.
	named := false
	for n := range all {
		all[n].refineColumns(mapped)
		identifiesCustomer := all[n].hasField(ID) || all[n].hasField(Name)
		named = named || identifiesCustomer || all[n].hasField(Link)
	}
	for _, t := range all {
		listsLinks := len(t.columns) == 1 && t.hasField(Link) && t.stats[t.columns[0].index].mentions > 0
		if named && len(t.columns) > 1 || listsLinks {
			r.tables = append(r.tables, t)
		} else {
			r.unread = append(r.unread, t)
		}
	}
}

// indexKnownCustomers records the IDs and names of the customers in the existing documents.
func (r *reader) indexKnownCustomers(known []*pb.Document) {
	r.knownIDs, r.knownNames = map[string]bool{}, map[string][]string{}
	for _, d := range known {
		if c := d.GetCustomer(); c != nil {
			r.knownIDs[c.GetId()] = true
			if name := normalizeName(c.GetName()); name != "" {
				r.knownNames[name] = append(r.knownNames[name], c.GetId())
			}
		}
	}
}

func (s sheet) location() string {
	if s.name == "" {
		return ""
	}
	return fmt.Sprintf("sheet %q", s.name)
}

// table is a sheet, or part of one, with its recognised header and its data rows.
type table struct {
	sheet
	header
	ipamExport
	body  []int         // indexes of the data rows
	stats []columnStats // statistics by column index
}

// forEachRow calls f for each data row of t. It stops early if the collection is full.
func (r *reader) forEachRow(t table, f func(i int, row []cell)) {
	for _, i := range t.body {
		if r.LimitReached() {
			return
		}
		f(i, t.rows[i])
	}
}

// cellLocation returns the sheet and row for use in messages, followed by the column if c is not
// nil.
func (t table) cellLocation(row int, c *column) string {
	out := strings.TrimPrefix(fmt.Sprintf("%s, row %d", t.sheet.location(), row+1), ", ")
	if c != nil {
		out += ", " + c.location()
	}
	return out
}

// firstValue returns the first non-blank value of field f in row, and its column. The column is nil
// if there is no such value.
func (t table) firstValue(row []cell, f Field) (string, *column) {
	for i, c := range t.columns {
		if text := cellAt(row, c.index).text; c.field == f && !isBlank(text) {
			return text, &t.columns[i]
		}
	}
	return "", nil
}

// isBlank reports whether s is empty or a placeholder, in any letter case. NetBox's export templates
// write None for a missing value, databases write NULL, and Nautobot writes NoObject.
func isBlank(s string) bool {
	placeholders := []string{"", "-", "–", "—", "n/a", "none", "null", "noobject", "#n/a", "#nv"}
	return slices.ContainsFunc(placeholders, func(p string) bool { return len(p) == len(s) && strings.EqualFold(p, s) })
}

// reader converts the tables of one file into an importer.Collection.
type reader struct {
	*importer.Collection
	tables      []table
	unread      []table
	names       map[string][]string // customer IDs by normalized name
	ids         map[string]string   // original text of each customer ID
	explicitIDs map[string]bool     // IDs that appear in an ID column
	groups      map[string]string   // tenant group by customer ID, from tables that have such a column

	knownIDs   map[string]bool     // IDs of the existing customers
	knownNames map[string][]string // IDs of the existing customers by normalized name

	seen       map[fieldValue]bool
	skipped    map[string][]netip.Prefix // skipped prefixes by reason
	capacities map[string]flowspec.BytesPerSecond
	// decimalMark is the decimal mark of the table that is being imported.
	decimalMark importer.DecimalMark
}

// fieldValue identifies one value of one field of a customer.
type fieldValue struct {
	id    string
	field Field
	value string
}

// markSeen records a value of a customer's field and reports whether it is new. If the file exceeds
// maxValues, it records an error and returns false.
func (r *reader) markSeen(id string, f Field, value string) bool {
	switch {
	case r.seen[fieldValue{id, f, value}]:
		return false
	case len(r.seen) >= maxValues:
		r.Errorf("customer "+id, "%v", limitError(maxValues, "names, tags and contacts"))
		return false
	}
	r.seen[fieldValue{id, f, value}] = true
	return true
}

// registerCustomerIDs records the customers in t that have an explicit ID, so that other rows can
// refer to them by ID or by name.
func (r *reader) registerCustomerIDs(t table) {
	r.forEachRow(t, func(i int, row []cell) {
		id, column := t.firstValue(row, ID)
		if column == nil {
			return
		}
		id = r.makeCustomerID(id, t.cellLocation(i, column))
		r.explicitIDs[id] = true
		if name, _ := t.firstValue(row, Name); name != "" && r.markSeen(id, Name, normalizeName(name)) {
			if same := r.names[normalizeName(name)]; len(same) == 1 && (!r.knownIDs[id] || !r.knownIDs[same[0]]) {
				r.Guessf(importer.SharedNames, t.cellLocation(i, column), "%q has several ids (%s, %s), and each becomes a customer; if the ids are row numbers, add %s",
					spelling.Short(name), same[0], id, t.columnFlag(column.index, Ignore))
			}
			r.names[normalizeName(name)] = append(r.names[normalizeName(name)], id)
		}
	})
}

// scientificNotationPattern matches numbers that a spreadsheet has shortened to scientific
// notation. zeroDecimalsPattern matches integers to which it has appended zero decimals.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	scientificNotationPattern = spelling.Pattern(`^[0-9][.,]?[0-9]*[eE]\+?[0-9]+$`)
	zeroDecimalsPattern       = spelling.Pattern(`^([0-9]+)[.,]0+$`)
	// thousandsCommaPattern matches a comma that may be a thousands separator.
	thousandsCommaPattern   = spelling.Pattern(`(?:^|[^0-9])[0-9]{1,3},[0-9]{3}(?:$|[^0-9])`)
	invalidNameCharsPattern = spelling.Pattern(`[^A-Za-z0-9._-]+`)
	// totalPattern matches the labels that spreadsheets give to a row of totals.
	totalPattern = spelling.Pattern(`(?i)^(grand |sub)?(totals?|sum|summe|gesamt|ergebnis):?$`)
	// sheetColumnPattern matches a column of one sheet, such as Links!D.
	sheetColumnPattern = spelling.Pattern(`^(.+)!([A-Z]{1,3})$`)
)

// makeCustomerID converts text to a customer ID. It records an error if the result is invalid, or
// if a different text has produced the same ID.
func (r *reader) makeCustomerID(text, place string) string {
	if m := zeroDecimalsPattern().FindStringSubmatch(text); m != nil {
		text = m[1]
	}
	out := text
	if !inventory.IsName(out) {
		out = strings.Trim(invalidNameCharsPattern().ReplaceAllString(removeAccents(text), "-"), "-._")
	}
	switch before := r.ids[out]; {
	case !inventory.IsName(out):
		r.Errorf(place, "%q is not a valid customer id; use at most 64 letters, digits, dots, dashes and underscores", spelling.Short(text))
	case before == "":
		r.ids[out] = text
	case before != text:
		r.Errorf(place, "%q and %q would both get the customer id %s; give each its own id", spelling.Short(text), spelling.Short(before), out)
		// Remember the new text, so that the collision is not reported again for each row.
		r.ids[out] = text
	}
	return out
}

// resolveCustomer returns the ID of the customer that row refers to by ID or by name, and sets the
// customer's name if it has none. It returns an empty string if the row identifies no customer.
func (r *reader) resolveCustomer(t table, i int, row []cell) string {
	id, idColumn := t.firstValue(row, ID)
	name, nameColumn := t.firstValue(row, Name)
	switch {
	case idColumn != nil:
		place := t.cellLocation(i, idColumn)
		if cellAt(row, idColumn.index).date || scientificNotationPattern().MatchString(id) {
			r.Errorf(place, "the spreadsheet converted the id to %q; format the column as text, and type the id again", id)
			return ""
		}
		id = r.makeCustomerID(id, place)
	case nameColumn != nil:
		switch same := r.names[normalizeName(name)]; {
		case r.explicitIDs[name]:
			return name // A table of links may hold customer IDs in its name column.
		case len(same) > 1:
			r.Errorf(t.cellLocation(i, nameColumn), "%s both have the name %q; use the id instead", strings.Join(same[:2], " and "), spelling.Short(name))
			return ""
		case len(same) == 1:
			return same[0]
		}
		if r.knownIDs[name] {
			return name
		}
		id = r.makeCustomerID(strings.ToLower(removeAccents(name)), t.cellLocation(i, nameColumn))
		switch same := r.knownNames[normalizeName(name)]; {
		case r.knownIDs[id]:
		case len(same) > 1:
			r.Errorf(t.cellLocation(i, nameColumn), "%s both have the name %q; use the id instead", strings.Join(same[:2], " and "), spelling.Short(name))
			return ""
		case len(same) == 1:
			return same[0]
		}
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
func (r *reader) importTable(t table) {
	unsure := slices.ContainsFunc(t.columns, func(c column) bool {
		return c.field == Official && !c.userMapped && !strings.HasPrefix(normalizeName(c.title), "official")
	})
	hasRouterColumn := t.hasField(PE) || t.hasField(Interface)
	if unsure && !t.hasField(Link) && hasRouterColumn {
		r.Errorf(t.cellLocation(t.row, nil), "there is a column for a router or an interface, but none for links; "+
			"if the prefixes are links, name their column Link, otherwise name it Official")
		return
	}
	r.reportUnreadRows(t)
	r.reportUnreadColumns(t)
	r.decimalMark = importer.DecimalMarkOf(t.capacityTexts())
	groupColumn := t.tenantGroupColumn()
	last, lastRow := "", -2
	r.forEachRow(t, func(i int, row []cell) {
		_, official := t.firstValue(row, Official)
		_, link := t.firstValue(row, Link)
		if r.shouldSkipRow(t, i, official != nil || link != nil) {
			return
		}
		id := r.resolveCustomer(t, i, row)
		r.checkTenantGroup(t, i, groupColumn, id)
		hasProperty := slices.ContainsFunc([]Field{Contacts, Capacity, Tags, ASN, Within}, func(f Field) bool {
			_, c := t.firstValue(row, f)
			return c != nil
		})
		hasPrefix := official != nil || link != nil
		if id == "" && !hasPrefix && (!hasProperty || t.ipam) {
			return
		}
		followsCustomerRow := last != "" && lastRow == i-1
		// A lone capacity is more likely the column's total than the customer's.
		_, contact := t.firstValue(row, Contacts)
		if id == "" && followsCustomerRow && !t.ipam && (hasPrefix || contact != nil) {
			id = last
			r.Guessf(importer.ContinuedRows, t.cellLocation(i, nil), "this row has no customer and is treated as another row of %s", id)
		}
		if id == "" && !hasPrefix {
			r.Guessf(importer.SkippedValues, t.cellLocation(i, nil), "this row has no customer and is skipped")
			return
		}
		if id == "" && official != nil && !t.ipam {
			r.Errorf(t.cellLocation(i, official), "this prefix has no customer; add the customer to the row")
			return
		}
		last, lastRow = id, i
		r.importRow(t, i, row, id)
	})
}

// shouldSkipRow reports whether row i is a repeated header, a note, a total or a phpIPAM folder.
// It records a warning for a note or a total.
func (r *reader) shouldSkipRow(t table, i int, hasPrefix bool) bool {
	row := t.rows[i]
	filled := 0
	for _, c := range row {
		if c.text != "" {
			filled++
		}
	}
	hasPrefixColumn := t.hasField(Official) || t.hasField(Link)
	_, contact := t.firstValue(row, Contacts)
	// In a table without prefixes, a lone ID is a customer with empty cells.
	isLoneID := !hasPrefixColumn && filled == 1 && inventory.IsName(row[len(row)-1].text)
	if filled == 1 && !hasPrefix && contact == nil && !isLoneID {
		r.Warnf(t.cellLocation(i, nil), "this row is skipped as a comment: %q", spelling.Short(row[len(row)-1].text))
		return true
	}
	first := cellAt(row, slices.IndexFunc(row, func(c cell) bool { return c.text != "" })).text
	if hasPrefixColumn && !hasPrefix && contact == nil && totalPattern().MatchString(first) {
		r.Warnf(t.cellLocation(i, nil), "this row is skipped as the table's total")
		return true
	}
	prefix, _ := t.firstValue(row, Official)
	return strings.HasSuffix(prefix, " (folder)") ||
		filled > 1 && !slices.ContainsFunc(t.columns, func(c column) bool { return !strings.HasSuffix(c.title, cellAt(row, c.index).text) })
}

// importRow adds the prefixes, links and other attributes in a row to the customer with the given
// ID. The ID is empty if the row has no customer.
func (r *reader) importRow(t table, i int, row []cell, id string) {
	l := &pb.Link{}
	l.Pe, _ = t.firstValue(row, PE)
	l.State, _ = t.firstValue(row, State)
	if port, c := t.firstValue(row, Interface); c != nil {
		if cellAt(row, c.index).date {
			r.Guessf(importer.SkippedValues, t.cellLocation(i, c), "the spreadsheet converted the interface to a date (%s), so it is ignored; "+
				"format the column as text, and type it again", port)
		} else {
			l.Interface = port
		}
	}
	for j := range t.columns {
		c := &t.columns[j]
		value := cellAt(row, c.index)
		if isBlank(value.text) && !strings.HasPrefix(value.text, "#") {
			continue
		}
		switch place := t.cellLocation(i, c); {
		case c.field == Capacity && id != "":
			r.setCapacity(id, c, value, place)
		case c.field != Official && c.field != Link:
			if id != "" {
				r.addCustomerProperty(id, c, value.text, place)
			}
		case strings.HasPrefix(value.text, "#"):
			r.Errorf(place, "the spreadsheet shows the error %s here; correct the formula", spelling.Short(value.text))
		case c.field == Link: // A mask column applies only to official prefixes, not to links.
			for _, p := range r.parsePrefixes(value, "", Link, place) {
				r.AddLink(id, p, l, place)
			}
		case t.maskFor(row, j) == "" && !strings.ContainsAny(value.text, "/ -") && t.lengthColumn(row, value.text) != nil:
			lengths := t.lengthColumn(row, value.text)
			r.Errorf(place, "%s has no prefix length; if %s holds the length, add --column %s=mask, otherwise set that column to ignore",
				spelling.Short(value.text), lengths.location(), columnLetters(lengths.index))
		default:
			for _, p := range r.parsePrefixes(value, t.maskFor(row, j), Official, place) {
				r.classifyPrefix(t, row, c, id, p, l, place)
			}
		}
	}
}

// addCustomerProperty adds the contacts, tags, AS numbers or enclosing customer in a cell to the
// customer with the given ID. It ignores columns of other fields.
func (r *reader) addCustomerProperty(id string, c *column, text, place string) {
	switch c.field {
	case Contacts:
		// Parse the whole cell before splitting it, because a quoted display name may contain a
		// comma.
		whole := strings.Join(userinput.NormalizeContacts([]string{text}), ",")
		for _, s := range userinput.NormalizeContacts(splitValues(whole)) {
			if !r.markSeen(id, Contacts, s) {
				continue
			}
			if d := (&inventory.Customer{ID: "x", Contacts: []string{s}}); len(d.Validate()) > 0 {
				r.Guessf(importer.SkippedValues, place, "%q is neither an email address nor a telephone number, and is ignored", spelling.Short(s))
			} else {
				r.Customer(id).Contacts = append(r.Customer(id).GetContacts(), s)
			}
		}
	case Tags:
		for _, s := range splitValues(text) {
			r.addTag(id, strings.Trim(invalidNameCharsPattern().ReplaceAllString(removeAccents(s), "-"), "-._"))
		}
	case ASN:
		if thousandsCommaPattern().MatchString(text) {
			r.Errorf(place, "%q may be one AS number or several; remove the comma, or add a space after it", spelling.Short(text))
			return
		}
		for _, s := range splitValues(trimZeroDecimals(text)) {
			if asn, err := spelling.ASN(trimZeroDecimals(s)); err != nil {
				r.Errorf(place, "%v", err)
			} else {
				r.addTag(id, importer.ASTag(asn))
			}
		}
	case Within:
		if same := r.names[normalizeName(text)]; len(same) == 1 && !r.explicitIDs[text] {
			text = same[0]
		}
		r.Customer(id).Within = text
	case ID, Name, Official, Link, Mask, First, Last, PE, Interface, State, Capacity, Ignore:
	}
}

// trimZeroDecimals removes the zero decimals that a spreadsheet appends to an AS number. It leaves
// a value such as "65.000" unchanged, because the dot may be a thousands separator.
func trimZeroDecimals(text string) string {
	if strings.HasSuffix(text, ".000") && len(text) <= len("999.000") {
		return text
	}
	return zeroDecimalsPattern().ReplaceAllString(text, "$1")
}

// capacityTexts returns the values of the capacity columns, for inferring the decimal mark. It
// omits fractions that the workbook stores as numbers, because they always use a decimal point.
func (t table) capacityTexts() (texts []string) {
	for _, c := range t.columns {
		if c.field != Capacity {
			continue
		}
		for _, i := range t.body {
			if value := cellAt(t.rows[i], c.index); !value.fraction {
				texts = append(texts, value.text)
			}
		}
	}
	return texts
}

// setCapacity parses a cell and sets the customer's capacity. If a customer has several values it
// keeps the largest instead of their sum, because they may describe a primary and a backup link.
func (r *reader) setCapacity(id string, c *column, value cell, place string) {
	mark := r.decimalMark
	if value.fraction {
		mark = "."
	}
	rate, err := importer.ParseCapacity(value.text, c.title, mark)
	switch before := r.capacities[id]; {
	case err != nil && c.userMapped:
		r.Errorf(place, "%v", err)
	case err != nil:
		r.Guessf(importer.SkippedValues, place, "value ignored: %v", err)
	case rate > 0:
		if before > 0 && before != rate {
			r.Guessf(importer.LargestCapacity, place, "%s has the capacities %s and %s; the larger one is used", id, before, rate)
		}
		r.capacities[id] = max(before, rate)
		r.Customer(id).Capacity = userinput.UnambiguousRate(r.capacities[id].String())
	}
}

func (r *reader) addTag(id, tag string) {
	if n := r.Customer(id); tag != "" && r.markSeen(id, Tags, tag) {
		n.Tags = append(n.Tags, tag)
	}
}

// splitValues splits a cell at commas, semicolons, vertical bars, tabs and line breaks, and returns
// the non-empty trimmed values.
func splitValues(text string) []string {
	var out []string
	for s := range strings.FieldsFuncSeq(text, func(c rune) bool { return strings.ContainsRune(",;|\n\t", c) }) {
		s = strings.TrimSpace(s)
		if s != "" {
			out = append(out, s)
		}
	}
	return out
}

// parsePrefixes parses the prefixes and address ranges in a cell, and records errors for invalid
// ones. The argument mask comes from a separate column, and applies to addresses without a prefix
// length.
func (r *reader) parsePrefixes(value cell, mask string, f Field, place string) []netip.Prefix {
	if value.date {
		r.Errorf(place, "the spreadsheet converted this value to a date (%s); format the column as text, and type the prefix again", value.text)
		return nil
	}
	var out []netip.Prefix
	for _, s := range splitValues(value.text) {
		for _, s := range splitAtSpaces(s) {
			if from, to, found := strings.Cut(s, "-"); found {
				if span, err := netipx.ParseIPRange(strings.TrimSpace(from) + "-" + strings.TrimSpace(to)); err == nil {
					out = append(out, span.Prefixes()...)
					continue
				}
				if _, err := netip.ParseAddr(cmp.Or(from, to)); err == nil {
					r.Errorf(place, "%q is not a range; write its first and its last address, in that order", spelling.Short(s))
					continue
				}
			}
			bare := !strings.ContainsAny(s, "/ ")
			if bare && mask != "" {
				s = s + " " + mask
				bare = false
			}
			if r.LimitReached() {
				return nil
			}
			p, err := spelling.Prefix(s)
			if err != nil {
				r.Errorf(place, "%v%s", err, numericAddressHint(s))
				continue
			}
			looksLikeIPv4Network := p.Addr().Is4() && p.Addr().As4()[3] == 0
			needsIPv6Length := p.Addr().Is6() && (f == Link || strings.HasSuffix(s, "::"))
			switch {
			case bare && f == Link && !p.Addr().Is6():
				r.Errorf(place, "link %s has no prefix length, so its other end is unknown; write the subnet, such as %s/30",
					s, netip.PrefixFrom(p.Addr(), 30).Masked().Addr())
				continue
			case bare && looksLikeIPv4Network, bare && needsIPv6Length:
				r.Errorf(place, "%s has no prefix length; add it after a slash, such as %s", s, map[bool]string{true: s + "/24", false: s + "/64"}[p.Addr().Is4()])
				continue
			case p != p.Masked() && f == Official:
				r.Guessf(importer.HostBits, place, "%s has host bits set and is treated as %s", s, p.Masked())
			}
			out = append(out, p.Masked())
		}
	}
	return out
}

// splitAtSpaces splits a list of prefixes that are separated by spaces. It keeps a mask, a prefix
// length or the end of a range with the preceding address, and drops conjunctions such as "and".
func splitAtSpaces(text string) []string {
	var out []string
	for word := range strings.FieldsSeq(text) {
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
func numericAddressHint(s string) string {
	if len(s) < 10 || len(s) > 12 || strings.Trim(s, "0123456789") != "" {
		return ""
	}
	n := len(s)
	a, err := netip.ParseAddr(s[:n-9] + "." + s[n-9:n-6] + "." + s[n-6:n-3] + "." + s[n-3:])
	if err != nil {
		return ""
	}
	return fmt.Sprintf("; the spreadsheet converted an address to a number: format the column as text, and write %s with its length", a)
}
