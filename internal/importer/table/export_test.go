package table

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/importer"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const netboxExport = `ID,Prefix,Status,VRF,Tenant,Role,Tags
1,203.0.113.0/24,Active,Global,A,Customer,
2,192.0.2.0/26,Active,Global,,Infrastructure,ours
3,198.51.100.4/30,Active,Global,A,,
4,198.51.100.8/29,Active,,A,P2P,
5,198.51.100.0/24,Container,,,P2P,
6,10.0.0.0/24,Active,red,A,,
7,198.18.0.0/24,Deprecated,,A,,
`

const infobloxExport = `header-network,address*,netmask*,comment,EA-Customer
header-ipv6network,address*,cidr*,EA-Customer
header-hostrecord,fqdn*,addresses
network,203.0.113.0,255.255.255.0,,A
network,198.51.100.4,255.255.255.252,,
ipv6network,2001:db8:a::,48,A
hostrecord,a.example,192.0.2.1
`

// summary returns the documents as one line. A customer is written as its ID, its capacity, its
// official prefixes and "link PREFIX" for each link. A protected block is written as its name and
// its prefixes.
func summary(docs []*pb.Document) string {
	var out []string
	for _, d := range docs {
		c := d.GetCustomer()
		out = append(append(out, c.GetId(), d.GetProtectedBlock().GetName(), c.GetCapacity()), c.GetOfficial()...)
		out = append(out, d.GetProtectedBlock().GetPrefixes()...)
		for _, l := range c.GetLinks() {
			out = append(out, "link", l.GetPrefix())
		}
	}
	return strings.Join(strings.Fields(strings.Join(out, " ")), " ")
}

// TestReadRecognizesTableLayouts checks the documents and messages for exports of NetBox, Infoblox
// and phpIPAM, and for hand-written tables with unusual columns. An ambiguous layout must be
// rejected with advice.
func TestReadRecognizesTableLayouts(t *testing.T) {
	const a = "a 203.0.113.0/24"
	// Each row has a table (in), the user's assignment of columns (mapped), the expected summary of
	// the documents (want) and a part of the expected warnings or errors (says).
	for _, tt := range []struct {
		name, in   string
		mapped     map[string]Field
		want, says string // want is empty if the table is rejected
	}{
		{"NetBox", netboxExport, nil, "crm-links 198.51.100.0/24 " + a + " link 198.51.100.4/30 link 198.51.100.8/29", "without a customer: 192.0.2.0/26"},
		{"NetBox, decorated", "Details,,Owner\nID,Prefix,Tenant\n1,203.0.113.0/24,A\nTotal,,,1\n", nil, a, ""},
		{"NetBox with VRFs", "Prefix,VRF,Tenant\n203.0.113.0/24,inet,A\n", map[string]Field{"VRF": Ignore}, a, ""},
		{
			"words for no tenant", "Prefix,VRF,Tenant\n203.0.113.0/24,None,A\n192.0.2.0/26,,None\n192.0.2.64/26,,NULL\n192.0.2.128/26,,NoObject\n",
			nil, a, "without a customer: 192.0.2.0/26",
		},
		{
			"one name in two tenant groups", "Prefix,Tenant Group,Tenant\n203.0.113.0/24,North,A\n192.0.2.0/25,South,B\n192.0.2.128/25,North,B\n",
			nil, a + " b-north 192.0.2.128/25 b-south 192.0.2.0/25", "several tenant groups",
		},
		{
			"one id in a tenant group and outside", "id,prefix,tenant_group\na,203.0.113.0/24,None\na,192.0.2.0/24,South\n",
			nil, a + " a-South 192.0.2.0/24", "several tenant groups",
		},
		{
			"names with one id in two tenant groups", "Prefix,Tenant Group,Tenant\n203.0.113.0/24,North,Musée\n192.0.2.0/24,South,Musee\n",
			nil, "", `tenant groups "North" and "South" would both get the customer id musee`,
		},
		{
			"tenant groups with one id", "Prefix,Tenant Group,Tenant\n203.0.113.0/24,Liège,A\n192.0.2.0/24,Liege,A\n",
			nil, "", "would both get the customer id a-liege",
		},
		{
			"a name that another tenant group has with an id", "ID,Name,Tenant Group,Prefix\na,St. Mary,North,203.0.113.0/24\n,St Mary,South,192.0.2.0/24\n",
			nil, "", "would both get the customer id a",
		},
		{"Infoblox", infobloxExport, nil, "crm-links 198.51.100.4/30 " + a + " 2001:db8:a::/48", ""},
		{"phpIPAM", "Section,Subnet,custom_Customer\nx,Old (folder),\nx,203.0.113.0/24,A\nx,192.0.2.0/24,\n", nil, a, "without a customer"},
		{"Infoblox without a header", strings.SplitAfterN(infobloxExport, "\n", 2)[1], nil, "", "the header row for this type of network is missing"},
		{"NetBox without tenants", "ID,Prefix,Status,VRF,Role\n1,203.0.113.0/24,Active,,\n", nil, "", "no column identifies the customer"},
		{"no customer column", "Section,Subnet\nx,203.0.113.0/24\n", nil, "", "no column identifies the customer"},
		{"one name under two ids", "ID,Name,Prefix\n1,A,203.0.113.0/24\n2,A,192.0.2.0/24\n", nil, "1 203.0.113.0/24 2 192.0.2.0/24", "--column A=ignore"},
		{"a /127 among prefixes", "id,prefix\na,2001:db8::/127\n", nil, "a link 2001:db8::/127", "treated as a link"},
		{"an official /30", "id,official\na,203.0.113.0/30\n", nil, "a 203.0.113.0/30", "as small as a link"},
		{"a merged title", "id;link;\na;192.0.2.0/31;192.0.2.2/31\n", nil, "a link 192.0.2.0/31 link 192.0.2.2/31", "column C (no title)"},
		{"beyond the last title", "id;prefix\na;203.0.113.0/24;;192.0.2.0 /30\n", nil, "", "--column D=link"},
		{"untitled, by letter", "id;prefix\na;203.0.113.0/24;;192.0.2.0/30\n", map[string]Field{"D": Link}, a + " link 192.0.2.0/30", ""},
		{"lengths of both families", "id,ipv4,Prefix Length,ipv6,CIDR\na,203.0.113.64,26,2001:db8::,/48\n", nil, "a 203.0.113.64/26 2001:db8::/48", ""},
		{"length under an unknown title", "id,network,size\na,203.0.113.64,26\n", nil, "", "--column C=mask"},
		{"length in a column further off", "id,network,note,size\na,203.0.113.64,LAN,/26\n", nil, "", "--column D=mask"},
		{"length before the address", "id,bits,network\na,26,203.0.113.64\n", nil, "", "--column B=mask"},
		{"a host and its VLAN", "id,vlan,address\na,20,203.0.113.64\n", nil, "a 203.0.113.64/32", "not read: column B"},
		{"no titles", "A,192.0.2.0/31\nB,192.0.2.2/31\n", map[string]Field{"A": Name, "B": Link}, "", "insert a row of titles"},
		{"a table above the table", "id;link\na;192.0.2.0/31\n\nid;name;prefix\na;A;203.0.113.0/24\n", nil, "", "row 2: this row has the prefix 192.0.2.0/31"},
		{"AS number with a point", "id;prefix;asn\na;203.0.113.0/24;65.000\n", nil, "", "without a dot"},
		{"AS number with a comma", "id;prefix;asn\na;203.0.113.0/24;64,501\n", nil, "", "one AS number or several"},
		{"own titles with tabs", "Client\tBloc\nA\t203.0.113.0/24\n", map[string]Field{"Client": Name, "Bloc": Official}, a, ""},
		{"postal address", "id;address;prefix\na;1 Main St, Town;203.0.113.0/24\n", nil, a, "not read: column B"},
		{"unknown group title", "Customer;Details;\nid;prefix;asn\na;203.0.113.0/24;64501\n", nil, a, ""},
		{"capacity", "id;prefix;Capacity (Mbit/s)\na;203.0.113.0/24;500\na;;1G\n", nil, "a 1Gbps 203.0.113.0/24", "the larger one is used"},
		{"capacity without a unit", "id;prefix;capacity\na;203.0.113.0/24;500\n", nil, a, "has no unit"},
		{"empty rows", "id,prefix\na,203.0.113.0/24\n" + strings.Repeat(",\n", maxRows+1), nil, a, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, err := Read("crm", []byte(tt.in), Options{Columns: tt.mapped})
			if err != nil {
				t.Fatal(err)
			}
			got, says := summary(c.Documents(nil).Documents), fmt.Sprint(c.Doubts)
			if len(c.Errors) > 0 {
				got, says = "", fmt.Sprint(c.Errors)
			}
			if diff := cmp.Diff(tt.want, got); diff != "" || !strings.Contains(says, tt.says) {
				t.Errorf("summary of the documents (-want +got):\n%s\nwarnings or errors = %s, want them to contain %q", diff, says, tt.says)
			}
		})
	}
}

// TestReimportKeepsOmittedCapacityAndLinks imports a series of tables for one customer. It checks
// that a capacity or link that a later table omits is kept, and that a new capacity replaces the
// old one.
func TestReimportKeepsOmittedCapacityAndLinks(t *testing.T) {
	var known []*pb.Document
	for _, step := range []struct{ in, want string }{
		{"id;link;capacity\na;192.0.2.0/31;1Gbps\n", "a 1Gbps link 192.0.2.0/31"},
		{"id;link;capacity\na;192.0.2.0/31;\n", "a 1Gbps link 192.0.2.0/31"},
		{"id;link;capacity\na;192.0.2.0/31;2G\n", "a 2Gbps link 192.0.2.0/31"},
		{"id;prefix\na;192.0.2.2/31\n", "a 2Gbps link 192.0.2.0/31 link 192.0.2.2/31"},
	} {
		c, err := Read("crm", []byte(step.in), Options{})
		if err != nil {
			t.Fatal(err)
		}
		if known = c.Documents(known).Documents; summary(known) != step.want {
			t.Errorf("after importing %q: got %s, want %s", step.in, summary(known), step.want)
		}
	}
}

// TestReadEnforcesTableSizeLimits checks that Read rejects a table with too many rows, too many
// columns or too much text, and reports at most importer.MaxErrors errors.
func TestReadEnforcesTableSizeLimits(t *testing.T) {
	const head = "id;prefix\n"
	// In the workbook, one cell of 32,000 bytes is merged across 1,999 rows, and counts for each.
	for want, data := range map[string][]byte{
		"100000 rows":              []byte(head + strings.Repeat("a\n", maxRows)),
		"1024 columns":             []byte(head + strings.Repeat("a;", maxColumns+1)),
		"MiB in one row":           []byte(head + strings.Repeat("a", 2*maxRecord)),
		"in one cell":              []byte(head + strings.Repeat("a", maxCell+1)),
		"MiB of text in its cells": workbook(t, "A2:A2000", head+strings.Repeat("a", 32000)+strings.Repeat("\n", 2000)+"b"),
	} {
		if _, err := Read("crm", data, Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Read() error = %v, want one containing %q", err, want)
		}
	}
	if _, wrong, _ := importYAML(t, []byte(head+strings.Repeat("a;wrong\n", 1000)), nil); strings.Count(wrong, "\n")+1 != importer.MaxErrors {
		t.Errorf("a table with 1000 invalid rows yields %d errors, want the limit of %d", strings.Count(wrong, "\n")+1, importer.MaxErrors)
	}
}
