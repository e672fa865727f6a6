package importer

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/config/manifest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// collect returns a collection of the source "crm" that is filled from lines. Each line is
// "official CUSTOMER PREFIX", "link CUSTOMER PREFIX" or "block PREFIX". The customer "-" means a
// link without a customer.
func collect(t *testing.T, fields string, lines ...string) *Collection {
	t.Helper()
	c := New("crm", strings.Fields(fields)...)
	for _, line := range lines {
		word := strings.Fields(line)
		p := netip.MustParsePrefix(word[len(word)-1])
		switch word[0] {
		case "official":
			c.AddOfficial(word[1], p, line)
		case "link":
			c.AddLink(strings.Trim(word[1], "-"), p, &pb.Link{Pe: "pe1"}, line)
		case "block":
			c.ProtectLinkSpace(p)
		default:
			t.Fatalf("invalid test line %q, want official, link or block", line)
		}
	}
	return c
}

func toYAML(t *testing.T, docs []*pb.Document) string {
	t.Helper()
	var b strings.Builder
	if err := manifest.Write(&b, docs...); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func parseDocuments(t *testing.T, text string) []*pb.Document {
	t.Helper()
	docs, err := manifest.Parse("known", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return manifest.Protos(docs)
}

const (
	block = "kind: ProtectedBlock\nname: crm-links\npurpose: link-block\nprefixes:\n"
	note  = "note: 'import-crm: links without a customer of their own'\n"
)

// TestPrefixesAreAssignedToCustomersOrBlocks checks that every link is protected, either as a
// customer's link or in a protected block, regardless of which customers claim it.
func TestPrefixesAreAssignedToCustomersOrBlocks(t *testing.T) {
	// The field want holds the resulting documents, and doubt holds words from the expected
	// warning.
	for _, row := range []struct {
		name  string
		lines []string
		want  string
		doubt string
	}{
		{"one customer", []string{"link a 198.51.100.4/30", "link - 198.51.100.4/30"}, "kind: Customer\nid: a\nlinks:\n- prefix: 198.51.100.4/30\n  pe: pe1\ntags:\n- import-crm\n", ""},
		{"no customer", []string{"link - 198.51.100.4/30"}, block + "- 198.51.100.4/30\n" + note, ""},
		{
			"two customers",
			[]string{"official a 203.0.113.0/24", "link a 198.51.100.4/30", "link b 198.51.100.4/30"},
			block + "- 198.51.100.4/30\n" + note + "---\nkind: Customer\nid: a\nofficial:\n- 203.0.113.0/24\ntags:\n- import-crm\n", "198.51.100.4/30 is assigned to a and b",
		},
		{"one subnet, two masks", []string{"link a 198.51.100.0/29", "link a 198.51.100.4/30"}, "kind: Customer\nid: a\nlinks:\n- prefix: 198.51.100.0/29\n  pe: pe1\ntags:\n- import-crm\n", ""},
		{
			"a pool with a link",
			[]string{"link - 198.51.100.0/24", "link a 198.51.100.4/30"},
			block + "- 198.51.100.0/24\n" + note + "---\nkind: Customer\nid: a\nlinks:\n- prefix: 198.51.100.4/30\n  pe: pe1\ntags:\n- import-crm\n", "",
		},
		{
			"a link that contains another customer's link",
			[]string{"link b 198.51.100.0/29", "link a 198.51.100.4/30"},
			block + "- 198.51.100.0/29\n" + note + "---\nkind: Customer\nid: a\nlinks:\n- prefix: 198.51.100.4/30\n  pe: pe1\ntags:\n- import-crm\n", "contains links of a",
		},
		{
			"a customer inside",
			[]string{"official a 203.0.113.0/24", "official b 203.0.113.64/26"},
			"kind: Customer\nid: a\nofficial:\n- 203.0.113.0/24\ntags:\n- import-crm\n---\nkind: Customer\nid: b\nofficial:\n- 203.0.113.64/26\nwithin: a\ntags:\n- import-crm\n", "is imported as a nested customer",
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			c := collect(t, "official links", row.lines...)
			if diff := cmp.Diff(row.want, toYAML(t, c.Documents(nil).Documents)); diff != "" || len(c.Errors) > 0 {
				t.Errorf("documents (-want +got):\n%s\nerrors: %v, want none", diff, c.Errors)
			}
			if len(c.Doubts) > 0 != (row.doubt != "") || len(c.Doubts) > 0 && !strings.Contains(c.Doubts[0].Text, row.doubt) {
				t.Errorf("warnings = %v, want the first to contain %q (none if empty)", c.Doubts, row.doubt)
			}
		})
	}
}

// TestImportMergesWithExistingDocuments checks that an import replaces the prefixes that the same
// source wrote earlier, only adds to those of other customers, and keeps the fields that the source
// does not provide.
func TestImportMergesWithExistingDocuments(t *testing.T) {
	// The tag import-crm marks what this source wrote earlier. The customer "hand" was entered by
	// hand, "other" is from another source, and "gone" is no longer in this one.
	known := parseDocuments(t, `
kind: Customer
id: a
official: [192.0.2.0/24]
links: [{prefix: 198.51.100.4/30, pe: old, state: moving}, {prefix: 198.51.100.16/30, pe: pe9}]
contacts: [noc@a.example]
services: [{protocol: tcp, ports: [443]}]
tags: [import-crm, gold]
---
{kind: Customer, id: hand, official: [198.18.0.0/24], links: [{prefix: 198.51.100.8/30}]}
---
{kind: Customer, id: other, official: [198.18.1.0/24], tags: [import-hr]}
---
{kind: Customer, id: gone, official: [198.18.2.0/24], tags: [import-crm]}
---
{kind: ProtectedBlock, name: crm-links, purpose: link-block, prefixes: [198.51.101.0/30], note: "import-crm: links"}
---
{kind: ProtectedBlock, name: lan, purpose: ixp-lan, prefixes: [198.51.102.0/24]}
`)
	c := collect(t, "official links", "official a 203.0.113.0/24", "link a 198.51.100.4/30", "official hand 198.19.0.0/16", "link hand 198.51.100.8/30")
	r := c.Documents(known)
	want := `kind: ProtectedBlock
name: crm-links
purpose: link-block
prefixes:
- 198.51.101.0/30
note: 'import-crm: links without a customer of their own'
---
kind: Customer
id: a
official:
- 203.0.113.0/24
links:
- prefix: 198.51.100.4/30
  pe: pe1
  state: moving
- prefix: 198.51.100.16/30
  pe: pe9
contacts:
- noc@a.example
tags:
- import-crm
- gold
services:
- protocol: tcp
  ports:
  - '443'
---
kind: Customer
id: hand
official:
- 198.18.0.0/24
- 198.19.0.0/16
links:
- prefix: 198.51.100.8/30
  pe: pe1
`
	if diff := cmp.Diff(want, toYAML(t, r.Documents)); diff != "" || len(c.Errors) > 0 {
		t.Errorf("documents (-want +got):\n%s\nerrors: %v, want none", diff, c.Errors)
	}
	var gone []string
	for _, ref := range r.Gone {
		gone = append(gone, ref.GetKind()+"/"+ref.GetName())
	}
	if diff := cmp.Diff([]string{"Customer/gone"}, gone); diff != "" {
		t.Errorf("documents that are no longer in the source (-want +got):\n%s", diff)
	}
	again := collect(t, "official links", "official a 203.0.113.0/24", "link a 198.51.100.4/30", "official hand 198.19.0.0/16")
	if diff := cmp.Diff(toYAML(t, r.Documents), toYAML(t, again.Documents(r.Documents).Documents)); diff != "" {
		t.Errorf("a second import changes (-first +second):\n%s", diff)
	}
}
