package main

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/wanted"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// upstreamDocuments returns two customers, a protected block and three providers, in this order.
// The router edge1 connects to transit-a and transit-b, but not to the provider "elsewhere".
func upstreamDocuments() []*pb.Document {
	return []*pb.Document{
		{Document: &pb.Document_Customer{Customer: &pb.Customer{
			Id: "uni-a", Official: []string{"203.0.113.0/25", "2001:db8::/32"}, Links: []*pb.Link{{Prefix: "203.0.113.4/31"}, {Prefix: "192.0.2.4/31"}},
		}}},
		{Document: &pb.Document_Customer{Customer: &pb.Customer{Id: "uni-b", Official: []string{"203.0.113.128/25"}}}},
		{Document: &pb.Document_ProtectedBlock{ProtectedBlock: &pb.ProtectedBlock{Name: "links", Prefixes: []string{"203.0.113.0/30"}}}},
		{Document: &pb.Document_Upstream{Upstream: &pb.Upstream{
			Name: "transit-b", Asn: 64520, Tag: "65001:9003", Communities: []string{"64520:666"}, Routers: []*pb.UpstreamRouter{{Router: "edge2"}, {Router: "edge1"}},
		}}},
		{Document: &pb.Document_Upstream{Upstream: &pb.Upstream{
			Name: "transit-a", Asn: 64510, MaxRoutes: 20, Tag: "65001:9001", Communities: []string{"blackhole", "64510:1:666"},
			Classes: []*pb.UpstreamClass{{Name: "ntp", Tag: "65001:9002", Communities: []string{"rt:64510:123"}}},
			Routers: []*pb.UpstreamRouter{{Router: "edge1", Neighbour: "198.51.100.1"}, {Router: "edge1", Neighbour: "2001:db8:ffff::1"}},
		}}},
		{Document: &pb.Document_Upstream{Upstream: &pb.Upstream{Name: "elsewhere", Tag: "65001:9004", Routers: []*pb.UpstreamRouter{{Router: "edge2"}}}}},
	}
}

// TestAddUpstreams checks that a router's configuration gets only the providers that the router
// connects to, and that adjacent official prefixes are merged.
func TestAddUpstreams(t *testing.T) {
	c := func(form community.Form, asn uint32, local ...uint32) community.Community {
		x := community.Community{Form: form, ASN: asn}
		copy(x.Local[:], local)
		return x
	}
	want := setup.Config{
		Router: wanted.Router{Name: "edge1"},
		Upstreams: []setup.Upstream{
			{
				Name: "transit-a", ASN: 64510, MaxRoutes: 20, Neighbours: []netip.Addr{netip.MustParseAddr("198.51.100.1"), netip.MustParseAddr("2001:db8:ffff::1")},
				Services: []setup.Service{
					{Name: "transit-a", Tag: c(community.Standard, 65001, 9001), Communities: []community.Community{community.Blackhole(), c(community.Large, 64510, 1, 666)}},
					{Name: "transit-a/ntp", Tag: c(community.Standard, 65001, 9002), Communities: []community.Community{c(community.Target, 64510, 123)}, Class: true},
				},
			},
			{Name: "transit-b", ASN: 64520, Services: []setup.Service{
				{Name: "transit-b", Tag: c(community.Standard, 65001, 9003), Communities: []community.Community{c(community.Standard, 64520, 666)}},
			}},
		},
		Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24"), netip.MustParsePrefix("2001:db8::/32")},
		// The link 192.0.2.4/31 is omitted, because it lies outside the official prefixes.
		Protected: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/30"), netip.MustParsePrefix("203.0.113.4/31")},
	}
	got := setup.Config{Router: wanted.Router{Name: "edge1"}}
	if err := addUpstreams(&got, upstreamDocuments()); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(want, got, cmpopts.EquateComparable(netip.Prefix{}, netip.Addr{})); d != "" {
		t.Errorf("config after addUpstreams (-want +got):\n%s", d)
	}
}

