package api

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// hungConn is a connection to a node that keeps the connection open but never responds.
type hungConn struct{ grpc.ClientConnInterface }

func (hungConn) Invoke(ctx context.Context, _ string, _, _ any, _ ...grpc.CallOption) error {
	<-ctx.Done()
	return status.FromContextError(ctx.Err()).Err()
}

func (hungConn) NewStream(ctx context.Context, _ *grpc.StreamDesc, _ string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	<-ctx.Done()
	return nil, status.FromContextError(ctx.Err()).Err()
}

// TestForwardedCallToHungLeaderFails checks how long a forwarded call waits for a leader that does
// not respond. The call fails soon after another node becomes the leader, and otherwise after a
// timeout. A large apply has a longer timeout, because even a healthy leader needs time for it.
func TestForwardedCallToHungLeaderFails(t *testing.T) {
	long := &pb.Document{Document: &pb.Document_ProtectedBlock{ProtectedBlock: &pb.ProtectedBlock{Note: strings.Repeat("x", PartSize)}}}
	const apply, report = pb.InventoryService_Apply_FullMethodName, pb.SignalService_Report_FullMethodName
	many := &pb.ApplyRequest{Documents: []*pb.Document{long}}
	// The follower n2 forwards to the hung leader n1. The call must fail after at least half of the
	// duration within, and at most all of it. The request many exceeds PartSize.
	for _, row := range []struct {
		name   string
		leads  string // the leader after two seconds
		within time.Duration
		method string
		req    any
	}{
		{"another node leads", "n3", 3 * time.Second, apply, &pb.ApplyRequest{}},
		{"no node leads", "", 10 * time.Second, apply, &pb.ApplyRequest{}},
		{"very many documents", "", time.Minute, apply, many},
		{"very many documents, and another node leads", "n3", 3 * time.Second, apply, many},
		{"signals, and another node leads", "n3", 2050 * time.Millisecond, report, &pb.ReportRequest{}},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cluster := apitest.NewCluster(time.Now(), controller.Member{ID: "n1", APIAddress: "a:1"}, controller.Member{ID: "n2", APIAddress: "b:1"}, controller.Member{ID: "n3", APIAddress: "c:1"})
				s, err := New(Config{Cluster: "lab"}, Deps{
					Controller: cluster.Node("n2"), Logger: slog.New(slog.DiscardHandler),
					Dial: func(controller.Member) (grpc.ClientConnInterface, error) { return hungConn{}, nil },
				})
				if err != nil {
					t.Fatal(err)
				}
				ctx := auth.WithCaller(t.Context(), auth.Caller{Identity: auth.Identity{Role: auth.Operator, Name: "alice"}})
				start := time.Now()
				time.AfterFunc(2*time.Second, func() { cluster.Lead(row.leads) })
				leader, _, known := s.ctrl.Leader()
				err = s.forwardToLeader(ctx, &controller.NotLeaderError{Leader: leader, Known: known}, row.method, row.req, &pb.ApplyResponse{})
				if took := time.Since(start); apierror.ErrorReason(err) != apierror.ReasonNoLeader || took < row.within/2 || took > row.within {
					t.Errorf("forwardToLeader() = %v after %s, want reason %s after %s to %s", err, took, apierror.ReasonNoLeader, row.within/2, row.within)
				}
			})
		})
	}
}
