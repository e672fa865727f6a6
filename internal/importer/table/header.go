package table

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"
	"golang.org/x/text/width"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
)

// Field is what a column says of a customer.
type Field string

// The fields. Several columns may say official, link, contacts or tags.
const (
	ID        Field = "id"
	Name      Field = "name"
	Official  Field = "official"
	Mask      Field = "mask"  // of official, if the prefix is an address there
	First     Field = "first" // address of a range
	Last      Field = "last"
	Link      Field = "link"
	PE        Field = "pe"
	Interface Field = "interface"
	State     Field = "state" // of the link
	Contacts  Field = "contacts"
	Tags      Field = "tags"
	Within    Field = "within"
	ASN       Field = "asn"
	Capacity  Field = "capacity" // of the customer's access
	Ignore    Field = "ignore"   // only by the user's choice
)

// Names are the names that the column of a field may have.
type Names struct {
	Field Field
	Names []string
}

// Fields are all fields with the names that their columns usually have, in English and in German. What is compared has no accents,
// capitals, blanks or signs.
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

// rangeTitles returns titles such as "Start IP" and "ip_from" for the words that name one end of a range.
func rangeTitles(words ...string) (titles []string) {
	for _, w := range words {
		titles = append(titles, w)
		for _, noun := range []string{"ip", "ipv4", "ipv6", "addr", "address", "ipaddress", "adresse", "range"} {
			titles = append(titles, w+noun, noun+w)
		}
	}
	return titles
}

// flat is a name without what people write in different ways.
func flat(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) && !unicode.Is(unicode.Mn, r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, norm.NFD.String(s))
}

// column is one that is read.
type column struct {
	index int
	field Field
	title string
	sure  bool // the user said what it is
}

// place names the column as the spreadsheet does, with its title.
func (c column) place() string {
	return fmt.Sprintf("column %s (%s)", letters(c.index), cmp.Or(spelling.Short(c.title), "no title"))
}

// letters is the name of a column: A, B, … AA.
func letters(i int) string {
	if i < 26 {
		return string(rune('A' + i))
	}
	return letters(i/26-1) + letters(i%26)
}

// header is where the names of the columns stand.
type header struct {
	row     int // the last row of it
	columns []column
}

// maxTitle is how many rows may stand above a table.
const maxTitle = 50

// maxTitleText is the length in bytes beyond which a text is no title.
const maxTitleText = 512

// findHeader finds the row whose cells are best known as names of columns. Groups of columns may have a title of their own in the row above,
// in a merged cell. Mapped are names that the user gave, by field.
func findHeader(rows [][]cell, mapped map[string]Field) header {
	best := header{row: -1}
	for i, row := range rows[:min(len(rows), maxTitle)] {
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

// readHeader reads a row as names of columns, below one with names of groups. A prefix in a group that is not known may be anything, and is
// taken for official space only if no other column has that.
func readHeader(row, above []cell, mapped map[string]Field) []column {
	first := slices.IndexFunc(above, func(c cell) bool { return c.text != "" })
	if first == 0 && !slices.ContainsFunc(above[1:], func(c cell) bool { return c.text != "" }) {
		above = nil // a title of the table
	}
	var out, grouped []column
	group := ""
	for i := range max(len(row), len(above)) {
		own, over := at(row, i).text, at(above, i).text
		if len(own)+len(over) > maxTitleText {
			continue
		}
		if over != "" {
			group = over
		}
		if own == "" { // the name stands in a cell over both rows
			own = over
			group = ""
		}
		title := strings.TrimSpace(group + " " + own)
		f, ok := fieldOf(title, letters(i), mapped)
		_, sure := mappedTo(title, letters(i), mapped)
		if !ok && group != "" {
			_, sure = mappedTo(own, "", mapped)
			f, ok = fieldOf(own, "", mapped)
			switch around, known := fieldOf(group, "", nil); {
			case f == First && around == Link:
				f = Link
			case f != Official, sure && around != Link:
			case around == Link:
				f = Link
			case !known:
				if ok = false; !linkWord().MatchString(group) {
					grouped = append(grouped, column{i, f, title, false})
				}
			}
		}
		if ok && own != "" {
			out = append(out, column{i, f, title, sure})
		}
	}
	if !slices.ContainsFunc(out, func(c column) bool { return c.field == Official }) {
		out = append(out, grouped...)
	}
	return out
}

//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	// linkWord finds a hint at links in a title or role.
	linkWord = spelling.Pattern(`(?i)link|\bwan\b|p2p|\bptp\b|point.to.point|transfer|interco`)
	// decoration finds what Infoblox and phpIPAM put before a custom field, and a unit after a capacity.
	decoration = spelling.Pattern(`(?i)^(?:EA-|custom_)|[ _(\[]+(?:in )?[kmgt]?(?:bps|bits?|bits?/s|b/s)[)\]]?$`)
)

// fieldOf is what a column is about. What the user gave counts before the usual names, and takes a column from them.
func fieldOf(title, letter string, mapped map[string]Field) (Field, bool) {
	if f, ok := mappedTo(title, letter, mapped); ok {
		return f, true
	}
	name, bare := flat(title), flat(decoration().ReplaceAllString(width.Fold.String(title), ""))
	for _, f := range Fields() {
		allowsAffix := f.Field == Name || f.Field == ID || f.Field == Capacity
		if slices.Contains(f.Names, name) || allowsAffix && slices.Contains(f.Names, bare) {
			return f.Field, true
		}
	}
	return "", false
}

func mappedTo(title, letter string, mapped map[string]Field) (Field, bool) {
	for name, f := range mapped {
		if flat(name) == flat(title) || name == letter {
			return f, true
		}
	}
	return "", false
}

// plainLetters writes letters with accents without them.
func plainLetters(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Mn, r) {
			return -1
		}
		return r
	}, norm.NFD.String(strings.ReplaceAll(s, "ß", "ss")))
}
