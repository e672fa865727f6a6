package client

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ReportLoad reports the total inbound rate on all links to an upstream, such as "97Gbps". The
// argument over is the period over which the rate was averaged, at most 5 minutes, or 0 for an
// instantaneous value. Set it accurately. An average still includes traffic that the provider has
// just been asked to discard, and mistaking it for a current value could cause a second address to
// be blackholed.
//
// Call ReportLoad every few seconds while the links are busy, because a report is valid for 30
// seconds. A failed report is not retried, because the next one supersedes it.
func (c *Client) ReportLoad(ctx context.Context, upstream, rate string, over time.Duration) error {
	req := &pb.ReportLoadRequest{Upstream: upstream, Rate: rate}
	if over > 0 {
		req.Over = durationpb.New(over)
	}
	return c.callWithFailover(ctx, initialTimeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewUpstreamServiceClient(conn).ReportLoad(ctx, req)
		return err
	})
}
