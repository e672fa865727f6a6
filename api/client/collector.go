package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ReportCollector tells all servers the state of a collector. It fails only if none takes it: nodes pass it on to each other.
func (c *Client) ReportCollector(ctx context.Context, req *tidegatev1.ReportCollectorRequest) error {
	errs := make([]error, len(c.conns))
	var calls sync.WaitGroup
	for i, conn := range c.conns {
		calls.Go(func() {
			if _, err := tidegatev1.NewDetectionServiceClient(conn).ReportCollector(ctx, req); err != nil {
				errs[i] = fmt.Errorf("%s: %w", c.servers[i], err)
			}
		})
	}
	calls.Wait()
	if slices.Contains(errs, nil) {
		return nil
	}
	return errors.Join(errs...)
}
