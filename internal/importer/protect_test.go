package importer

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestUnreviewedImportOnlyExtendsItsOwnProtectedBlocks checks that an import that is applied
// without review only adds prefixes to the protected blocks of its own source. A wide prefix that
// contains official prefixes must be left for review, and a block of the same name that the import
// did not create is an error.
func TestUnreviewedImportOnlyExtendsItsOwnProtectedBlocks(t *testing.T) {
	known := parseDocuments(t, `
{kind: Customer, id: a, official: [203.0.113.0/24], links: [{prefix: 198.51.100.4/30}], tags: [import-crm]}
---
{kind: ProtectedBlock, name: crm-links, purpose: link-block, prefixes: [198.51.100.8/30], note: "import-crm: links"}
---
{kind: ProtectedBlock, name: core, purpose: infrastructure, prefixes: [198.51.101.0/24]}
`)
	// Each row holds the lines of the source (see collect), the cluster's documents, the blocks
	// that the import must write, and the prefixes that it must leave for review.
	for _, row := range []struct {
		name        string
		lines       []string
		known       []*pb.Document
		blocks, not string
	}{
		{"nothing new", []string{"official a 203.0.113.0/24", "link a 198.51.100.4/30", "link - 198.51.101.4/30"}, known, "", "[]"},
		{"a new link beside old ones that the source has no more", []string{"official a 192.0.2.0/24", "link b 198.51.100.12/30"}, known, "crm-links 198.51.100.8/30 198.51.100.12/30", "[]"},
		{"a link that moved", []string{"link b 198.51.100.4/30"}, known, "", "[]"},
		{"a pool around official prefixes", []string{"official a 203.0.113.0/24", "block 203.0.0.0/16", "block 198.18.0.0/24"}, known, "crm-links 198.18.0.0/24 198.51.100.8/30", "[203.0.0.0/16]"},
		{"a link that was taken for official space", []string{"official b 192.0.2.4/30", "link - 192.0.2.4/30"}, nil, "crm-links 192.0.2.4/30", "[]"},
		{"an empty cluster", []string{"official a 203.0.113.0/24", "link a 198.51.100.4/30"}, nil, "crm-links 198.51.100.4/30", "[]"},
	} {
		t.Run(row.name, func(t *testing.T) {
			c := collect(t, "official links", row.lines...)
			blocks, left, err := c.ProtectionDocuments(c.Documents(row.known), row.known)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, d := range blocks {
				got = append(got, d.GetProtectedBlock().GetName()+" "+strings.Join(d.GetProtectedBlock().GetPrefixes(), " "))
			}
			if diff := cmp.Diff(row.blocks, strings.Join(got, "; ")); diff != "" {
				t.Errorf("blocks (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(row.not, fmt.Sprint(left)); diff != "" {
				t.Errorf("prefixes that need review (-want +got):\n%s", diff)
			}
		})
	}
	// This block lacks the note "import-crm", which marks the blocks that the import has created.
	others := parseDocuments(t, `{kind: ProtectedBlock, name: crm-links, purpose: link-block, prefixes: [198.51.100.8/30]}`)
	c := collect(t, "links", "link a 198.51.100.4/30")
	if blocks, _, err := c.ProtectionDocuments(c.Documents(others), others); err == nil {
		t.Errorf("ProtectionDocuments() = %v, nil; want an error, because the import did not create the block crm-links", blocks)
	}
}
