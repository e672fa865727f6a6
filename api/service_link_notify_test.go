package api_test

import (
	"net/netip"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy/decide"
	ledger "github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestNotifyLinks checks, through a follower, that customer emails can be previewed, that a
// repeated request queues them only once, and that invalid requests are rejected.
func TestNotifyLinks(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	inventory := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root"))
	d, err := inventory.GetDocument(t.Context(), &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: "uni-a"}})
	if err != nil {
		t.Fatal(err)
	}
	d.GetDocument().GetCustomer().Contacts = []string{"noc@uni-a.example", "it@uni-a.example"}
	if _, err := inventory.Apply(t.Context(), &pb.ApplyRequest{RequestId: "contacts", Reason: "test", Documents: []*pb.Document{d.GetDocument()}}); err != nil {
		t.Fatal(err)
	}
	// Yesterday, the link of uni-a in block links-1 sent traffic, so uni-a is due an email.
	r := ledger.Report{Day: ledger.DayOf(labStart) - 1, Over: true, Sending: []ledger.Use{{Prefix: netip.MustParsePrefix("198.51.100.0/31"), Bytes: 1e9}}}
	if _, err := l.nodes["n1"].ctrl.Write(t.Context(), controller.Command{By: "member/n1", Reason: "flows", Request: &decide.ReportLinksRequest{Report: r}}); err != nil {
		t.Fatal(err)
	}
	links := pb.NewLinkServiceClient(l.dial("n2", auth.Operator, "alice"))
	notify := func(req *pb.NotifyLinksRequest) (*pb.NotifyLinksResponse, error) {
		return links.NotifyLinks(t.Context(), req)
	}
	shown, err := notify(&pb.NotifyLinksRequest{Preview: true, Block: "links-1"})
	if err != nil || len(shown.GetLetters()) != 1 || !strings.Contains(shown.GetLetters()[0].GetText(), "198.51.100.0/31") || shown.GetWrite() != nil {
		t.Fatalf("NotifyLinks(preview) = %v, %v; want 1 email about 198.51.100.0/31 and no write", shown, err)
	}
	send := &pb.NotifyLinksRequest{RequestId: "a", Reason: "batch 1"}
	for range 2 {
		if out, err := notify(send); err != nil || out.GetWrite().GetIndex() == 0 {
			t.Errorf("NotifyLinks() = %v, %v; want a write with a non-zero index", out, err)
		}
	}
	waiting := 0
	for range l.fake.State().QueuedLetters() {
		waiting++
	}
	if waiting != len(shown.GetLetters()[0].GetTo()) {
		t.Errorf("got %d queued emails, want one for each of %v", waiting, shown.GetLetters()[0].GetTo())
	}
	for _, row := range []struct {
		name string
		req  *pb.NotifyLinksRequest
		code codes.Code
		why  string
	}{
		{"unknown customer", &pb.NotifyLinksRequest{Preview: true, Customers: []string{"x"}}, codes.NotFound, string(reason.UnknownCustomer)},
		{"no block", &pb.NotifyLinksRequest{Preview: true, Block: "x"}, codes.NotFound, string(reason.UnknownBlock)},
		{"no reason", &pb.NotifyLinksRequest{RequestId: "b"}, codes.InvalidArgument, ""},
	} {
		if _, err := notify(row.req); status.Code(err) != row.code || apierror.ErrorReason(err) != row.why {
			t.Errorf("%s: NotifyLinks() error = %v, want %v with reason %q", row.name, err, row.code, row.why)
		}
	}
}
