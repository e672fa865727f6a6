package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ReportCollector sends a collector's state to all servers concurrently, and returns the response
// of the first server in Config.Servers that accepted it. It fails only if all servers fail,
// because the nodes share the reports with each other.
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

// DetectionClients returns a client of the detection service for each of Config.Servers, keyed by
// its address.
func (c *Client) DetectionClients() map[string]pb.DetectionServiceClient {
	clients := map[string]pb.DetectionServiceClient{}
	for i, conn := range c.conns {
		clients[c.servers[i]] = pb.NewDetectionServiceClient(conn)
	}
	return clients
}
