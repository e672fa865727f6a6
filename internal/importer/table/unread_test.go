package table

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/importer"
)

// TestUnreadSubnetsAreRefused checks that subnets outside the imported columns are an error, and
// that the options which the error names resolve it.
func TestUnreadSubnetsAreRefused(t *testing.T) {
	const (
		customers = "ID;Prefix\na;203.0.113.0/24\n"
		official  = "a 203.0.113.0/24"
		link      = "198.51.100.4/30"
		both      = official + " link " + link
	)
	withColumn := func(titles, cells string) []byte {
		return []byte("ID;Prefix;" + titles + "\na;203.0.113.0/24;" + cells + "\n")
	}
	column := func(name string, f Field) Options { return Options{Columns: map[string]Field{name: f}} }
	sheet := func(read bool) Options { return Options{Sheets: map[string]bool{"S2": read}} }
	for _, tt := range []struct {
		name string
		in   []byte
		says string
		fix  Options
		want string
	}{
		{"unknown title", withColumn("WAN", link), "--column WAN=link", column("WAN", Link), both},
		{"title with a quote", withColumn("Customer's WAN", link), `--column 'Customer'\''s WAN=link'`, column("Customer's WAN", Link), both},
		{"title without letters", withColumn("#", link), "--column C=link", column("C", Link), both},
		{"netmask", withColumn("WAN", "198.51.100.4 255.255.255.252"), "WAN=link", column("WAN", Link), both},
		{"range", withColumn("WAN", "198.51.100.4 - 198.51.100.7"), "WAN=link", column("WAN", Link), both},
		{"IPv6", withColumn("WAN", "2001:DB8::/127"), "WAN=link", column("WAN", Link), official + " link 2001:db8::/127"},
		{"IPv6 in full", withColumn("WAN", "2001:db8:0:0:0:0:0:2/127"), "WAN=link", column("WAN", Ignore), official},
		{"length in the next column", withColumn("WAN;Bits", "198.51.100.4;30"), "WAN=link", column("WAN", Ignore), official},
		{"one end of a link", withColumn("WAN IP", "198.51.100.6"), "'WAN IP=link'", column("WAN IP", Ignore), official},
		{"range in two columns", withColumn("Start;End", "198.51.100.4;198.51.100.7"), "--column C=link", Options{Columns: map[string]Field{"C": Link, "D": Last}}, both},
		{"in a column of roles", withColumn("Role", link), "Role=link", column("Role", Link), both},
		{"within text", withColumn("Note", "WAN:198.051.100.004/30"), "Note=link", column("Note", Ignore), official},
		{"full-width digits", withColumn("WAN", "１９８.５１.１００.４／３０"), "WAN=link", column("WAN", Ignore), official},
		{"in a column of contacts", withColumn("NOC", link), "read as contacts, but has subnets", column("C", Link), both},
		{"hidden sheet", workbook(t, "", customers, "hidden:ID;Link\na;"+link), "--sheet S2=read", sheet(true), both},
		{"hidden sheet, ignored", workbook(t, "", customers, "hidden:"+link), "--sheet S2=ignore", sheet(false), official},
		{"hidden sheet that is too wide", workbook(t, "", customers, "hidden:"+strings.Repeat(";", maxColumns)+link), "cannot search this sheet", sheet(false), official},
		{"sheet with unknown titles", workbook(t, "", customers, "ID;WAN\na;"+link), "--column TITLE=link", column("WAN", Link), both},
		{"sheet without titles", workbook(t, "", customers, "a;"+link), "--sheet S2=ignore", sheet(false), official},
		{
			"a letter that holds links on another sheet", workbook(t, "", "ID;Prefix\na;203.0.113.0/24;192.0.2.0/24", "ID;PE;Link\na;pe1;"+link),
			"--column 'S1!C=link'", column("S1!C", Ignore), both,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if _, wrong, _ := importYAML(t, tt.in, nil); !strings.Contains(wrong, tt.says) {
				t.Errorf("errors = %q, want them to contain %q", wrong, tt.says)
			}
			c, err := Read("crm", tt.in, tt.fix)
			if err != nil {
				t.Fatal(err)
			}
			got := summary(c.Documents(nil).Documents)
			c.RefuseGuesses(nil, nil)
			if got != tt.want || len(c.Errors) > 0 {
				t.Errorf("with %v: got %s and errors %v, want %s and none", tt.fix, got, c.Errors, tt.want)
			}
		})
	}
}

