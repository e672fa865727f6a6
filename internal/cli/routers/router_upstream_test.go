package routers

import (
	"net/netip"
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
