package main

import (
	"context"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// fakeLinkServer is a link service with one link. It records the last ListLinks, PlanLinks or
// NotifyLinks request.
type fakeLinkServer struct {
	pb.UnimplementedLinkServiceServer
	lastRequest proto.Message
}

func (l *fakeLinkServer) GetLinkSummary(context.Context, *pb.GetLinkSummaryRequest) (*pb.GetLinkSummaryResponse, error) {
	return &pb.GetLinkSummaryResponse{Links: &pb.LinkCounts{Sending: 1}, Judged: "2026-12-20"}, nil
}

func (l *fakeLinkServer) ListLinks(_ context.Context, r *pb.ListLinksRequest) (*pb.ListLinksResponse, error) {
	if r.GetCustomer() == "nobody" {
		return &pb.ListLinksResponse{}, nil
	}
	l.lastRequest = r
	return &pb.ListLinksResponse{Links: []*pb.LinkRecord{{Prefix: "203.0.113.4/30", Customer: "uni-a", Use: pb.LinkUse_LINK_USE_SENDING}}, Total: 1}, nil
}

func (l *fakeLinkServer) GetLink(_ context.Context, r *pb.GetLinkRequest) (*pb.GetLinkResponse, error) {
	if r.GetLink() != "203.0.113.4/30" {
		return nil, status.Error(codes.NotFound, "there is no such link")
	}
	return &pb.GetLinkResponse{
		Link: &pb.LinkRecord{Prefix: r.GetLink(), Customer: "uni-a"}, Plan: &pb.LinkPlan{Owner: "ann", Deadline: "2027-01-31", MovesTo: []string{"203.0.113.64/28"}},
	}, nil
}

func (l *fakeLinkServer) PlanLinks(_ context.Context, r *pb.PlanLinksRequest) (*pb.PlanLinksResponse, error) {
	l.lastRequest = r
	return &pb.PlanLinksResponse{Text: "the plan is recorded", Write: &pb.WriteInfo{Index: 7}}, nil
}

func (l *fakeLinkServer) NotifyLinks(_ context.Context, r *pb.NotifyLinksRequest) (*pb.NotifyLinksResponse, error) {
	l.lastRequest = r
	return &pb.NotifyLinksResponse{Letters: []*pb.LinkLetter{{Customer: "uni-a", Kind: "first", To: []string{"noc@uni-a.example"}, Subject: "S", Text: "T"}}}, nil
}

// serveLinks serves l, and returns a shell for it and the directory of an operator's certificate.
func serveLinks(t *testing.T, l *fakeLinkServer) (*shell, string) {
	t.Helper()
	ca, err := pki.NewCA("lab")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for _, who := range []struct {
		role  auth.Role
		name  string
		hosts []string
	}{{auth.Operator, "olga", nil}, {auth.Member, "n1", []string{"127.0.0.1"}}} {
		b, err := ca.Issue(who.role, who.name, who.hosts...)
		if err != nil {
			t.Fatal(err)
		}
		if err := b.Write(filepath.Join(dir, who.name), false); err != nil {
			t.Fatal(err)
		}
	}
	cfg, err := auth.ServerTLS(auth.FilesIn(filepath.Join(dir, "n1")), "lab")
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer(grpc.Creds(credentials.NewTLS(cfg)))
	pb.RegisterLinkServiceServer(g, l)
	go func() { _ = g.Serve(listener) }() // Serve returns when the server stops.
	t.Cleanup(g.Stop)
	return &shell{t: t, server: listener.Addr().String()}, filepath.Join(dir, "olga")
}

// TestLinksCommandsSendExpectedRequests checks the request, the exit code and the output of the
// links commands against a fake server.
func TestLinksCommandsSendExpectedRequests(t *testing.T) {
	t.Parallel()
	l := &fakeLinkServer{}
	s, dir := serveLinks(t, l)
	for _, row := range []struct {
		name, args string // split at |
		code       int
		out        string // substring of stdout or stderr
		// The request that the server must receive; nil means that it is not checked.
		asked proto.Message
	}{
		{"status", "status", 0, "1 of 1 link still sends from its own address.", nil},
		{"status as JSON", "status|-o|json", 0, `"judged": "2026-12-20"`, nil},
		{"list", "list|--use|sending,Agreed|--block|links-4", 0, "203.0.113.4/30  uni-a", &pb.ListLinksRequest{
			Block: "links-4", Uses: []pb.LinkUse{pb.LinkUse_LINK_USE_SENDING, pb.LinkUse_LINK_USE_AGREED}, PageSize: api.MaxPage,
		}},
		{"an unknown --use", "list|--use|dirty", 2, "use unknown, sending, agreed, clean or filtered", nil},
		{"an empty --customer", "list|--customer|", 2, "an empty value would select everything", nil},
		{"--csv with a separator", "list|--csv|--separator|;", 0, "\ufefflink;customer;", &pb.ListLinksRequest{PageSize: api.MaxPage}},
		{"-o csv", "list|-o|csv", 0, "\ufefflink,customer,", &pb.ListLinksRequest{PageSize: api.MaxPage}},
		{"status does not support csv", "status|-o|csv", 2, "write table, wide, json or yaml", nil},
		{"an invalid separator", "list|--csv|--separator|tab", 2, "is not one character", nil},
		{"show", "show|203.0.113.4/30", 0, "203.0.113.64/28", nil},
		{"show a customer", "show|uni-a", 0, "203.0.113.64/28", &pb.ListLinksRequest{Customer: "uni-a"}},
		{"show a customer without links", "show|nobody", 4, "has no links", nil},
		{"show an unknown link", "show|203.0.113.9", 4, "there is no such link", nil},
		// The owner and MovesTo come from the plan that the fake server's GetLink returns.
		{"plan keeps the fields that are not given", "plan|uni-a|--due|2027-02-28|--reason|call|--request-id|r", 0, "The plan is recorded.", &pb.PlanLinksRequest{
			RequestId: "r", Reason: "call", Plan: &pb.LinkPlan{Customer: "uni-a", Owner: "ann", Deadline: "2027-02-28", MovesTo: []string{"203.0.113.64/28"}},
		}},
		{"plan a block", "plan|--block|links-4|--due|2027-03-31|--reason|project|--request-id|r", 0, "The plan is recorded.", &pb.PlanLinksRequest{
			RequestId: "r", Reason: "project", Block: "links-4", Due: "2027-03-31",
		}},
		{"plan with a customer and a block", "plan|uni-a|--block|links-4|--due|2027-03-31|--reason|x", 2, "but not both", nil},
		{"plan without a customer or a block", "plan|--due|2027-03-31|--reason|x", 2, "specify either a customer or --block", nil},
		{"plan without a reason", "plan|uni-a|--due|2027-03-31", 2, "--reason is missing", nil},
		{"plan for a customer without links", "plan|nobody|--due|2027-03-31|--reason|x", 4, "has no links", nil},
		{"notify previews by default", "notify|--customer|uni-a,lab-c|--limit|5", 0, "Nothing was sent.", &pb.NotifyLinksRequest{
			Customers: []string{"uni-a", "lab-c"}, Limit: 5, Preview: true,
		}},
		{"notify --send", "notify|--block|links-4|--again|--send|--reason|batch|--request-id|r", 0, "noc@uni-a.example", &pb.NotifyLinksRequest{
			RequestId: "r", Reason: "batch", Block: "links-4", Again: true,
		}},
		{"notify --send without a reason", "notify|--send", 2, "--reason is missing", nil},
	} {
		l.lastRequest = nil
		code, stdout, stderr := s.run(dir, "", append([]string{"links"}, strings.Split(row.args, "|")...)...)
		if code != row.code || !strings.Contains(stdout+stderr, row.out) {
			t.Errorf("%s: exit code %d, want %d, and %q in\n%s%s", row.name, code, row.code, row.out, stdout, stderr)
		}
		if diff := cmp.Diff(row.asked, l.lastRequest, protocmp.Transform()); row.asked != nil && diff != "" {
			t.Errorf("%s: request (-want +got):\n%s", row.name, diff)
		}
	}
}
