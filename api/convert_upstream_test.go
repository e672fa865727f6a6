package api_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func edgeRouter() *pb.Document {
	return &pb.Document{Document: &pb.Document_Router{Router: &pb.Router{
		Name: "edge1-upstream", Address: "127.0.0.31", Asn: 65001, Carries: "upstream", DiscardIpv4: "192.0.2.1", DiscardIpv6: "100::1", MaxPrefix: 100,
	}}}
}

func transitA() *pb.Upstream {
	return &pb.Upstream{
		Name: "transit-a", Asn: 64510, Capacity: "100Gbps", Tag: "65001:9001", Communities: []string{"65535:666", "rt:64510:666"}, MaxRoutes: 100,
		Routers: []*pb.UpstreamRouter{{Router: "edge1-upstream", Neighbour: "2001:db8::1", Interface: "xe-0/0/0", Snmp: "192.0.2.31"}},
		Classes: []*pb.UpstreamClass{{Name: "ntp", Protocol: "udp", SourcePorts: []string{"123", "8000-8100"}, Tag: "65001:1:9002", Communities: []string{"64510:123"}}},
	}
}

// TestUpstreamDocumentRoundTripAndValidation checks that an upstream and its router are returned as
// they were applied, that equivalent spellings change nothing, and that risky or invalid values
// cause cautions or violations.
func TestUpstreamDocumentRoundTripAndValidation(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	if _, err := putDocument(t, l, "router", edgeRouter()); err != nil {
		t.Fatal(err)
	}
	want := transitA()
	document := func(u *pb.Upstream) *pb.Document {
		return &pb.Document{Document: &pb.Document_Upstream{Upstream: u}}
	}
	if r, err := putDocument(t, l, "upstream", document(want)); err != nil || len(r.GetPlan().GetCautions()) > 0 {
		t.Fatalf("Apply(upstream) = %v, %v; want no cautions", r, err)
	}
	if diff := cmp.Diff(edgeRouter(), getDocument(t, l, "Router", "edge1-upstream"), protocmp.Transform()); diff != "" {
		t.Errorf("router (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(want, getDocument(t, l, "Upstream", "transit-a").GetUpstream(), protocmp.Transform()); diff != "" {
		t.Errorf("upstream (-want +got):\n%s", diff)
	}

	// The same document in other spellings, and with explicit defaults, counts as unchanged.
	other := transitA()
	other.Capacity, other.Tag, other.Communities = "100 Gbit/s", " 65001:9001 ", []string{"BLACKHOLE", "target:64510:666"}
	other.Routers[0].Snmp, other.Routers[0].Neighbour, other.Classes[0].Protocol, other.Classes[0].SourcePorts[0], other.Effect, other.Rpki = "192.0.2.31:161", "2001:DB8:0::1", "17", "ntp", "full", "exempt"
	if r, err := putDocument(t, l, "other words", document(other)); err != nil || r.GetPlan().GetUnchanged() != 1 {
		t.Errorf("Apply(equivalent spellings) = %v, %v; want 1 unchanged document", r, err)
	}

	// Removing the capacity and setting rpki to "origin" are valid, but the latter causes a caution.
	full := transitA()
	full.Capacity, full.Rpki = "", "origin"
	plan, err := pb.NewInventoryServiceClient(l.dial("n1", auth.Viewer, "eve")).Plan(t.Context(), &pb.PlanRequest{Documents: []*pb.Document{document(full)}})
	if err != nil || len(plan.GetPlan().GetCautions()) != 1 || !strings.Contains(plan.GetPlan().GetCautions()[0], "RPKI") {
		t.Errorf("Plan() = %v, %v; want 1 caution, about RPKI", plan, err)
	}

	// Each invalid value causes exactly one violation.
	for _, row := range []struct {
		name   string
		change func(*pb.Upstream)
		want   string
	}{
		{"packets", func(u *pb.Upstream) { u.Capacity = "5kpps" }, `capacity: "5kpps" is a rate of packets`},
		{"a link of 100 bits", func(u *pb.Upstream) { u.Capacity = "100bps" }, "capacity: 100bps is not a plausible capacity for transit circuits of a provider"},
		{"/300", func(u *pb.Upstream) { u.LongestIpv4 = 300 }, "longest_ipv4: 300 is too large"},
		{"no protocol", func(u *pb.Upstream) { u.Classes[0].Protocol = "" }, "classes[0].protocol: the protocol is missing"},
		{"a misspelt protocol", func(u *pb.Upstream) { u.Classes[0].Protocol = "upd" }, `classes[0].protocol: "upd" is not a protocol`},
		{"a misspelt port", func(u *pb.Upstream) { u.Classes[0].DestinationPorts = []string{"x"} }, `classes[0].destination_ports[0]: "x" is neither a number`},
		{"a neighbour that is none", func(u *pb.Upstream) { u.Routers[0].Neighbour = "transit" }, `routers[0].neighbour: "transit" is not an IP address`},
	} {
		bad, _ := proto.Clone(want).(*pb.Upstream)
		row.change(bad)
		_, err := putDocument(t, l, row.name, document(bad))
		var got []string
		for _, f := range apierror.FieldViolations(err) {
			got = append(got, f.GetField()+": "+f.GetProblem())
		}
		if len(got) != 1 || !strings.HasPrefix(got[0], row.want) {
			t.Errorf("%s: violations = %q, want one that starts with %q", row.name, got, row.want)
		}
	}
}