// TestAddUpstreamsRejectsBadDocuments checks that the error names the missing kind of document, or
// the invalid document and value.
func TestAddUpstreamsRejectsBadDocuments(t *testing.T) {
	all := upstreamDocuments()
	bad := &pb.Document{Document: &pb.Document_Upstream{Upstream: &pb.Upstream{Name: "bad", Tag: "9001", Routers: []*pb.UpstreamRouter{{Router: "edge1"}}}}}
	space := &pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{Id: "uni-c", Official: []string{"203.0.113"}}}}
	for _, tt := range []struct {
		name, router string
		docs         []*pb.Document
		want         string
	}{
		{"no provider", "edge3", all, "no Upstream document names router edge3"},
		{"no official prefixes", "edge1", all[3:], "no Customer document has official prefixes"},
		{"an invalid community", "edge1", append(all[:3:3], bad), `Upstream/bad: "9001" is not a valid BGP community`},
		{"an invalid prefix", "edge1", append(all[:3:3], space), `Customer/uni-c: "203.0.113" is not a valid prefix`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			err := addUpstreams(&setup.Config{Router: wanted.Router{Name: tt.router}}, tt.docs)
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("addUpstreams() = %v, want an error containing %q", err, tt.want)
			}
		})
	}
}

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
		code, stdout, stderr := s.run(s.pki.Admin, "", "router", "setup", "edge1", "--format", "bird", "--asn", "64500")
		return code, strings.Join(strings.Fields(stdout+stderr), " ")
	}
	router, others, _ := strings.Cut(upstreamFiles[1:], "---\n")
	if code, _, stderr := s.run(s.pki.Admin, router, "apply", "-f", "-"); code != 0 {
		t.Fatalf("apply of the router: exit code %d, want 0: %s", code, stderr)
	}
	if code, text := setup(); code != 2 || !strings.Contains(text, "no Upstream document names router edge1") {
		t.Errorf("router setup without an Upstream document: exit code %d, want 2 and an error that it is missing: %s", code, text)
	}
	if code, _, stderr := s.run(s.pki.Admin, others, "apply", "-f", "-"); code != 0 {
		t.Fatalf("apply of the other documents: exit code %d, want 0: %s", code, stderr)
	}
	if code, text := setup(); code != 0 || !strings.Contains(text, "203.0.113.4/31+") || !strings.Contains(text, "if (64500, 9001) ~ bgp_community then accept;") {
		t.Errorf("router setup: exit code %d, want 0 and filters for the link 203.0.113.4/31 and the tag 64500:9001: %s", code, text)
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

// TestSessionSourceAddress checks that each kind of session uses the node's address for that kind.
// An older node has no upstream address, and uses its RTBH address instead.
func TestSessionSourceAddress(t *testing.T) {
	for _, tt := range []struct {
		name    string
		node    *pb.Node
		carries wanted.Kind
		want    string
	}{
		{"rules", &pb.Node{BgpAddress: "192.0.2.1", UpstreamAddress: "192.0.2.3"}, wanted.FlowSpec, "192.0.2.1"},
		{"blackholes", &pb.Node{RtbhAddress: "192.0.2.2", UpstreamAddress: "192.0.2.3"}, wanted.RTBH, "192.0.2.2"},
		{"providers", &pb.Node{BgpAddress: "192.0.2.1", RtbhAddress: "192.0.2.2", UpstreamAddress: "192.0.2.3"}, wanted.Upstream, "192.0.2.3"},
		{"providers, an older node", &pb.Node{BgpAddress: "192.0.2.1", RtbhAddress: "192.0.2.2"}, wanted.Upstream, "192.0.2.2"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := sessionSourceAddress(tt.node, &wanted.Router{Address: netip.MustParseAddr("198.51.100.7"), Carries: tt.carries}); got.String() != tt.want {
				t.Errorf("sessionSourceAddress() = %s, want %s", got, tt.want)
			}
		})
	}
}
