package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// routerDocuments defines a FlowSpec router, an RTBH router, a route reflector, a router with an
// upstream provider, and a customer.
const routerDocuments = `
{kind: Router, name: edge1, address: 198.51.100.7, asn: 64501, group: edge, validation: disabled-by-import-policy, profile: frr, max_prefix: 100}
---
{kind: Router, name: holes, address: 198.51.100.8, asn: 64501, group: edge, carries: rtbh, profile: frr, max_prefix: 100, discard_ipv4: 192.0.2.1}
---
{kind: Router, name: rr1, address: 198.51.100.9, asn: 64500, group: edge, validation: ibgp-9117, profile: bird, max_prefix: 100, clients: 2, client_profile: frr}
---
{kind: Router, name: transit, address: 198.51.100.10, asn: 64500, carries: upstream, max_prefix: 100, discard_ipv4: 192.0.2.1}
---
{kind: Upstream, name: east, asn: 64510, tag: "64500:9001", communities: [blackhole], routers: [{router: transit, neighbour: 198.51.100.20}]}
---
{kind: Customer, id: uni-a, official: [203.0.113.0/24]}
`

// TestRouterSetupFlagsAppearInPrintedConfig checks that the flags of "tidegate router setup" appear
// in the printed configuration, and that flags that would produce an unusable configuration are
// rejected.
func TestRouterSetupFlagsAppearInPrintedConfig(t *testing.T) {
	file := filepath.Join(t.TempDir(), "routers.yaml")
	if err := os.WriteFile(file, []byte(routerDocuments), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name  string
		flags string // the arguments that follow "router setup"
		want  string // substring of stdout or stderr
		code  int
	}{
		{"rules", "edge1 --format frr --node n1=198.51.100.1", "neighbor 198.51.100.1 peer-group tidegate-edge1", 0},
		{"upper case", "edge1 --format FRR --node n1=198.51.100.1", "address-family ipv4 flowspec", 0},
		{"interfaces", "edge1 --format junos --inside ae1.7 --node n1=198.51.100.1", "interfaces ae1 unit 7 family inet filter group 134", 0},
		{"Junos without interfaces", "edge1 --format junos --node n1=198.51.100.1", "--outside or --inside is missing", 2},
		{"IOS XR without interfaces", "edge1 --format iosxr --node n1=198.51.100.1", "--inside is missing", 2},
		{"interfaces chosen on the router", "edge1 --format junos --keep-interfaces --node n1=198.51.100.1", "term-order standard", 0},
		{"a reflector needs no interfaces", "rr1 --format junos --node n1=198.51.100.1", "cluster", 0},
		{"Linux without a password", "edge1 --format enforce --outside eth1 --node n1=198.51.100.1", "add password_secret: edge1", 2},
		{"Linux may lack a password", "edge1 --format enforce --outside eth1 --allow-no-password --node n1=198.51.100.1", "allow_no_password: true", 0},
		{"--out for another format", "edge1 --format frr --out x --node n1=198.51.100.1", "only to --format enforce", 2},
		{"no format", "edge1 --node n1=198.51.100.1", "--format is missing", 2},
		{"an unknown format", "edge1 --format ios --node n1=198.51.100.1", `"ios" is not a supported format; use junos, iosxr`, 2},
		{"an unknown router", "edge2 --format frr --node n1=198.51.100.1", "available routers: edge1, holes, rr1, transit", 2},
		{"no nodes", "edge1 --format frr", "specify the nodes and their AS", 2},
		{"a node without a name", "edge1 --format frr --node 198.51.100.1", "is not NAME=ADDRESS", 2},
		{"a node with the unspecified address", "edge1 --format frr --node n1=0.0.0.0", "is not NAME=ADDRESS", 2},
		{"a node of the other family", "edge1 --format frr --node n1=2001:db8::1", "one is IPv4, the other IPv6", 2},
		{"a node twice", "edge1 --format frr --node n1=198.51.100.1,n1=198.51.100.2", "n1 is given twice", 2},
		{"an address twice", "edge1 --format frr --node n1=198.51.100.1,n2=198.51.100.1", "n1 and n2 have the same address", 2},
		{"the router's address", "edge1 --format frr --node n1=198.51.100.7", "edge1 and n1 have the same address", 2},
		{"clients", "rr1 --format bird --node n1=198.51.100.1 --client 198.51.100.21,198.51.100.22", "{ neighbor 198.51.100.22 as 64500; }", 0},
		{"clients that are not named", "rr1 --format bird --node n1=198.51.100.1", "- clients: activate the FlowSpec address families on this router's existing sessions with its 2 clients", 0},
		{"clients of an ordinary router", "edge1 --format frr --node n1=198.51.100.1 --client 198.51.100.21", "edge1 is not a route reflector", 2},
		{"a client without an address", "rr1 --format bird --node n1=198.51.100.1 --client edge1", `"edge1" is not a valid router address`, 2},
		{"a client twice", "rr1 --format bird --node n1=198.51.100.1 --client 198.51.100.21,198.51.100.21", "198.51.100.21 is already the address of a client", 2},
		{"a node as client", "rr1 --format bird --node n1=198.51.100.1 --client 198.51.100.1", "have the same address", 2},
		{"--inside is not supported for frr", "edge1 --format frr --inside eth0 --node n1=198.51.100.1", "frr does not enforce rules", 2},
		{"--inside is not supported for eos", "edge1 --format eos --inside Ethernet1 --node n1=198.51.100.1", "list them with --outside", 2},
		{"a node at the discard next hop", "holes --format junos --node n1=192.0.2.1", "would discard all traffic to n1: its address 192.0.2.1", 2},
		{"interfaces for blackholes", "holes --format junos --inside ae1 --node n1=198.51.100.1", "holes carries blackhole routes", 2},
		{"--again for an upstream router", "transit --format frr --again --node n1=198.51.100.1", "- session: enable it, if it is still shut down", 0},
		{"--again for a FlowSpec router", "edge1 --format frr --again --node n1=198.51.100.1", "the sessions of edge1 are never generated as shut down", 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			code, stdout, stderr := (&shell{t: t}).run("", "", append(strings.Fields("router setup "+tt.flags), "--asn", "64500", "-f", file)...)
			if text := strings.Join(strings.Fields(stdout+stderr), " "); code != tt.code || !strings.Contains(text, tt.want) {
				t.Errorf("exit code %d, want %d and %q in:\n%s", code, tt.code, tt.want, stdout+stderr)
			}
		})
	}
}

