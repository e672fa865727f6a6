package main

import (
	"strings"
	"testing"
)

// TestLinksFilterProgressesFromCountingToDenying takes a block of link addresses from a filter that
// only counts packets to one that discards them. It checks the output or the refusal of "tidegate
// links filter" at each step.
func TestLinksFilterProgressesFromCountingToDenying(t *testing.T) {
	s := newShell(t)
	const blocks = "---\nkind: ProtectedBlock\nname: lb-7\npurpose: link-block\nprefixes: [203.0.113.0/29]\n" +
		"---\nkind: ProtectedBlock\nname: lb-8\npurpose: link-block\nprefixes: [198.18.8.0/24]\n" +
		"---\nkind: ProtectedBlock\nname: dns\npurpose: resolver\nprefixes: [192.0.2.53/32]\n" +
		"---\nkind: ProtectedBlock\nname: core\npurpose: infrastructure\nprefixes: [192.0.2.0/24]\n"
	if code, _, stderr := s.run(s.pki.Admin, inventory+blocks, "apply", "-f", "-"); code != 0 {
		t.Fatalf("apply: exit code %d, want 0: %s", code, stderr)
	}
	for _, r := range []struct {
		args string
		code int
		want string // substring of stdout or stderr
	}{
		// Invalid arguments (exit code 2), and a block that is not a link block (4).
		{"lb-7", 2, "--format is missing; write junos, iosxr, eos, sros or nftables"},
		{"lb-7 --format ios", 2, `"ios" is not a supported format`},
		{"dns --format eos", 4, "available blocks: lb-7"},
		{"lb-7 --format nftables", 2, "--outside is missing"},
		{"lb-7 --format nftables --outside eth0;drop", 2, "is not a valid interface name"},
		{"lb-7 --format eos --outside et1", 2, "applied manually"},
		{"lb-7 --format eos --neighbour 192.0.2", 2, "is not a valid router address"},
		{"lb-7 --format eos --hits 0", 2, "--hits applies only to a denying filter"},
		// Without --denying, the command prints a counting filter.
		{"lb-7 --format nftables --outside eth0", 0, `elements = { "eth0" }`},
		{"lb-7 --format iosxr --neighbour 203.0.113.1", 0, "permit tcp host 203.0.113.1 203.0.113.0/29 eq 179"},
		// A denying filter is refused (exit code 3) until a counting filter has been recorded for
		// long enough, or a denying one is recorded. It also needs --hits.
		{"lb-7 --format iosxr --denying", 3, "a counting filter must come first"},
		{"lb-7 --record counting", 2, "--reason is missing"},
		{"lb-7 --record counting --format eos --reason x", 2, "omit --format"},
		{"lb-7 --record counting --reason x", 0, "counting filter"},
		{"lb-7 --format iosxr --denying --hits 0", 3, "has been in place only since"},
		{"lb-7 --record denying --reason x", 0, "denying filter"},
		{"lb-7 --format iosxr --denying", 3, "read the counters of the denying filter"},
		{"lb-7 --format iosxr --denying --hits 0", 0, "deny ipv4 any 203.0.113.0/29"},
		// Several blocks at once: lb-7 is now recorded as denying, and lb-8 is not.
		{"--format iosxr", 2, "BLOCK"},
		{"--all --format iosxr", 0, "deny ipv4 any 203.0.113.0/29"},
		{"--all --format iosxr", 0, "permit ipv4 any 198.18.8.0/24"},
		{"--all --format iosxr --denying --hits 0", 2, "BLOCK"},
		{"lb-7 lb-8 --format iosxr --denying --hits 0", 3, "no denying filter for block lb-8"},
		{"lb-7 lb-9 --format iosxr", 4, `named "lb-9"`},
		// The filter for a provider also covers the infrastructure and the resolver.
		{"--provider --format iosxr", 0, "deny ipv4 any 203.0.113.0/29"},
		{"--provider --format iosxr", 0, "permit tcp any 192.0.2.0/24 eq 179"},
		{"--provider --format iosxr", 0, "permit ipv4 any 192.0.2.53/32"},
		{"--provider --format nftables", 0, "ip daddr @ipv4-core-links goto ipv4-core"},
		{"lb-8 --provider --format iosxr", 3, "link blocks that are recorded as denying"},
		{"--provider --all --format iosxr", 2, "omit --all"},
	} {
		code, stdout, stderr := s.run(s.pki.Operator, "", append([]string{"links", "filter"}, strings.Fields(r.args)...)...)
		if text := strings.Join(strings.Fields(stdout+stderr), " "); code != r.code || !strings.Contains(text, r.want) {
			t.Errorf("links filter %s: exit code %d, output %q; want %d and %q", r.args, code, text, r.code, r.want)
		}
	}
}
