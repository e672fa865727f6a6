package filter_test

import (
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/filter"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

func attackOn(t *testing.T, target string, signatures ...string) filter.Attack {
	t.Helper()
	a := filter.Attack{Targets: []netip.Prefix{netip.MustParsePrefix(target)}}
	for _, text := range signatures {
		m, err := flowspec.ParseMatch(text)
		if err != nil {
			t.Fatal(err)
		}
		a.Signatures = append(a.Signatures, m)
	}
	return a
}

// The entries are the signatures exactly, behind what a link needs. What cannot be said is left out.
func TestAttackEntries(t *testing.T) {
	a := attackOn(t, "198.51.100.2/32", "ipv4 proto udp sport 123 dport >=1024", "ipv4 proto udp frag is-fragment", "ipv4 proto 47", "ipv4 proto tcp len 40")
	var got []string
	for _, entry := range regexp.MustCompile(`(?m)^ \d+ ((?:permit|deny) .*)$`).FindAllStringSubmatch(filter.PrintAttack(filter.IOSXR, a), -1) {
		got = append(got, strings.ReplaceAll(entry[1], "198.51.100.2/32", "LINK"))
	}
	want := []string{
		"deny udp any LINK fragments", "permit tcp any LINK eq 179", "permit tcp any eq 179 LINK", "permit udp any LINK range 3784 3785",
		"permit udp any LINK eq 4784", "permit icmp any LINK 3", "permit icmp any LINK 11", "permit icmp any LINK 12",
		"deny udp any eq 123 LINK range 1024 65535", "deny 47 any LINK", "permit ipv4 any any",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	for format, conditions := range map[filter.Format][]string{
		filter.Junos:    {"fragments from protocol udp", "fragments from is-fragment", "attack from source-port 123", "attack from destination-port 1024-65535"},
		filter.SROS:     {"entry 1 match protocol udp", "entry 1 match fragment non-first-only", "match src-port eq 123", "match dst-port range start 1024"},
		filter.NFTables: {"meta l4proto udp ip frag-off & 0x1fff != 0 counter drop", "udp sport 123 udp dport 1024-65535 counter drop"},
	} {
		text := filter.PrintAttack(format, a)
		for _, c := range conditions {
			if !strings.Contains(text, c) {
				t.Errorf("%s lacks %q:\n%s", format, c, text)
			}
		}
		if strings.Contains(text, "policer") || strings.Contains(text, "rate") {
			t.Errorf("%s limits what a link needs:\n%s", format, text)
		}
	}
}

func TestAttackIsNeverWidened(t *testing.T) {
	for _, signature := range []string{
		"ipv4 proto tcp tcp-flags syn", "ipv4 proto udp sport 0", "ipv4 proto udp dport 0", "ipv4 proto udp sport >=1024", "ipv4 frag is-fragment",
		"ipv4 proto udp frag first-fragment", "ipv4 src 192.0.2.0/24 proto udp",
	} {
		if text := filter.PrintAttack(filter.Junos, attackOn(t, "198.51.100.2/32", signature)); text != "" {
			t.Errorf("%s gives:\n%s", signature, text)
		}
	}
}
