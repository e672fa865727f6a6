package report

import (
	"context"
	"slices"
	"testing"

	"google.golang.org/grpc"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// fakeInventory serves a list of customers, as the staff see them.
type fakeInventory struct {
	pb.InventoryServiceClient
	customers []*pb.Customer
}

func (f fakeInventory) ListDocuments(context.Context, *pb.ListDocumentsRequest, ...grpc.CallOption) (*pb.ListDocumentsResponse, error) {
	out := &pb.ListDocumentsResponse{}
	for _, c := range f.customers {
		out.Documents = append(out.Documents, &pb.Document{Document: &pb.Document_Customer{Customer: c}})
	}
	return out, nil
}

func (f fakeInventory) GetDocument(_ context.Context, req *pb.GetDocumentRequest, _ ...grpc.CallOption) (*pb.GetDocumentResponse, error) {
	i := slices.IndexFunc(f.customers, func(c *pb.Customer) bool { return c.GetId() == req.GetRef().GetName() })
	return &pb.GetDocumentResponse{Document: &pb.Document{Document: &pb.Document_Customer{Customer: f.customers[i]}}}, nil
}

// TestCustomersReportOmitsNestedCustomers checks which targets, and whether the timeline, appear in a
// report that the staff generate for a customer.
func TestCustomersReportOmitsNestedCustomers(t *testing.T) {
	inventory := fakeInventory{customers: []*pb.Customer{
		{Id: "uni", Official: []string{"203.0.113.0/24", "198.51.100.0/24"}},
		{Id: "lab", Within: "uni", Official: []string{"203.0.113.128/25", "198.51.100.0/24"}, Links: []*pb.Link{{Prefix: "203.0.113.2/31"}}},
	}}
	for _, tt := range []struct {
		customer, target string
		shown            bool
	}{
		{"uni", "203.0.113.10/32", true},
		{"uni", "203.0.113.200/32", false},
		{"uni", "198.51.100.1/32", false},
		{"uni", "203.0.113.3/32", false},
		{"lab", "203.0.113.200/32", true},
		{"lab", "198.51.100.1/32", true},
	} {
		in := fullCircuit()[1]
		in.Customer = tt.customer
		in.Targets = []string{tt.target}
		in.Timeline = []*pb.IncidentEvent{{At: in.GetBegan(), Text: "an attack on " + tt.target}}
		api := API{Cluster: &fakeNode{}, Inventory: inventory, Incidents: fakeIncidentClient{all: []*pb.Incident{in}}}
		r, err := Collect(t.Context(), api, Query{IDs: []string{in.GetId()}, Customer: tt.customer}, november(40, 0).AsTime())
		if err != nil {
			t.Fatal(err)
		}
		if targets, events := r.Incidents[0].Targets, r.Subject.Timeline; (len(targets) > 0) != tt.shown || (len(events) > 0) != tt.shown {
			t.Errorf("report for %s on %s has the targets %q and the events %v, want them shown = %t", tt.customer, tt.target, targets, events, tt.shown)
		}
	}
}