// TestHarmlessExtrasNeedNoFlag checks that an unreviewed import accepts what holds no address.
func TestHarmlessExtrasNeedNoFlag(t *testing.T) {
	for name, data := range map[string][]byte{
		"dates, times and ports": []byte("ID;Prefix;Since;Hours;Circuit\na;203.0.113.0/24;1.2.2026/27;08:00:00-17:00:00;xe-0/0/1:2\n"),
		"hidden list of values":  workbook(t, "", plain, "hidden:gold\nsilver"),
		"a sheet of links alone": workbook(t, "", plain, "Link\n192.0.2.0/31"),
		"NetBox export":          []byte("Prefix,Parent,Tenant,Role\n203.0.113.0/24,203.0.0.0/16,A,\n198.51.100.4/30,,A,P2P\n"),
	} {
		c, err := Read("crm", data, Options{})
		if err != nil {
			t.Fatal(err)
		}
		c.Documents(nil)
		if c.RefuseGuesses(nil, nil); len(c.Errors) > 0 {
			t.Errorf("%s: errors = %v, want none", name, c.Errors)
		}
	}
}

// TestGuessesAreRefusedUntilAccepted checks that each guess needs its own kind of acceptance.
func TestGuessesAreRefusedUntilAccepted(t *testing.T) {
	for _, tt := range []struct {
		kind importer.Guess
		in   string
	}{
		{importer.ContinuedRows, "id;prefix\na;203.0.113.0/24\n;192.0.2.0/24\n"},
		{importer.ContinuedRows, "id;contact\na;noc@a.example\n;abuse@a.example\n"},
		{importer.HostBits, "id;prefix\na;203.0.113.7/24\n"},
		{importer.SmallLinks, "id;prefix\na;203.0.113.4/30\n"},
		{importer.SmallOfficial, "id;prefix\na;2001:db8::/64\n"},
		{importer.Nesting, "id;prefix\na;203.0.113.0/24\nb;203.0.113.0/26\n"},
		{importer.SharedNames, "id;name;prefix\n1;A;203.0.113.0/24\n2;A;192.0.2.0/24\n"},
		{importer.LargestCapacity, "id;capacity\na;1Gbps\na;2Gbps\n"},
		{importer.SkippedValues, "id;capacity\na;500\n"},
		{importer.SkippedValues, "id;capacity\na;1Gbps\n;90Gbps\n"},
		{importer.SkippedValues, "id;contact\na;ask Bob\n"},
		{importer.SkippedValues, "Links are in 198.51.100.0/24\nid;prefix\na;203.0.113.0/24\n"},
		{importer.Unmapped, "id;prefix;CPE\na;203.0.113.0/24;192.0.2.1\n"},
		{importer.Unmapped, "id;link;\na;192.0.2.0/31;192.0.2.2/31\n"},
	} {
		refusals := func(accepted ...importer.Guess) string {
			c, err := Read("crm", []byte(tt.in), Options{})
			if err != nil {
				t.Fatal(err)
			}
			c.Documents(nil)
			if len(c.Errors) > 0 {
				t.Errorf("%q: errors = %v, want only warnings for a reviewed import", tt.in, c.Errors)
			}
			c.RefuseGuesses(accepted, nil)
			return fmt.Sprint(c.Errors)
		}
		var others []importer.Guess
		for _, g := range importer.AllGuesses() {
			if g.Guess != tt.kind {
				others = append(others, g.Guess)
			}
		}
		want := "--accept " + string(tt.kind)
		if tt.kind == importer.Unmapped {
			want = "--column"
		} else if got := refusals(tt.kind); got != "[]" {
			t.Errorf("%q with %s accepted: errors = %s, want none", tt.in, tt.kind, got)
		}
		if got := refusals(others...); !strings.Contains(got, want) {
			t.Errorf("%q: errors = %s, want them to contain %q", tt.in, got, want)
		}
	}
}
