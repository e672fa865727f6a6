package api_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestListPeersWarnsOfMissingFamily checks that an established session that lacks a configured
// address family has a caution that says what to activate on the router.
func TestListPeersWarnsOfMissingFamily(t *testing.T) {
	both := wanted.Router{Name: "edge1", Carries: wanted.FlowSpec, IPv4: true, IPv6: true}
	// A blackhole session without next hops needs no address family.
	hole := wanted.Router{Name: "edge1", Carries: wanted.RTBH, IPv4: true, IPv6: true}
	rows := []struct {
		name    string
		session wanted.SessionStatus
		want    string
	}{
		{"all", wanted.SessionStatus{Router: both, State: wanted.SessionEstablished, Families: both.Families()}, ""},
		{"down", wanted.SessionStatus{Router: both, State: wanted.SessionConnecting}, ""},
		{"blackholes without a next hop", wanted.SessionStatus{Router: hole, State: wanted.SessionEstablished}, ""},
		{
			"one family",
			wanted.SessionStatus{Router: both, State: wanted.SessionEstablished, Families: []flowspec.Family{flowspec.IPv4}},
			"the router does not offer IPv6 FlowSpec, so it receives no such rules: enable IPv6 FlowSpec on the router's session with tidegate, or remove ipv6 from families in its document",
		},
		{
			"none",
			wanted.SessionStatus{Router: both, State: wanted.SessionEstablished},
			"the router does not offer IPv4 and IPv6 FlowSpec, so it receives no such rules: enable IPv4 and IPv6 FlowSpec on the router's session with tidegate, or remove ipv4 and ipv6 from families in its document",
		},
	}
	l := newLab(t, "n1")
	l.loadSample()
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			l.nodes["n1"].ctrl.Speaker = func() wanted.Status { return wanted.Status{Sessions: []wanted.SessionStatus{r.session}} }
			got, err := pb.NewRuleServiceClient(l.dial("n1", auth.Viewer, "v")).ListPeers(t.Context(), &pb.ListPeersRequest{})
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(r.want, got.GetPeers()[0].GetCaution()); diff != "" {
				t.Errorf("caution (-want +got):\n%s", diff)
			}
		})
	}
}
