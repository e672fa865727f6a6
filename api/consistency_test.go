package api_test

import (
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/rest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestLinearizableReadsAreServedByLeader checks that a follower forwards a linearizable read to the
// leader, and that the read fails if the leader is partitioned. Unknown consistency values and
// linearizable streams are rejected.
func TestLinearizableReadsAreServedByLeader(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	ctx := metadata.AppendToOutgoingContext(t.Context(), auth.Consistency, "linearizable")
	client := pb.NewMitigationServiceClient(l.dial("n2", auth.Viewer, "v"))
	list := func() (string, error) {
		r, err := client.List(ctx, &pb.ListRequest{})
		return r.GetRead().GetNode(), err
	}
	if r, err := client.List(t.Context(), &pb.ListRequest{}); err != nil || r.GetRead().GetNode() != "n2" {
		t.Errorf("default List() = %v, %v; want a response from n2", r, err)
	}
	if node, err := list(); err != nil || node != "n1" {
		t.Errorf("linearizable List() was served by %q, %v; want n1", node, err)
	}
	url, web := l.startGateway("n2", rest.Config{}), l.httpClient(auth.Viewer, "v")
	if got := doRequest(t, web, http.MethodGet, url+"/v1/mitigations", "", "Tidegate-Consistency", "linearizable"); got.code != http.StatusOK || !strings.Contains(got.body, `"n1"`) {
		t.Errorf("linearizable GET = %d %s, want 200 from n1", got.code, got.body)
	}
	// The leader n1 is cut off from its quorum. The follower n2 still serves default reads.
	l.nodes["n1"].ctrl.Cut.Store(true)
	if node, err := list(); status.Code(err) != codes.Unavailable {
		t.Errorf("linearizable List() with a partitioned leader: node %q, error %v; want Unavailable", node, err)
	}
	if _, err := client.List(t.Context(), &pb.ListRequest{}); err != nil {
		t.Errorf("default List() with a partitioned leader: error = %v, want nil", err)
	}
	wrong := metadata.AppendToOutgoingContext(t.Context(), auth.Consistency, "eventually")
	if _, err := client.List(wrong, &pb.ListRequest{}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("List() with consistency \"eventually\": error = %v, want InvalidArgument", err)
	}
	w, err := client.Watch(ctx, &pb.WatchRequest{})
	if err == nil {
		_, err = w.Recv()
	}
	if apierror.ErrorReason(err) != apierror.ReasonStreamed {
		t.Errorf("linearizable Watch() error = %v, want reason %s", err, apierror.ReasonStreamed)
	}
}
