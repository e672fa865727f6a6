package table

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"
	"golang.org/x/text/width"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// Field identifies the customer attribute that a column holds.
type Field string

// These are the fields that a column can hold. Official, Link, Contacts and Tags may each appear in
// several columns.
const (
	ID        Field = "id"
	Name      Field = "name"
	Official  Field = "official"
	Mask      Field = "mask"  // length or netmask of an Official address
	First     Field = "first" // first address of a range
	Last      Field = "last"
	Link      Field = "link"
	PE        Field = "pe"
	Interface Field = "interface"
	State     Field = "state" // state of the link
	Contacts  Field = "contacts"
	Tags      Field = "tags"
	Within    Field = "within"
	ASN       Field = "asn"
	Capacity  Field = "capacity" // capacity of the access line
	// Ignore marks a column that is not read. No title selects it by default.
	Ignore Field = "ignore"
)

// Names lists the column titles that identify a field.
type Names struct {
	Field Field
	Names []string
}

// Fields returns all fields with their common column titles in English and German. The titles are
// normalized: they are in lower case, without accents, spaces or punctuation.
func Fields() []Names {
	return []Names{
		{ID, []string{"id", "customerid", "customerno", "customernr", "customernumber", "accountid", "accountnumber", "slug", "shortname", "code", "kundenid", "kundennr", "kundennummer", "kdnr", "kurzname", "kurzel"}},
		{Name, []string{"name", "customer", "customername", "organisation", "organization", "company", "institution", "tenant", "kunde", "kundenname", "firma", "einrichtung"}},
		{Official, []string{
			"official", "officialprefix", "officialprefixes", "prefix", "prefixes", "network", "networks", "subnet", "subnets", "cidr", "ipv4", "ipv6", "ipv4prefix", "ipv6prefix", "ipv4prefixes", "ipv6prefixes",
			"ipv4network", "ipv6network", "ipprefix", "ipprefixes", "ipnetwork", "address", "addresses", "iprange", "netz", "netze", "netzwerk", "subnetz", "prafix", "prafixe", "ipnetz", "ipnetze", "ipv4netz", "ipv6netz", "adressbereich", "ipaddresses", "ipadressen", "adressen",
		}},
		{Mask, []string{"mask", "netmask", "subnetmask", "prefixlength", "prefixlen", "masklength", "maskbits", "prafixlange", "netzmaske", "subnetzmaske", "maske"}},
		{First, rangeTitles("first", "start", "starting", "from", "begin", "erste", "von")},
		{Last, rangeTitles("last", "end", "ending", "to", "letzte", "ende", "bis")},
		{Link, []string{
			"link", "links", "linkprefix", "linkprefixes", "linknetwork", "linksubnet", "linkaddress", "linkcidr", "linkipv4", "linkipv6", "linkipv4prefix", "linkipv6prefix", "p2p", "p2pprefix", "p2plink", "pointtopoint", "transfer",
			"transfernetwork", "transfernet", "transfernetz", "linknetz", "linkprafix", "koppelnetz", "verbindungsnetz",
		}},
		{PE, []string{"pe", "perouter", "router", "provideredge", "device", "linkpe", "linkrouter", "linkdevice", "gerat"}}, //nolint:misspell // German: device
		{Interface, []string{"interface", "port", "routerport", "routerinterface", "linkinterface", "linkport", "schnittstelle", "linkschnittstelle"}},
		{State, []string{"linkstate", "transition", "transitionstate"}},
		{Contacts, []string{"contact", "contacts", "email", "mail", "noc", "phone", "nocemail", "contactemail", "technicalcontact", "kontakt", "kontakte", "telefon"}},
		{Tags, []string{"tag", "tags", "label", "labels"}},
		{Within, []string{"within", "parent", "partof", "liegtin", "teilvon"}},
		{ASN, []string{"asn", "as", "asnumber", "asnummer", "autonomoussystem"}},
		{Capacity, []string{"capacity", "linkcapacity", "accesscapacity", "kapazitat"}},
		{Ignore, nil},
	}
}

// rangeTitles returns normalized titles such as "startip" and "ipfrom" for the given words, which
// name one end of an address range.
func rangeTitles(words ...string) (titles []string) {
	for _, w := range words {
		titles = append(titles, w)
		for _, noun := range []string{"ip", "ipv4", "ipv6", "addr", "address", "ipaddress", "adresse", "range"} {
			titles = append(titles, w+noun, noun+w)
		}
	}
	return titles
}

// normalizeName converts s to lower case and removes accents and all characters except letters and
// digits, so that different spellings compare equal.
func normalizeName(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) && !unicode.Is(unicode.Mn, r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, norm.NFD.String(s))
}

// column describes a column that is imported.
type column struct {
	index      int
	field      Field
	title      string
	userMapped bool // true if the user chose the field
}

// location returns the column's spreadsheet letters and its title, for use in messages.
func (c column) location() string {
	return fmt.Sprintf("column %s (%s)", columnLetters(c.index), cmp.Or(spelling.Short(c.title), "no title"))
}

