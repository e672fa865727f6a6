package api_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/rest"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// longCustomerID returns the ID of the i-th generated customer. The IDs are long, so that a
// response that lists them all is large too.
func longCustomerID(i int) string { return fmt.Sprintf("many-%04d-%s", i, strings.Repeat("x", 54)) }

// manyCustomers returns n customer documents. A few thousand of them need more than one part.
func manyCustomers(n int) []*pb.Document {
	var docs []*pb.Document
	for i := range n {
		docs = append(docs, &pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{
			Id: longCustomerID(i), Name: strings.Repeat("University ", 15), Official: []string{fmt.Sprintf("10.%d.%d.0/24", i>>8, i&255)},
		}}})
	}
	return docs
}

// countingConn counts unary calls and streams.
type countingConn struct {
	grpc.ClientConnInterface
	unary, streams int
}

func (c *countingConn) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	c.unary++
	return c.ClientConnInterface.Invoke(ctx, method, req, resp, opts...)
}

func (c *countingConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	c.streams++
	return c.ClientConnInterface.NewStream(ctx, desc, method, opts...)
}

// TestInvokeSendsLargeRequestInParts checks that api.Invoke sends a large Plan or Apply in parts
// with the same result as a single message, also through a follower.
func TestInvokeSendsLargeRequestInParts(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	conn := &countingConn{ClientConnInterface: l.dial("n2", auth.Admin, "root")}
	ctx := metadata.AppendToOutgoingContext(t.Context(), auth.Consistency, "linearizable")
	docs := manyCustomers(4000)
	before := l.fake.State().LinkCount()

	var planned pb.PlanResponse
	if err := api.Invoke(ctx, conn, pb.InventoryService_Plan_FullMethodName, &pb.PlanRequest{Documents: docs}, &planned); err != nil {
		t.Fatal(err)
	}
	if n := len(planned.GetPlan().GetAdded()); n != len(docs) {
		t.Errorf("plan adds %d documents, want %d", n, len(docs))
	}
	// Fields other than the documents must arrive too, as the error for the deletion shows.
	req := &pb.ApplyRequest{RequestId: "r1", Reason: "test", Documents: docs, Deletes: []*pb.DocumentRef{{Kind: "ProtectedBlock", Name: "nobody"}}}
	err := api.Invoke(ctx, conn, pb.InventoryService_Apply_FullMethodName, req, &pb.ApplyResponse{})
	if v := apierror.FieldViolations(err); len(v) != 1 || v[0].GetField() != "deletes[0]" {
		t.Errorf("Apply() that deletes an unknown document: error = %v, want one violation of deletes[0]", err)
	}
	req.Deletes = nil
	for _, repeated := range []bool{false, true} {
		var applied pb.ApplyResponse
		if err := api.Invoke(ctx, conn, pb.InventoryService_Apply_FullMethodName, req, &applied); err != nil || applied.GetWrite().GetRepeatedRequest() != repeated {
			t.Fatalf("Apply() write = %v, %v; want repeated_request = %v", applied.GetWrite(), err, repeated)
		}
	}
	if _, there := l.fake.State().Customer(inventory.CustomerID(longCustomerID(3999))); !there || l.fake.State().LinkCount() != before {
		t.Errorf("after Apply: last customer exists = %v with %d links, want true with %d", there, l.fake.State().LinkCount(), before)
	}
	// The one Plan and the three Apply calls each used a stream.
	if conn.unary != 0 || conn.streams != 4 {
		t.Errorf("got %d unary calls and %d streams, want 0 and 4", conn.unary, conn.streams)
	}

	viewer := l.dial("n1", auth.Viewer, "eve")
	if err := api.Invoke(t.Context(), viewer, pb.InventoryService_Apply_FullMethodName, req, &pb.ApplyResponse{}); status.Code(err) != codes.PermissionDenied {
		t.Errorf("Apply() as a viewer: error = %v, want PermissionDenied", err)
	}
}

