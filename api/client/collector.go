package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ReportCollector tells all servers the state of a collector, and returns the answer of the first that takes it. It fails only if
// none does: nodes pass it on to each other.
func (c *Client) ReportCollector(ctx context.Context, req *pb.ReportCollectorRequest) (*pb.ReportCollectorResponse, error) {
	answers := make([]*pb.ReportCollectorResponse, len(c.conns))
	errs := make([]error, len(c.conns))
	var calls sync.WaitGroup
	for i, conn := range c.conns {
		calls.Go(func() {
			answer, err := pb.NewDetectionServiceClient(conn).ReportCollector(ctx, req)
			if err != nil {
				errs[i] = fmt.Errorf("%s: %w", c.servers[i], err)
			}
			answers[i] = answer
		})
	}
	calls.Wait()
	if i := slices.Index(errs, nil); i >= 0 {
		return answers[i], nil
	}
	return nil, errors.Join(errs...)
}
