package client

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestClusterStatusAsksEveryServer checks that ClusterStatus tries the servers until one knows a
// leader, and still returns a status if none does.
func TestClusterStatusAsksEveryServer(t *testing.T) {
	// Each list holds the leader that each server reports, where "" means none.
	for want, leaders := range map[string][]string{"n2": {"", "", "n2"}, "": {"", ""}} {
		p := &serverPool{servers: leaders}
		for _, leader := range leaders {
			conn, err := grpc.NewClient("passthrough:///unused", grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithUnaryInterceptor(func(_ context.Context, _ string, _, reply any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
					reply.(*pb.StatusResponse).Leader = leader
					return nil
				}))
			if err != nil {
				t.Fatal(err)
			}
			p.conns = append(p.conns, conn)
		}
		got, err := (&Client{Cluster: pb.NewClusterServiceClient(p), pool: p}).ClusterStatus(t.Context())
		if err := errors.Join(err, p.close()); err != nil || got.GetLeader() != want {
			t.Errorf("ClusterStatus() from servers with leaders %q = leader %q, %v; want %q, nil", leaders, got.GetLeader(), err, want)
		}
	}
}
