package table

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/importer"
)

// importYAML reads a table, and returns the documents as YAML, the errors and the warnings.
func importYAML(t *testing.T, data []byte, mapped map[string]Field) (text, wrong, doubts string) {
	t.Helper()
	c, err := Read("crm", data, Options{Columns: mapped})
	if err != nil {
		return "", err.Error(), ""
	}
	var b strings.Builder
	if err := manifest.Write(&b, c.Documents(nil).Documents...); err != nil {
		t.Fatal(err)
	}
	lines := func(list []importer.Finding) string {
		var out []string
		for _, f := range list {
			out = append(out, f.String())
		}
		return strings.Join(out, "\n")
	}
	return b.String(), lines(c.Errors), lines(c.Doubts)
}

const plain = "ID;Name;Prefix;Link;PE;Interface\nuni-a;Universität A;203.0.113.0/24;198.51.100.4/30;pe1;xe-0/0/1\n"

const plainDocument = `kind: Customer
id: uni-a
name: Universität A
official:
- 203.0.113.0/24
links:
- prefix: 198.51.100.4/30
  pe: pe1
  interface: xe-0/0/1
tags:
- import-crm
`

// TestEncodingsYieldSameDocuments checks that the same table gives the same documents in every
// supported encoding and layout.
func TestEncodingsYieldSameDocuments(t *testing.T) {
	var wide []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + strings.ReplaceAll(plain, ";", "\t"))) {
		wide = binary.LittleEndian.AppendUint16(wide, unit)
	}
	for name, data := range map[string][]byte{
		"semicolons":                 []byte(plain),
		"commas":                     []byte(strings.ReplaceAll(plain, ";", ",")),
		"a byte-order mark and CRLF": []byte("\ufeff" + strings.ReplaceAll(plain, "\n", "\r\n")),
		"lines of Excel for Mac":     []byte(strings.ReplaceAll(plain, "\n", "\r")),
		"UTF-16 with tabs":           wide,
		"a row of totals":            []byte(plain + "Total;1\n"),
		"sep=":                       []byte("sep=;\n" + plain),
		"a title, empty rows, notes": []byte("Customers, as of 2026-12-01\n\n" + plain + "\n\nprepared by the sales team\n"),
		"groups of columns":          []byte("Customer;;;Link;;\n" + strings.Replace(plain, "Link;PE", "Prefix;PE", 1)),
		"a group with another name":  []byte("Kunde;;;Transfernetz;;\n" + strings.Replace(plain, "Link;PE", "IPv4;Router", 1)),
		"a header for each page":     []byte(plain + strings.SplitAfter(plain, "\n")[0]),
		"blanks and text marks":      []byte(strings.NewReplacer("uni-a", `"=""uni-a"""`, "203.0.113.0/24", " 203.0.113.0 /24\u00a0").Replace(plain)),
		"a workbook":                 workbook(t, "", plain),
	} {
		t.Run(name, func(t *testing.T) {
			got, wrong, _ := importYAML(t, data, nil)
			if diff := cmp.Diff(plainDocument, got); diff != "" || wrong != "" {
				t.Errorf("documents (-want +got):\n%s\nerrors: %q, want none", diff, wrong)
			}
		})
	}
}

