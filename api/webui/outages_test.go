package webui

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// fixedPeers is a rule client that returns a fixed list from ListPeers.
type fixedPeers struct {
	pb.RuleServiceClient
	peers []*pb.Peer
}

func (f fixedPeers) ListPeers(context.Context, *pb.ListPeersRequest, ...grpc.CallOption) (*pb.ListPeersResponse, error) {
	return &pb.ListPeersResponse{Peers: f.peers}, nil
}

// TestRouterIsReportedDownOnlyIfNoNodeHasSession checks that a router counts as lost only if no
// node has a session with it, and that the cause comes from a node that responds.
func TestRouterIsReportedDownOnlyIfNoNodeHasSession(t *testing.T) {
	api := &API{Rules: fixedPeers{peers: []*pb.Peer{
		{Node: "n1", Router: "edge1", State: unknown, LastError: "the node does not answer"},
		{Node: "n2", Router: "edge1", State: "connecting", LastError: "the router refuses connections"},
		{Node: "n2", Router: "edge2", State: "established"},
		{Node: "n3", Router: "edge2", State: "connecting", LastError: "no route to the router"},
	}}}
	st := &pb.StatusResponse{Nodes: []*pb.Node{{SessionsEstablished: 1, SessionsWanted: 2}}}
	got, err := fetchRoutersWithoutSession(t.Context(), api, st)
	if diff := cmp.Diff(map[string]string{"edge1": "the router refuses connections"}, got); diff != "" || err != nil {
		t.Errorf("fetchRoutersWithoutSession(): error = %v, want nil; causes (-want +got):\n%s", err, diff)
	}
}

// TestBannerNamesUnreachableRouterAndCollector checks that the banner names a lost router and a
// lost collector with their causes, and that a rule is not shown as sent to a lost router.
func TestBannerNamesUnreachableRouterAndCollector(t *testing.T) {
	s := newSite(t)
	s.start("203.0.113.9", "proto udp", &pb.Action{Discard: true})
	r := &pageRequest{
		Request: httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil), Now: time.Now(), Status: &pb.StatusResponse{},
		LostRouters: map[string]string{"edge1": "the router refuses connections"},
	}
	v, err := buildAttackView(t.Context(), s.api, r, "M1")
	if err != nil {
		t.Fatal(err)
	}
	detection := &pb.DetectionSummary{State: collectorhealth.Degraded, Problems: []*pb.DetectionProblem{
		{Kind: collectorhealth.Loss, Text: "exports are lost"}, {Kind: collectorhealth.CollectorDown, Text: "collector c2 has not reported"},
	}}
	var b strings.Builder
	f := &frame{User: s.api.User, At: r.Now, Outages: outagesOf(r.LostRouters, detection), Page: v}
	if err := s.desk.pages["GET /attacks/{id}"].template.ExecuteTemplate(&b, "frame", f); err != nil {
		t.Fatal(err)
	}
	checkText(t, pageText(b.String()), "Router edge1 has no BGP session", "The router refuses connections.", "Collector c2 has not reported.",
		"No router receives the rules", "edge1 No BGP session", "!Sent to")
}
