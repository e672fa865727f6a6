package client

import (
	"context"

	"google.golang.org/grpc"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// PollProbes returns the latest results of the echo probes to the links of up to 256 customers. It
// also makes the leader probe those links more often for 15 seconds.
func (c *Client) PollProbes(ctx context.Context, customers []string) (answer *pb.PollProbesResponse, err error) {
	err = c.callWithFailover(ctx, initialTimeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		answer, err = pb.NewProbeServiceClient(conn).PollProbes(ctx, &pb.PollProbesRequest{Customers: customers})
		return err
	})
	return answer, err
}