// TestUnambiguousCellsAreAccepted checks that Read accepts the various notations of a cell as long
// as they have only one meaning.
func TestUnambiguousCellsAreAccepted(t *testing.T) {
	// The field want lists the expected official prefixes, and doubt is part of the expected
	// warning.
	for _, row := range []struct{ name, in, want, doubt string }{
		{"several prefixes", "id;prefix\na;\"203.0.113.0/25, 198.51.100.0/24\n2001:db8::/32\"\n", "198.51.100.0/24 203.0.113.0/25 2001:db8::/32", ""},
		{"prefixes between blanks", "id;prefix\na;203.0.113.0/25 198.51.100.0 255.255.255.0 192.0.2.0 /24\n", "192.0.2.0/24 198.51.100.0/24 203.0.113.0/25", ""},
		{"a column for the mask", "id;network;netmask\na;203.0.113.0;255.255.255.128\n", "203.0.113.0/25", ""},
		{"the mask as a length", "id;network;netmask\na;203.0.113.0;25\n", "203.0.113.0/25", ""},
		{"a range", "id;prefix\na;203.0.113.0 - 203.0.113.63\n", "203.0.113.0/26", ""},
		{"host bits", "id;prefix\na;203.0.113.7/24\n", "203.0.113.0/24", "row 2, column B (prefix): 203.0.113.7/24 has host bits set and is treated as 203.0.113.0/24"},
		{"a row for each prefix", "id;prefix\na;203.0.113.0/24\na;192.0.2.0/24\n", "192.0.2.0/24 203.0.113.0/24", ""},
		{"the customer named once", "id;prefix\na;203.0.113.0/24\n;192.0.2.0/24\n", "192.0.2.0/24 203.0.113.0/24", "row 3: this row has no customer and is treated as another row of a"},
		{"nothing, in words", "id;prefix;ipv6 prefix\na;203.0.113.0/24;n/a\n", "203.0.113.0/24", ""},
		{"decimals in an id", "id;prefix\n4711.0;203.0.113.0/24\n", "203.0.113.0/24", ""},
		{"a column that is not read", "id;prefix;CPE\na;203.0.113.0/24;192.0.2.1\n", "203.0.113.0/24", "row 1, column C (CPE): this column has addresses and is not read"},
	} {
		t.Run(row.name, func(t *testing.T) {
			c, err := Read("crm", []byte(row.in), Options{})
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, d := range c.Documents(nil).Documents {
				got = append(got, d.GetCustomer().GetOfficial()...)
			}
			if diff := cmp.Diff(row.want, strings.Join(got, " ")); diff != "" || len(c.Errors) > 0 {
				t.Errorf("official prefixes (-want +got):\n%s\nerrors: %v, want none", diff, c.Errors)
			}
			if doubts := fmt.Sprint(c.Doubts); !strings.Contains(doubts, row.doubt) || row.doubt == "" && len(c.Doubts) > 0 {
				t.Errorf("warnings = %s, want them to contain %q (none if empty)", doubts, row.doubt)
			}
		})
	}
}

