package configure

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/importer"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// releasedCluster is a cluster of level 8 that stores one customer, with a capacity.
type releasedCluster struct {
	pb.ClusterServiceClient
	pb.InventoryServiceClient
}

func (releasedCluster) Status(context.Context, *pb.StatusRequest, ...grpc.CallOption) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Level: 8}, nil
}

func (releasedCluster) ListDocuments(context.Context, *pb.ListDocumentsRequest, ...grpc.CallOption) (*pb.ListDocumentsResponse, error) {
	return &pb.ListDocumentsResponse{Documents: documentsOf(&pb.Customer{Id: "uni", Capacity: "1Gbps"})}, nil
}

func documentsOf(c *pb.Customer) []*pb.Document {
	return []*pb.Document{{Document: &pb.Document_Customer{Customer: c}}}
}

func TestUnmergedImportErasesNothingDuringUpgrade(t *testing.T) {
	c := &client.Client{Cluster: releasedCluster{}, Inventory: releasedCluster{}}
	lossy := &pb.Customer{Id: "uni", Tags: []string{importer.UnmergedTag}}
	if err := checkUnmergedImports(t.Context(), &cli.App{}, c, documentsOf(lossy)); !strings.Contains(fmt.Sprint(err), "would erase: capacity") {
		t.Errorf("without the capacity: error = %v, want it to name the capacity", err)
	}
	complete := &pb.Customer{Id: "uni", Capacity: "2Gbps", Tags: []string{importer.UnmergedTag}}
	if err := checkUnmergedImports(t.Context(), &cli.App{}, c, documentsOf(complete)); err != nil || len(complete.GetTags()) > 0 {
		t.Errorf("with a capacity: error = %v and tags = %q, want neither", err, complete.GetTags())
	}
}
