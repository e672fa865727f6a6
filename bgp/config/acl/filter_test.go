package acl_test

import (
	"flag"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/config/acl"
)

var update = flag.Bool("update", false, "write the golden files")

// blockConfig returns a configuration for one link block, with prefixes and a neighbour in both
// families.
func blockConfig(denying bool) acl.Config {
	c := acl.Config{
		Blocks: []acl.Block{{
			Name: "lb-7", Denying: denying,
			Prefixes: []netip.Prefix{netip.MustParsePrefix("2001:db8:ff::/48"), netip.MustParsePrefix("203.0.113.0/24"), netip.MustParsePrefix("198.51.100.0/25")},
		}},
		Neighbours: []netip.Addr{netip.MustParseAddr("2001:db8:ff::1"), netip.MustParseAddr("203.0.113.1")},
		Outside:    []string{"eth0", "eth1"},
	}
	if denying {
		c.Checked = []string{"no link in the block was seen sending since 2026-12-01."}
	}
	return c
}

// TestPrint compares the counting and the denying filter with a golden file for each format. It
// also checks that the order of the prefixes does not affect the output.
func TestPrint(t *testing.T) {
	for _, f := range acl.Formats() {
		t.Run(string(f), func(t *testing.T) {
			got := acl.Print(f, blockConfig(false)) + "\n" + acl.Print(f, blockConfig(true))
			turned := blockConfig(true)
			slices.Reverse(turned.Blocks[0].Prefixes)
			if !strings.HasSuffix(got, acl.Print(f, turned)) {
				t.Error("output changes when the prefixes are reversed, want it unchanged")
			}
			name := filepath.Join("testdata", string(f)+".golden")
			if *update {
				if err := os.WriteFile(name, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(string(want), got); diff != "" {
				t.Errorf("output differs from the golden file; run with -update to accept it (-want +got):\n%s", diff)
			}
		})
	}
}

// TestBlockFiltersGetDistinctNamesAndNumbers checks that 100 blocks with long, similar names get
// distinct term names and sequence numbers. Hashing the names alone would cause collisions among
// that many.
func TestBlockFiltersGetDistinctNamesAndNumbers(t *testing.T) {
	c := blockConfig(false)
	for i := range 100 {
		c.Known = append(c.Known, fmt.Sprintf("links-of-a-region-with-a-long-name-%d", i))
	}
	for f, pattern := range map[acl.Format]string{
		acl.Junos: `term \S+ from`, acl.SROS: `offset \d+`, acl.IOSXR: ` \d+ permit`, acl.EOS: ` \d+ permit`,
	} {
		owner, re := map[string]string{}, regexp.MustCompile(pattern)
		for _, name := range c.Known {
			c.Blocks[0].Name = name
			for _, id := range re.FindAllString(acl.Print(f, c), -1) {
				if other, taken := owner[id]; taken && other != name {
					t.Fatalf("%s: blocks %s and %s both use %q, want distinct identifiers", f, name, other, id)
				}
				owner[id] = name
			}
		}
		if len(owner) < len(c.Known) {
			t.Errorf("%s: found %d distinct matches of %q, want at least %d", f, len(owner), pattern, len(c.Known))
		}
	}
}

// TestPrintOmitsHarmfulCommands checks that the output contains none of a list of dangerous
// commands, such as one that detaches the operator's own filters or discards traffic to a block
// that is only counted.
func TestPrintOmitsHarmfulCommands(t *testing.T) {
	c := blockConfig(true)
	c.All, c.Blocks = true, append(c.Blocks, acl.Block{Name: "used", Prefixes: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}})
	for _, tt := range []struct {
		name    string
		format  acl.Format
		pattern string
	}{
		{"detaches any filter", acl.Junos, `delete interfaces`},
		{"detaches any filter", acl.SROS, `delete .* ingress filter`},
		{"loses the scope", acl.SROS, `(?m)^delete .*-filter "[^"]*"$`},
		{"IPv6 fragments", acl.IOSXR, `ipv6 any .* fragments`},
		{"discards for a counting block", acl.Junos, `term tidegate-used-\S+ then (discard|policer)`},
		{"discards for a counting block", acl.EOS, `deny .* 192.0.2.0/24`},
	} {
		if line := regexp.MustCompile(tt.pattern).FindString(acl.Print(tt.format, c)); line != "" {
			t.Errorf("%s: %s: output contains %q, want no such command", tt.format, tt.name, line)
		}
	}
}
