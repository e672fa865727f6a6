package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// upstreamFiles defines a router that forwards blackhole routes to a provider, that provider, and a
// customer.
const upstreamFiles = `
{kind: Router, name: edge1, address: 198.51.100.7, asn: 64500, carries: upstream, max_prefix: 100, discard_ipv4: 192.0.2.66}
---
{kind: Upstream, name: transit-a, asn: 64510, capacity: 10Gbps, tag: "64500:9001", communities: [blackhole], routers: [{router: edge1, neighbour: 198.51.100.9}]}
---
{kind: Customer, id: uni-a, name: Uni A, official: [203.0.113.0/24], links: [{prefix: 203.0.113.4/31}]}
`

// TestRouterSetupReadsUpstreamFromFiles checks the configuration that router setup prints for an
// upstream router from files, without a cluster.
func TestRouterSetupReadsUpstreamFromFiles(t *testing.T) {
	file := filepath.Join(t.TempDir(), "all.yaml")
	if err := os.WriteFile(file, []byte(upstreamFiles), 0o600); err != nil {
		t.Fatal(err)
	}
	code, stdout, stderr := (&shell{t: t}).run("", "", "router", "setup", "edge1", "--format", "frr", "--asn", "64500", "--node", "n1=198.51.100.1", "-f", file)
	// The configuration must exclude the link, allow only hosts of the official prefix, and turn
	// the tag into BLACKHOLE for the provider's neighbour.
	for _, want := range []string{
		"seq 5 deny 203.0.113.4/31 le 32", "seq 10 permit 203.0.113.0/24 ge 32", "permit 64500:9001", "set community 65535:666", "the outbound route-map for the neighbour 198.51.100.9",
	} {
		if code != 0 || !strings.Contains(stdout, want) {
			t.Errorf("exit code %d, want 0 and %q in:\n%s", code, want, stdout+stderr)
		}
	}
}

// TestRouterSetupRejectsInvalidUpstream checks that router setup prints no configuration for
// documents that a cluster would reject, or if the nodes' sessions with the upstream router would
// be eBGP.
func TestRouterSetupRejectsInvalidUpstream(t *testing.T) {
	// The router is in AS 64500, and asn is the AS of the nodes.
	for _, tt := range []struct{ name, tag, asn, want string }{
		{"a well-known tag", "65535:666", "64500", "all.yaml:4:65: tag: 65535:666"},
		{"nodes in another AS", "64500:9001", "64499", "put the nodes into AS 64500"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "all.yaml")
			if err := os.WriteFile(file, []byte(strings.Replace(upstreamFiles, "64500:9001", tt.tag, 1)), 0o600); err != nil {
				t.Fatal(err)
			}
			code, stdout, stderr := (&shell{t: t}).run("", "", "router", "setup", "edge1", "--format", "frr", "--asn", tt.asn, "--node", "n1=198.51.100.1", "-f", file)
			if code != 2 || stdout != "" || !strings.Contains(strings.Join(strings.Fields(stderr), " "), tt.want) {
				t.Errorf("exit code %d, want 2 and %q: %s", code, tt.want, stdout+stderr)
			}
		})
	}
}

// TestRouterSetupReadsUpstreamFromCluster checks that router setup reads an upstream router's
// documents from the cluster, and fails while the Upstream document is missing.
func TestRouterSetupReadsUpstreamFromCluster(t *testing.T) {
	s := newShell(t)
	setup := func() (int, string) {
		code, stdout, stderr := s.run(s.pki.Admin, "", "router", "setup", "edge1", "--format", "bird")
		return code, strings.Join(strings.Fields(stdout+stderr), " ")
	}
	router, others, _ := strings.Cut(strings.ReplaceAll(upstreamFiles[1:], "64500", "65001"), "---\n")
	if code, _, stderr := s.run(s.pki.Admin, router, "apply", "-f", "-"); code != 0 {
		t.Fatalf("apply of the router: exit code %d, want 0: %s", code, stderr)
	}
	if code, text := setup(); code != 2 || !strings.Contains(text, "no Upstream document names router edge1") {
		t.Errorf("router setup without an Upstream document: exit code %d, want 2 and an error that it is missing: %s", code, text)
	}
	if code, _, stderr := s.run(s.pki.Admin, others, "apply", "-f", "-"); code != 0 {
		t.Fatalf("apply of the other documents: exit code %d, want 0: %s", code, stderr)
	}
	if code, text := setup(); code != 0 || !strings.Contains(text, "203.0.113.4/31+") || !strings.Contains(text, "if (65001, 9001) ~ bgp_community then accept;") {
		t.Errorf("router setup: exit code %d, want 0 and filters for the link 203.0.113.4/31 and the tag 65001:9001: %s", code, text)
	}
}

// twoCircuitDocuments defines two transit circuits to one provider, each of which can be full
// independently.
const twoCircuitDocuments = `
{kind: Router, name: edge1-transit, address: 127.0.0.31, asn: 65001, carries: upstream, max_prefix: 100, discard_ipv4: 192.0.2.1, discard_ipv6: "100::1"}
---
{kind: Router, name: edge2-transit, address: 127.0.0.32, asn: 65001, carries: upstream, max_prefix: 100, discard_ipv4: 192.0.2.1, discard_ipv6: "100::1"}
---
{kind: Upstream, name: east, asn: 64510, capacity: 100Gbps, tag: "65001:9001", communities: [blackhole], routers: [{router: edge1-transit, neighbour: 198.51.100.1}]}
---
{kind: Upstream, name: west, asn: 64510, capacity: 100Gbps, tag: "65001:9002", communities: [blackhole], routers: [{router: edge2-transit, neighbour: 198.51.100.5}]}
---
{kind: Policy, name: floods, ladder: [{action: {discard: true}}, {action: {upstream: "east,west"}, after: 10s}]}
`

// TestPlanAcceptsTwoUpstreamsOfOneProvider checks that a provider may have one Upstream document
// per circuit, and that plan prints no caution about it.
func TestPlanAcceptsTwoUpstreamsOfOneProvider(t *testing.T) {
	s := newShell(t)
	code, stdout, stderr := s.run(s.pki.Admin, twoCircuitDocuments, "plan", "-f", "-")
	if text := strings.ToLower(stdout + stderr); code != 0 || !strings.Contains(text, "add    upstream west") || strings.Contains(text, "caution") {
		t.Errorf("plan: exit code %d, want 0, upstream west added and no caution: %s", code, text)
	}
}
