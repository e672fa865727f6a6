package client

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ReportLoad tells the cluster how much arrives over all links to an upstream, such as "97Gbps". Over is the averaging time of the rate, at most
// 5 minutes; 0 for a momentary value. State it: the average still has traffic that a provider has just been asked to discard, and without it a
// second address may be given up for that. Report every few seconds while the links are busy: a report counts for 30 seconds, and is not sent
// again, since the next one says more.
func (c *Client) ReportLoad(ctx context.Context, upstream, rate string, over time.Duration) error {
	req := &pb.ReportLoadRequest{Upstream: upstream, Rate: rate}
	if over > 0 {
		req.Over = durationpb.New(over)
	}
	return c.ask(ctx, silence, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewUpstreamServiceClient(conn).ReportLoad(ctx, req)
		return err
	})
}