// TestRESTAcceptsPartsAsJSONLines checks multipart requests as JSON lines. If one line is invalid,
// none of the others is applied. An oversized single body is rejected with a hint at the multipart
// endpoint.
func TestRESTAcceptsPartsAsJSONLines(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	url, web := l.startGateway("n1", rest.Config{}), l.httpClient(auth.Admin, "root")
	first := `{"part":{"request_id":"r","reason":"test","documents":[{"customer":{"id":"one","name":"One","official":["10.1.0.0/24"]}}]}}` + "\n"
	second := `{"part":{"documents":[{"customer":{"id":"two","name":"Two","official":["10.2.0.0/24"]}}]}}` + "\n"
	for _, row := range []struct {
		name, path, body string
		code             int
		text             string
	}{
		{"a line that cannot be read", "/v1/documents:apply_parts", first + `{"part":{"docs":[]}}`, http.StatusBadRequest, `unknown field \"docs\"`},
		{"planned", "/v1/documents:plan_parts", strings.Replace(first, `"request_id":"r","reason":"test",`, "", 1) + second, http.StatusOK, `"name":"two"`},
		{"applied", "/v1/documents:apply_parts", first + second, http.StatusOK, `"name":"two"`},
		{"too long for one body", "/v1/documents:apply", strings.Repeat(" ", 9<<20), http.StatusRequestEntityTooLarge, "to /v1/documents:apply_parts"},
	} {
		a := doRequest(t, web, http.MethodPost, url+row.path, row.body)
		if a.code != row.code || !strings.Contains(a.body, row.text) {
			t.Errorf("%s: got %d %s, want %d with %q", row.name, a.code, a.body, row.code, row.text)
		}
		// The rows share the lab, so the customer exists from the row "applied" on.
		if _, there := l.fake.State().Customer("one"); there != (row.name == "applied" || row.name == "too long for one body") {
			t.Errorf("%s: customer \"one\" exists = %v, want %v", row.name, there, !there)
		}
	}
}

// TestOneMultipartRequestPerPrincipal checks that a principal's second multipart request waits for
// its first, even on another connection, while a small unary request does not wait.
func TestOneMultipartRequestPerPrincipal(t *testing.T) {
	l := newLab(t, "n1")
	open := func() grpc.ClientStreamingClient[pb.PlanPartsRequest, pb.PlanPartsResponse] {
		s, err := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root")).PlanParts(t.Context())
		if err == nil {
			err = s.Send(&pb.PlanPartsRequest{Part: &pb.PlanRequest{Documents: manyCustomers(1)}})
		}
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	first := open()
	short := &pb.PlanRequest{Documents: manyCustomers(1)}
	if _, err := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root")).Plan(t.Context(), short); err != nil {
		t.Errorf("small Plan() during a multipart request: error = %v, want nil", err)
	}
	// The second request counts as waiting if it has no response after 300 ms.
	var second chan error
	for late := time.Now().Add(8 * time.Second); second == nil; {
		plan, answered := open(), make(chan error, 1)
		go func() {
			_, err := plan.CloseAndRecv()
			answered <- err
		}()
		select {
		case err := <-answered: // On a busy machine, it may overtake the first request.
			if err != nil || time.Now().After(late) {
				t.Fatalf("second plan returned with error %v, want it to wait for the first", err)
			}
		case <-time.After(300 * time.Millisecond):
			second = answered
		}
	}
	if _, err := first.CloseAndRecv(); err != nil {
		t.Errorf("first plan: error = %v, want nil", err)
	}
	if err := <-second; err != nil {
		t.Errorf("second plan: error = %v, want nil", err)
	}
}

// TestIdleMultipartStreamDoesNotBlockOthers checks that one principal's stalled multipart request
// does not block the large request of another principal.
func TestIdleMultipartStreamDoesNotBlockOthers(t *testing.T) {
	l := newLab(t, "n1")
	idle, err := pb.NewInventoryServiceClient(l.dial("n1", auth.Viewer, "eve")).PlanParts(t.Context())
	if err == nil {
		err = idle.Send(&pb.PlanPartsRequest{Part: &pb.PlanRequest{Documents: manyCustomers(1)}})
	}
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := api.Invoke(ctx, l.dial("n1", auth.Admin, "root"), pb.InventoryService_Plan_FullMethodName, &pb.PlanRequest{Documents: manyCustomers(4000)}, &pb.PlanResponse{}); err != nil {
		t.Errorf("admin's large plan: error = %v, want nil", err)
	}
	if _, err := idle.CloseAndRecv(); err != nil {
		t.Errorf("finishing the stalled plan: error = %v, want nil", err)
	}
}
