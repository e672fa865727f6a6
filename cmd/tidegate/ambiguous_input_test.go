package main

import (
	"strings"
	"testing"
)

// TestAmbiguousInputIsExplained checks that ambiguous matches, rates and times are refused with an
// unambiguous spelling, and that the interpretation of an incomplete time is printed.
func TestAmbiguousInputIsExplained(t *testing.T) {
	s := newShell(t)
	documents := strings.Replace(inventory, "noc@uni-a.example", `"NOC <noc@uni-a.example>"`, 1) +
		"---\n{kind: Profile, name: small, base: gobgp, without: [frag, 'sport:range']}\n"
	const start = "mitigation start --target 203.0.113.17 --reason x "
	const except = "mitigation exception add --target 203.0.113.9 --source 192.0.2.0/28 --reason x "
	for _, row := range []struct {
		// The field last is one more argument, which may contain spaces.
		command, last  string
		code           int
		stdout, stderr string
	}{
		// The rows run in order. Exit code 2 means that the input was rejected.
		{"apply -f", "-", 0, "4 documents added", ""},
		{start + "--rate 8Mbps --match", "proto 17; sport 123", 2, "", `write "proto 17 sport 123"`},
		{start + "--discard --match", "proto 17; sport 123;", 2, "", `write "proto 17 sport 123"`},
		{start + "--discard --match", "proto udp sport !=53|!=443", 2, "", `write "sport !=53&!=443"`},
		{start + "--rate 8.000Mbps --match", "protocol gre; or source-port =19", 2, "", "write 8Mbps or 8000Mbps"},
		{start + "--rate 8Mbps --match", "protocol gre; or source-port =19", 0, "2 rules", ""},
		{start + "--discard --match", "icmp type echo-request src 192.0.2.1", 0, "icmp-type 8", ""},
		{"mitigation change M1 --reason x --match", "proto 17; sport 123", 2, "", `write "proto 17 sport 123"`},
		{except + "--max-rate 8000 --end", "6h", 2, "", "write 8000bps or 8000Mbps"},
		{except + "--max-rate 8G --start 22:00 --end", "04:00", 0, "04:00:00 UTC", `--start "22:00" is read as`},
		{except + "--max-rate 8G --start 22:00 --end", "04:00:00", 2, "", "for the time of day write 04:00"},
		{"audit list --since", "-24h", 2, "", "for the past write 24h"},
		{"audit list --since", "00:00:00", 2, "", "for the time of day write 00:00"},
		{"audit list --since", "0", 0, "M1", ""},
		{"attack list --since", "tomorrow", 2, "", "in the future"},
		{"report --since 1y --until", "04:00:00", 2, "", "for the duration write 4h"},
		{"report --since 2024-11-01 --until", "2024-11-30", 0, "2024-12-01", ""},
		{"report --since 2024-11-01 --until", "2024-11", 0, "", "is read as 2024-12-01 00:00:00"},
	} {
		code, stdout, stderr := s.run(s.pki.Admin, documents, append(strings.Fields(row.command), row.last)...)
		has := func(text, want string) bool { return strings.Contains(strings.Join(strings.Fields(text), " "), want) }
		if code != row.code || !has(stdout, row.stdout) || !has(stderr, row.stderr) {
			t.Errorf("tidegate %s %q: exit code %d, want %d\nstdout: %s\nwant:   %s\nstderr: %s\nwant:   %s", row.command, row.last, code, row.code, stdout, row.stdout, stderr, row.stderr)
		}
	}
}
