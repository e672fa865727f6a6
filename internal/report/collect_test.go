package report

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// fakeNode is a fake API client with the given number of mitigations, each for a different
// customer. It rejects calls after the first 2,000, to simulate a node's limit for one user.
type fakeNode struct {
	pb.MitigationServiceClient
	pb.InventoryServiceClient
	pb.ClusterServiceClient
	pb.AuditServiceClient
	pb.TrafficServiceClient
	mitigations int
	calls       int
}

func (n *fakeNode) countCall() error {
	if n.calls++; n.calls > 2000 {
		return status.Error(codes.ResourceExhausted, "too many calls")
	}
	return nil
}

func (n *fakeNode) Status(context.Context, *pb.StatusRequest, ...grpc.CallOption) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Cluster: "backbone"}, n.countCall()
}

// pageRange returns the range of item numbers on a page, and the token of the next page. The
// numbers count down from the first result to the second, which is exclusive.
func (n *fakeNode) pageRange(size uint32, token string) (from, to int, next string) {
	from = n.mitigations
	if token != "" {
		_, _ = fmt.Sscanf(token, "M%d", &from) // The token was formatted below, so it parses.
	}
	if to = max(0, from-int(size)); to > 0 {
		next = fmt.Sprintf("M%d", to)
	}
	return from, to, next
}

func (n *fakeNode) List(_ context.Context, req *pb.ListRequest, _ ...grpc.CallOption) (*pb.ListResponse, error) {
	out := &pb.ListResponse{Total: uint32(n.mitigations)}
	from, to, next := n.pageRange(1000, req.GetPageToken())
	for i := from; i > to; i-- {
		out.Mitigations = append(out.Mitigations, &pb.Mitigation{Id: fmt.Sprintf("M%d", i), Customer: fmt.Sprintf("c%d", i), Phase: "active", Created: timestamppb.Now()})
	}
	out.NextPageToken = next
	return out, n.countCall()
}

func (n *fakeNode) Get(context.Context, *pb.GetRequest, ...grpc.CallOption) (*pb.GetResponse, error) {
	return &pb.GetResponse{Evidence: []*pb.RuleOnRouters{{Routers: []*pb.RouterEvidence{{Router: "edge1", Reported: timestamppb.Now(), Packets: 7}}}}}, n.countCall()
}

func (n *fakeNode) GetTraffic(context.Context, *pb.GetTrafficRequest, ...grpc.CallOption) (*pb.GetTrafficResponse, error) {
	return nil, n.countCall()
}

func (n *fakeNode) GetAttack(context.Context, *pb.GetAttackRequest, ...grpc.CallOption) (*pb.GetAttackResponse, error) {
	return nil, n.countCall()
}

func (n *fakeNode) ListAttacks(context.Context, *pb.ListAttacksRequest, ...grpc.CallOption) (*pb.ListAttacksResponse, error) {
	return nil, n.countCall()
}

func (n *fakeNode) GetDocument(_ context.Context, req *pb.GetDocumentRequest, _ ...grpc.CallOption) (*pb.GetDocumentResponse, error) {
	return &pb.GetDocumentResponse{Document: n.customer(req.GetRef().GetName())}, n.countCall()
}

func (n *fakeNode) ListDocuments(_ context.Context, req *pb.ListDocumentsRequest, _ ...grpc.CallOption) (*pb.ListDocumentsResponse, error) {
	out := &pb.ListDocumentsResponse{}
	from, to, next := n.pageRange(req.GetPageSize(), req.GetPageToken())
	for i := from; i > to; i-- {
		out.Documents = append(out.Documents, n.customer(fmt.Sprintf("c%d", i)))
	}
	out.NextPageToken = next
	return out, n.countCall()
}

func (*fakeNode) customer(id string) *pb.Document {
	return &pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{Id: id, Name: "Institute " + id}}}
}

// fakeAudit is the audit client of a fakeNode. It is a separate type because the mitigation service
// also has a method List.
type fakeAudit struct {
	pb.AuditServiceClient
	*fakeNode
}

func (a fakeAudit) List(context.Context, *pb.AuditServiceListRequest, ...grpc.CallOption) (*pb.AuditServiceListResponse, error) {
	return &pb.AuditServiceListResponse{}, a.countCall()
}

// TestCollectListsAllMitigationsWithinCallLimit checks that a report lists all of up to 20,000
// mitigations, has details only for the newest maxDetailed, and needs no more API calls than a node
// permits.
func TestCollectListsAllMitigationsWithinCallLimit(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name        string
		mitigations int
		brief       int // expected number of mitigations that are described only briefly
	}{
		{"a few", 3, 0},
		{"exactly maxDetailed", maxDetailed, 0},
		{"a mass attack", 20_000, 20_000 - maxDetailed},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			n := &fakeNode{mitigations: row.mitigations}
			r, err := Collect(t.Context(), API{Mitigations: n, Inventory: n, Cluster: n, Audit: fakeAudit{fakeNode: n}, Traffic: n}, Query{Since: time.Now().Add(-time.Hour)}, time.Now())
			if err != nil {
				t.Fatal(err)
			}
			if len(r.Mitigations) != row.mitigations || len(r.InBrief()) != row.brief {
				t.Fatalf("got %d mitigations, %d of them in brief; want %d and %d", len(r.Mitigations), len(r.InBrief()), row.mitigations, row.brief)
			}
			for i, m := range r.Mitigations {
				if id := fmt.Sprint(i + 1); m.ID != "M"+id || m.Customer != "Institute c"+id || (len(m.Effect) > 0) != (i >= row.brief) {
					t.Fatalf("Mitigations[%d] = %+v, want ID M%s, customer \"Institute c%s\", and an effect = %t", i, m, id, id, i >= row.brief)
				}
			}
			for _, f := range []Format{HTML, Markdown} {
				var b strings.Builder
				if err := r.Write(&b, f); err != nil {
					t.Fatal(err)
				}
				// A detailed mitigation has both a table row and a section.
				if got := strings.Count(b.String(), "Institute c"); got != row.mitigations+len(r.InFull()) {
					t.Errorf("%s: got %d customer names, want %d", f, got, row.mitigations+len(r.InFull()))
				}
				if said := strings.Contains(b.String(), "Peaks and losses cover only the newest 500 mitigations."); said != (row.brief > 0) {
					t.Errorf("%s: summary notes that it covers only the newest mitigations = %v, want %v", f, said, row.brief > 0)
				}
				if said := strings.Contains(b.String(), "in full"); said != (row.brief > 0) {
					t.Errorf("%s: output contains \"in full\" = %v, want %v", f, said, row.brief > 0)
				}
			}
		})
	}
}