// TestApplyRefusesRouterThatNeedsIBGP checks documents that cannot work in another AS than the
// nodes', which is 65001.
func TestApplyRefusesRouterThatNeedsIBGP(t *testing.T) {
	s := newShell(t)
	const router = "{kind: Router, name: r, address: 127.0.0.1, port: 1, asn: 65010, max_prefix: 100, "
	for rest, want := range map[string]string{
		"group: edge, profile: gobgp, validation: ibgp-9117}": "drops every rule",
		"carries: upstream, discard_ipv4: 192.0.2.66}":        "so that the session is iBGP",
	} {
		for _, command := range []string{"plan", "apply"} {
			code, _, stderr := s.run(s.pki.Admin, router+rest, command, "-f", "-")
			if code != 2 || !strings.Contains(strings.Join(strings.Fields(stderr), " "), want) {
				t.Errorf("%s of %s: exit code %d and %q, want 2 and %q", command, rest, code, stderr, want)
			}
		}
	}
}

// TestPlanRefusesHealthCheckWithTokenInClear only plans, so that no scrubber is ever checked.
func TestPlanRefusesHealthCheckWithTokenInClear(t *testing.T) {
	s := newShell(t)
	for url, want := range map[string]int{
		"http://192.0.2.50/?token=hunter2": 2, "https://192.0.2.50/?token=hunter2": 0, "http://127.0.0.1/?token=hunter2": 0, "http://192.0.2.50/health": 0,
	} {
		document := "{kind: Scrubber, name: dc1, ipv4: {next_hop: 192.0.2.50}, capacity: 40Gbps, health_check: {url: '" + url + "'}}"
		code, _, stderr := s.run(s.pki.Admin, document, "plan", "-f", "-")
		if code != want || strings.Contains(stderr, "its query") != (want != 0) {
			t.Errorf("plan with %s: exit code %d and %q, want %d", url, code, stderr, want)
		}
	}
}
