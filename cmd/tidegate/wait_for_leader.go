package main

import (
	"context"
	"time"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// statusPollInterval is the pause between status requests while waiting for a leader. It is short
// compared with an election, which takes one or two seconds.
const statusPollInterval = 100 * time.Millisecond

// waitForLeaderAndLevel polls the cluster status until it shows a leader and a cluster level
// above 1. A node that has just started shows neither, and would look like an empty cluster of the
// oldest version. After half of --timeout, the latest status is returned anyway.
func (a *app) waitForLeaderAndLevel(ctx context.Context, c *client.Client) (*pb.StatusResponse, error) {
	defer a.startProgress("waiting for a leader")()
	for deadline := time.Now().Add(a.timeout / 2); ; {
		status, err := c.Cluster.Status(ctx, &pb.StatusRequest{})
		if err != nil || hasLeaderAndLevel(status) || time.Now().After(deadline) {
			return status, err
		}
		if err := sleep.For(ctx, statusPollInterval); err != nil {
			return nil, err
		}
	}
}

// hasLeaderAndLevel reports whether status shows a leader and the real cluster level. A new cluster
// is at level 1 until its first leader raises the level.
func hasLeaderAndLevel(status *pb.StatusResponse) bool {
	return status.GetLeader() != "" && status.GetLevel() > 1
}
