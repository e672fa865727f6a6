//go:build root

package acl_test

import (
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/config/acl"
)

// TestProviderFiltersLoadIntoNFTables checks that nft accepts a request with every kind of
// condition, and a standing filter. It runs nft in an empty network namespace.
func TestProviderFiltersLoadIntoNFTables(t *testing.T) {
	request, err := acl.PrintRequest(acl.NFTables, parseRules(t,
		"dst 198.51.100.0/24 proto udp sport 53 len >=1200 => discard",
		"dst 198.51.100.2/32 proto tcp dport 0-178|180-65535 tcp-flags syn&!any:ack len 40 => discard",
		"dst 198.51.100.0/24 proto udp frag is-fragment => discard",
		"dst 2001:db8::/48 proto udp frag is-fragment => discard",
		"dst 2001:db8::/48 proto 58 icmp-type 128 len >=1000 => discard",
		"dst 2001:db8::2/128 proto udp sport 443 => rate 40Gbps"), nil)
	if err != nil {
		t.Fatal(err)
	}
	backbone := []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24"), netip.MustParsePrefix("2001:db8::/48")}
	standing := acl.Print(acl.NFTables, acl.Config{Provider: true, Blocks: []acl.Block{
		{Name: "core", Prefixes: backbone, Denying: true},
		{Name: "addresses_in_use", Prefixes: []netip.Prefix{netip.MustParsePrefix("192.0.2.53/32")}},
	}})
	for _, text := range []string{request, standing} {
		check := exec.CommandContext(t.Context(), "unshare", "--net", "nft", "-c", "-f", "-")
		check.Stdin = strings.NewReader(text)
		if out, err := check.CombinedOutput(); err != nil {
			t.Errorf("nft -c: %v: %s\nwant no error for:\n%s", err, out, text)
		}
	}
}
