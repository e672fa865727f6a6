package main

import (
	"strings"
	"testing"
)

// upstreamInventory defines a provider that accepts blackhole routes, and the router that forwards
// them to it.
const upstreamInventory = `---
kind: Router
name: edge1-transit
address: 127.0.0.2
port: 1
asn: 65001
carries: upstream
profile: frr
max_prefix: 100
discard_ipv4: 192.0.2.1
---
kind: Upstream
name: transit-a
asn: 64510
routers: [{router: edge1-transit}]
capacity: 100Gbps
tag: "65001:9001"
communities: ["65535:666"]
max_routes: 50
`

// TestUpstreamCommandsShowLoadAndStartBlackhole reports that a transit circuit is full, checks that
// "tidegate upstream list" shows it, and asks the provider to blackhole an address.
func TestUpstreamCommandsShowLoadAndStartBlackhole(t *testing.T) {
	s := newShell(t)
	admin, operator := s.pki.Admin, s.pki.Operator
	for _, r := range []struct {
		name, dir, stdin string
		args             string
		code             int
		stdout, stderr   string
	}{
		// The rows run in order. Exit code 2 is a usage error, 3 a refusal and 4 not found.
		{"list without upstreams", operator, "", "upstream list", 0, "No upstreams.", ""},
		{"apply", admin, inventory + upstreamInventory, "apply -f -", 0, "5 documents added", ""},
		{"list before any load is reported", operator, "", "upstream list", 0, "the load of its transit circuits is not reported, so no policy escalates to this upstream", ""},
		{"show before any load is reported", operator, "", "upstream show", 0, "Upstream transit-a Status unknown", ""},
		{"show an unknown upstream", operator, "", "upstream show transit", 4, "", `there is no upstream "transit"`},
		{"load without a unit", operator, "", "upstream load transit-a 97", 2, "", `"97" has no unit`},
		{"load without a rate", operator, "", "upstream load transit-a", 2, "", "RATE is missing"},
		{"load of an unknown upstream", operator, "", "upstream load transit 97Gbps", 4, "", `there is no upstream "transit"; known upstreams: transit-a`},
		{"load of a full circuit", operator, "", "upstream load transit-a 97Gbps --over 10s", 0, "The transit circuits to transit-a are full: 97Gbps arrives, and their capacity is 100Gbps.", ""},
		{"list shows the full circuit", operator, "", "upstream list", 0, "transit-a 64510 97Gbps 100Gbps FULL, 97 % 0 of 50", ""},
		{"preview", operator, "", "mitigation preview --target 203.0.113.17 --upstream transit-a", 0, "upstream transit-a", ""},
		{"preview explains the effect on edge routers", operator, "", "mitigation preview --target 203.0.113.17 --upstream transit-a", 0, "and so do our edge routers that pass it on, from every side", ""},
		{"preview with an unknown upstream", operator, "", "mitigation preview --target 203.0.113.17 --upstream transit", 3, `there is no upstream "transit"`, ""},
		{"--upstream with --discard", operator, "", "mitigation preview --target 203.0.113.17 --upstream transit-a --discard", 2, "", "--discard and --upstream are mutually exclusive"},
		{"start an upstream blackhole", operator, "", "mitigation start --target 203.0.113.17 --upstream transit-a --reason full", 0, "M1", ""},
		{"show lists the requested blackhole", operator, "", "upstream show transit-a", 0, "has 1 blackhole route from tidegate blackhole 203.0.113.17/32", ""},
		{"list shows the requested blackhole", operator, "", "upstream list", 0, "transit-a is asked to discard all traffic to 203.0.113.17/32 of uni-a (M1) until", ""},
	} {
		t.Run(r.name, func(t *testing.T) {
			code, stdout, stderr := s.run(r.dir, r.stdin, strings.Fields(r.args)...)
			flat := func(s string) string { return strings.Join(strings.Fields(s), " ") }
			if code != r.code || !strings.Contains(flat(stdout), r.stdout) || !strings.Contains(flat(stderr), r.stderr) {
				t.Errorf("tidegate %s: exit code %d, want %d\nstdout: %s\nwant:   %s\nstderr: %s\nwant:   %s", r.args, code, r.code, stdout, r.stdout, stderr, r.stderr)
			}
		})
	}
}