// TestInvalidOrAmbiguousTablesAreRejected checks that the error for invalid or ambiguous input
// names its location or the correction.
func TestInvalidOrAmbiguousTablesAreRejected(t *testing.T) {
	for _, row := range []struct{ name, in, want string }{
		{"no prefix", "id;prefix\na;\"x\ny\"\nb;203.0.113.300/24\n", `row 3, column B (prefix): "203.0.113.300/24" is not an IP prefix; write a prefix such as`},
		{"an address as a number", "id;prefix\na;192168100200\n", "write 192.168.100.200 with its length"},
		{"a network without length", "id;prefix\na;203.0.113.0\n", "203.0.113.0 has no prefix length; add it after a slash, such as 203.0.113.0/24"},
		{"a link without length", "id;prefix;link\na;203.0.113.0/24;198.51.100.6\n", "row 2, column C (link): link 198.51.100.6 has no prefix length, so its other end is unknown; write the subnet, such as 198.51.100.4/30"},
		{"a name of two customers", "id;name;prefix\na;Uni;203.0.113.0/24\nb;Uni;192.0.2.0/24\n;Uni;198.51.100.0/24\n", `a and b both have the name "Uni"; use the id instead`},
		{"a rounded id", "id;prefix\n1.2E+11;203.0.113.0/24\n", `row 2, column A (id): the spreadsheet converted the id to "1.2E+11"`},
		{"one id for two", "customer;prefix\nUni A;203.0.113.0/24\nuni-a;192.0.2.0/24\n", `"uni-a" and "uni a" would both get the customer id uni-a`},
		{"space of two customers", "id;prefix\na;203.0.113.0/24\nb;203.0.113.0/24\n", "row 3, column B (prefix): 203.0.113.0/24 is an official prefix of both b and a (row 2, column B (prefix))"},
		{"no customer", "id;prefix\n\n;203.0.113.0/24\n", "row 3, column B (prefix): this prefix has no customer"},
		{"no header", "203.0.113.0/24;uni-a\n", "no header row found"},
		{"an open quotation mark", "id;prefix\na;\"203.0.113.0/24\nb;192.0.2.0/24\n", "line 2: a quotation mark is unclosed or appears inside a cell"},
		{"links or official prefixes", "id;prefix;router\na;198.51.100.0/30;pe1\n", "if the prefixes are links, name their column Link, otherwise name it Official"},
		{"a link as wide as a customer", "id;link\na;203.0.0.0/16\n", "customer a: links[0].prefix"},
		{"an error in place of a link", "id;prefix;link\na;203.0.113.0/24;#N/A\n", "row 2, column C (link): the spreadsheet shows the error #N/A here"},
		{"a link without length beside a mask", "id;network;netmask;link\na;203.0.113.0;255.255.255.0;198.51.100.5\n", "link 198.51.100.5 has no prefix length"},
		{"a group that says nothing", "Customer;;WAN\nid;prefix;prefix\na;203.0.113.0/24;198.51.100.0/30\n", "column C (prefix): this column has subnets but is not read; add --column C=link"},
		{"Windows-1252", strings.ReplaceAll(plain, "ä", "\xe4"), "line 2 is not UTF-8 text"},
		{"an old workbook", "\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", "save it as .xlsx"},
		{"a damaged workbook", "PK\x03\x04abc", "the file may be incomplete"},
	} {
		t.Run(row.name, func(t *testing.T) {
			if _, wrong, _ := importYAML(t, []byte(row.in), nil); !strings.Contains(wrong, row.want) {
				t.Errorf("import errors = %q, want them to contain %q", wrong, row.want)
			}
		})
	}
}

// TestColumnsCanBeMappedByTitleOrLetter checks that the user can map columns with unknown titles by
// title or by letter, and that mapping a missing column is an error.
func TestColumnsCanBeMappedByTitleOrLetter(t *testing.T) {
	in := strings.NewReplacer("Prefix", "Zuteilung", "Link", "WAN").Replace(plain)
	if got, wrong, _ := importYAML(t, []byte(in), map[string]Field{"zuteilung": Official, "D": Link}); got != plainDocument || wrong != "" {
		t.Errorf("got documents:\n%s\nerrors: %q\nwant no errors and:\n%s", got, wrong, plainDocument)
	}
	if _, wrong, _ := importYAML(t, []byte(plain), map[string]Field{"WAN": Link}); !strings.Contains(wrong, `there is no column "WAN" for link`) {
		t.Errorf("mapping a missing column: errors = %q, want one that there is no column \"WAN\" for link", wrong)
	}
}

// TestLinksOnSeparateSheetAreJoinedToCustomers checks a workbook in which the links have their own
// sheet and refer to customers by ID or by name. One customer's ID is in a merged cell.
func TestLinksOnSeparateSheetAreJoinedToCustomers(t *testing.T) {
	// The sheets S1 to S3 hold the customers, the links and a note. A2:A3 is the merged cell, and
	// #37623 is a date cell.
	got, wrong, doubts := importYAML(t, workbook(t, "A2:A3",
		"id;name;prefix\nuni-a;Uni A;203.0.113.0/24\n;;192.0.2.0/24\nuni-b;Uni B;2001:db8::/32\n",
		"customer;link;pe;interface\nUni A;198.51.100.0/31;pe1;#37623\nuni-b;198.51.100.2/31;pe1;xe-0/0/2\n;198.51.101.2/31;pe2;xe-0/0/3\n",
		"What we agreed\n"), nil)
	want := `kind: Customer
id: uni-a
name: Uni A
official:
- 192.0.2.0/24
- 203.0.113.0/24
links:
- prefix: 198.51.100.0/31
  pe: pe1
tags:
- import-crm
---
kind: Customer
id: uni-b
name: Uni B
official:
- 2001:db8::/32
links:
- prefix: 198.51.100.2/31
  pe: pe1
  interface: xe-0/0/2
- prefix: 198.51.101.2/31
  pe: pe2
  interface: xe-0/0/3
tags:
- import-crm
`
	if diff := cmp.Diff(want, got); diff != "" || wrong != "" {
		t.Errorf("documents (-want +got):\n%s\nerrors: %q, want none", diff, wrong)
	}
	if diff := cmp.Diff(`sheet "S3": not read, because no header row was found
sheet "S2", row 2, column D (interface): the spreadsheet converted the interface to a date (2003-01-02), so it is ignored; format the column as text, and type it again
sheet "S2", row 4: this row has no customer and is treated as another row of uni-b`, doubts); diff != "" {
		t.Errorf("warnings (-want +got):\n%s", diff)
	}
}

