package main

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/cli/client"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestCheckReadyToDeny checks that a denying filter, which discards traffic to a block of link
// addresses, is allowed only if the block's links are unused. A refusal must explain the cause,
// such as the customers that still send or the earliest possible date.
func TestCheckReadyToDeny(t *testing.T) {
	now := time.Date(2026, 12, 21, 3, 0, 0, 0, time.UTC)
	// Each row changes this block, which has had a counting filter and no sending link for the
	// required 14 days. The flag --hits states how many unexplained packets the filter counted.
	free := &pb.LinkBlock{Name: "lb-7", Filter: "counting", FilterSince: "2026-12-07", CleanSince: "2026-12-07", Links: &pb.LinkCounts{Clean: 7}}
	rows := []struct {
		name   string
		change func(*pb.LinkBlock)
		flags  filterFlags
		unread bool   // --hits is not given
		judged string // last day with evaluated flows; empty means yesterday
		want   string // substring of the passed checks, or of the refusal
		denied bool
	}{
		{name: "unused for 14 days", change: func(*pb.LinkBlock) {}, want: "since 2026-12-07, according to flow data up to 2026-12-20"},
		{name: "a customer sends", change: func(b *pb.LinkBlock) { b.HeldBack, b.HeldBackBy = 3, []string{"uni-a", "lab-b"} }, want: "cut off: uni-a, lab-b and 1 more", denied: true},
		{name: "no counting filter", change: func(b *pb.LinkBlock) { b.Filter, b.FilterSince = "", "" }, want: "--record counting", denied: true},
		{name: "the filter counts for 13 days", change: func(b *pb.LinkBlock) { b.FilterSince = "2026-12-08" }, want: "from 2026-12-22 on", denied: true},
		{name: "clean for 10 days", change: func(b *pb.LinkBlock) { b.CleanSince = "2026-12-11" }, want: "from 2026-12-25 on", denied: true},
		{name: "--hits is not given", change: func(*pb.LinkBlock) {}, unread: true, want: "read the counters of the counting filter", denied: true},
		{name: "unexplained packets", change: func(*pb.LinkBlock) {}, flags: filterFlags{hits: 9}, want: "9 packets are unexplained", denied: true},
		{name: "flows of last month", change: func(*pb.LinkBlock) {}, judged: "2026-11-30", want: "as stated with --hits 0"},
		{name: "--hits 0 suffices for links of unknown use", change: addUnknownLinks, want: "as stated with --hits 0"},
		{name: "a denying filter is already recorded", change: func(b *pb.LinkBlock) { b.Filter, b.CleanSince = "denying", "" }, want: "a denying filter is recorded for this block since 2026-12-07"},
		{name: "a denying filter is recorded and a customer sends", change: func(b *pb.LinkBlock) { b.Filter, b.HeldBack, b.HeldBackBy = "denying", 1, []string{"uni-a"} }, want: "cut off: uni-a", denied: true},
		{name: "the filter has no date", change: func(b *pb.LinkBlock) { b.FilterSince = "" }, want: "has been in place only since", denied: true},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			b := proto.CloneOf(free)
			r.change(b)
			r.flags.hitsGiven = !r.unread
			checked, err := r.flags.checkReadyToDeny(b, cmp.Or(r.judged, "2026-12-20"), now)
			got := strings.Join(checked, " ")
			if r.denied && client.ExitCodeFor(err) == client.ExitRefused {
				got = err.Error()
			}
			if r.denied != (err != nil) || !strings.Contains(got, r.want) {
				t.Errorf("checkReadyToDeny() = %q, %v; want %q (refusal: %t)", checked, err, r.want, r.denied)
			}
		})
	}
}

// addUnknownLinks gives b two links whose use is unknown, as is the case for backup links.
func addUnknownLinks(b *pb.LinkBlock) {
	b.CleanSince, b.Links = "", &pb.LinkCounts{Clean: 5, Unknown: 2}
}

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
