package main

import (
	"context"
	"io"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/importer"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// startingCluster is a fake cluster client that returns the next of its statuses on each call.
type startingCluster struct {
	pb.ClusterServiceClient
	statuses []*pb.StatusResponse
}

func (c *startingCluster) Status(context.Context, *pb.StatusRequest, ...grpc.CallOption) (*pb.StatusResponse, error) {
	next := c.statuses[0]
	c.statuses = c.statuses[1:]
	return next, nil
}

// TestImportWaitsForTheFirstLeader checks that dropImportedCapacity polls until a new cluster has a
// leader and has left its initial cluster level 1. Deciding at that level would wrongly drop the
// customer's capacity.
func TestImportWaitsForTheFirstLeader(t *testing.T) {
	a := &app{stderr: io.Discard, timeout: time.Minute}
	cluster := &startingCluster{statuses: []*pb.StatusResponse{{Level: 1}, {Leader: "n1", Level: 1}, {Leader: "n1", Level: 6}}}
	customer := &pb.Customer{Id: "uni", Capacity: "1Gbps", Tags: []string{importer.SourceTag("table")}}
	err := a.dropImportedCapacity(t.Context(), &client.Client{Cluster: cluster}, []*pb.Document{{Document: &pb.Document_Customer{Customer: customer}}})
	if err != nil || customer.GetCapacity() == "" || len(cluster.statuses) > 0 {
		t.Errorf("after dropImportedCapacity: customer %v, error %v, %d unread statuses; want the capacity kept, no error and 0", customer, err, len(cluster.statuses))
	}
}