// columnLetters returns the spreadsheet name of the column with zero-based index i: A, B, …, Z, AA
// and so on.
func columnLetters(i int) string {
	if i < 26 {
		return string(rune('A' + i))
	}
	return columnLetters(i/26-1) + columnLetters(i%26)
}

// header holds the position of a table's title row and the columns that were recognised in it.
type header struct {
	row     int // index of the header's last row
	columns []column
}

// maxHeaderSearchRows is the number of rows at the top of a sheet that are searched for the header.
const maxHeaderSearchRows = 50

// maxTitleText is the maximum length of a column title in bytes.
const maxTitleText = 512

// findHeader returns the row with the most recognised column titles, or a header with row -1 if
// there is none. A group of columns may have a shared title in a merged cell in the row above. The
// argument mapped holds the user's mapping from titles or column letters to fields.
func findHeader(rows [][]cell, mapped map[string]Field) header {
	best := header{row: -1}
	for i, row := range rows[:min(len(rows), maxHeaderSearchRows)] {
		var above []cell
		if i > 0 {
			above = rows[i-1]
		}
		if columns := readHeader(row, above, mapped); len(columns) > len(best.columns) {
			best = header{row: i, columns: columns}
		}
	}
	return best
}

// readHeader interprets the cells of a row as column titles, and returns the recognised columns.
// The argument above is the preceding row, which may hold the titles of column groups. A prefix
// column in an unrecognised group could mean anything, so it is used for official prefixes only if
// no other column holds them.
func readHeader(row, above []cell, mapped map[string]Field) []column {
	first := slices.IndexFunc(above, func(c cell) bool { return c.text != "" })
	if first == 0 && !slices.ContainsFunc(above[1:], func(c cell) bool { return c.text != "" }) {
		// A single cell in the first column is the title of the whole table, not of a group.
		above = nil
	}
	var out, grouped []column
	group := ""
	for i := range max(len(row), len(above)) {
		own, over := cellAt(row, i).text, cellAt(above, i).text
		if len(own)+len(over) > maxTitleText {
			continue
		}
		if over != "" {
			group = over
		}
		if own == "" { // The title is in a cell that spans both rows.
			own = over
			group = ""
		}
		title := strings.TrimSpace(group + " " + own)
		f, ok := fieldForColumn(title, columnLetters(i), mapped)
		_, userMapped := userMappedField(title, columnLetters(i), mapped)
		if !ok && group != "" {
			_, userMapped = userMappedField(own, "", mapped)
			f, ok = fieldForColumn(own, "", mapped)
			switch around, known := fieldForColumn(group, "", nil); {
			case f == First && around == Link:
				f = Link
			case f != Official, userMapped && around != Link:
			case around == Link:
				f = Link
			case !known:
				if ok = false; !linkHintPattern().MatchString(group) {
					grouped = append(grouped, column{i, f, title, false})
				}
			}
		}
		if ok && own != "" {
			out = append(out, column{i, f, title, userMapped})
		}
	}
	if !slices.ContainsFunc(out, func(c column) bool { return c.field == Official }) {
		out = append(out, grouped...)
	}
	return out
}

//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	// linkHintPattern matches words in a title or role that suggest a link.
	linkHintPattern = spelling.Pattern(`(?i)link|\bwan\b|p2p|\bptp\b|point.to.point|transfer|interco`)
	// titleAffixPattern matches the prefix that Infoblox and phpIPAM add to the name of a custom
	// field, and the unit after a capacity title.
	titleAffixPattern = spelling.Pattern(`(?i)^(?:EA-|custom_)|[ _(\[]+(?:in )?[kmgt]?(?:bps|bits?|bits?/s|b/s)[)\]]?$`)
)

// fieldForColumn returns the field of the column with the given title and letter. The user's
// mapping takes precedence over the common titles.
func fieldForColumn(title, letter string, mapped map[string]Field) (Field, bool) {
	if f, ok := userMappedField(title, letter, mapped); ok {
		return f, true
	}
	name, bare := normalizeName(title), normalizeName(titleAffixPattern().ReplaceAllString(width.Fold.String(title), ""))
	for _, f := range Fields() {
		allowsAffix := f.Field == Name || f.Field == ID || f.Field == Capacity
		if slices.Contains(f.Names, name) || allowsAffix && slices.Contains(f.Names, bare) {
			return f.Field, true
		}
	}
	return "", false
}

func userMappedField(title, letter string, mapped map[string]Field) (Field, bool) {
	for name, f := range mapped {
		if normalizeName(name) == normalizeName(title) || name == letter {
			return f, true
		}
	}
	return "", false
}

// removeAccents strips the accents from the letters in s, and replaces "ß" with "ss".
func removeAccents(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Mn, r) {
			return -1
		}
		return r
	}, norm.NFD.String(strings.ReplaceAll(s, "ß", "ss")))
}