// TestReadTableOf2000Customers checks the import of 2,000 customers with a prefix and a link each.
func TestReadTableOf2000Customers(t *testing.T) {
	var b strings.Builder
	b.WriteString("id;name;prefix;link;pe;interface\n")
	for i := range 2000 {
		fmt.Fprintf(&b, "c%d;Customer %d;10.%d.%d.0/24;192.168.%d.%d/30;pe%d;xe-0/0/%d\n", i, i, i/250, i%250, i/64, i%64*4, i%20, i%48)
	}
	for name, data := range map[string][]byte{"CSV": []byte(b.String()), "a workbook": workbook(t, "", b.String())} {
		t.Run(name, func(t *testing.T) {
			c, err := Read("crm", data, Options{})
			if err != nil {
				t.Fatal(err)
			}
			if r := c.Documents(nil); r.Customers != 2000 || r.Official != 2000 || r.Links != 2000 || len(c.Errors) > 0 {
				t.Errorf("got %d customers, %d prefixes, %d links and errors %v; want 2000 of each and no errors", r.Customers, r.Official, r.Links, c.Errors)
			}
		})
	}
}

// FuzzRead checks that Read does not panic on any file, and that the documents of an import without
// errors can be written as YAML and parsed again.
func FuzzRead(f *testing.F) {
	f.Add([]byte(plain))
	f.Add([]byte(netboxExport))
	f.Add([]byte(infobloxExport))
	f.Add([]byte("sep=,\nid,prefix,link\na,203.0.113.0 255.255.255.0,\"198.51.100.1/30\n198.51.100.5/30\"\n"))
	f.Add([]byte("\xff\xfei\x00d\x00;\x00l\x00i\x00n\x00k\x00"))
	f.Add(workbook(f, "A1:A2", plain, plain))
	f.Fuzz(func(t *testing.T, data []byte) {
		c, err := Read("crm", data, Options{})
		if err != nil {
			return
		}
		first := c.Documents(nil)
		if len(c.Errors) > 0 {
			return
		}
		var b bytes.Buffer
		if err := manifest.Write(&b, first.Documents...); err != nil {
			t.Fatal(err)
		}
		if len(first.Documents) == 0 {
			return
		}
		if _, err := manifest.Parse("f", b.Bytes()); err != nil {
			t.Fatalf("parsing the generated documents: %v, want no error\n%s", err, b.String())
		}
	})
}

// TestTableThatIsNotUnicodeStillYieldsItsLinks checks that a scheduled import can protect the links
// of a table whose names it cannot read.
func TestTableThatIsNotUnicodeStillYieldsItsLinks(t *testing.T) {
	c, err := Read("crm", []byte(strings.ReplaceAll(plain, "ä", "\xe4")), Options{})
	if err != nil {
		t.Fatal(err)
	}
	blocks, _, err := c.ProtectionDocuments(c.Documents(nil), nil)
	if err != nil || len(c.Errors) != 1 || len(blocks) != 1 || !slices.Equal(blocks[0].GetProtectedBlock().GetPrefixes(), []string{"198.51.100.4/30"}) {
		t.Errorf("ProtectionDocuments() = %v, %v with the errors %v; want the link and one error", blocks, err, c.Errors)
	}
}
