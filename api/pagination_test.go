package api_test

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// populate adds the given numbers of customers, routers and single-rule mitigations to the lab.
func (l *lab) populate(customers, routers, mitigations int) {
	l.t.Helper()
	var changes []policy.Change
	for i := range customers {
		changes = append(changes, &policy.PutDocument{Document: &inventory.Customer{
			ID: inventory.CustomerID(fmt.Sprintf("customer%05d", i)), Name: fmt.Sprint("Customer ", i), Official: []netip.Prefix{netip.PrefixFrom(address(i<<8), 24)},
		}})
	}
	for i := range routers {
		changes = append(changes, &policy.PutDocument{Document: &inventory.Router{
			Name: fmt.Sprintf("edge%03d", i), Address: netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)}), ASN: 65010, Group: "edge", Families: []flowspec.Family{flowspec.IPv4}, Profile: "gobgp", MaxPrefix: 100_000,
		}})
	}
	for i := range mitigations {
		dst := netip.PrefixFrom(address(i%customers<<8|i/customers), 32)
		match, err := flowspec.NewMatch(flowspec.IPv4, flowspec.Destination(dst), flowspec.Proto(17), flowspec.Ports(flowspec.SourcePort, flowspec.One(53)))
		if err != nil {
			l.t.Fatal(err)
		}
		changes = append(changes, &policy.PutMitigation{Mitigation: &record.Mitigation{
			ID: record.MitigationID(i + 1), Customer: inventory.CustomerID(fmt.Sprintf("customer%05d", i%customers)), Origin: record.FromPolicy, Policy: "dns",
			Action: attack.Action{Kind: attack.Discard}, Targets: []netip.Prefix{dst}, Cut: record.Cut{Pieces: []netip.Prefix{dst}},
			Rules:    []flowspec.Rule{{Match: match, Actions: []flowspec.Action{flowspec.Discard()}}},
			Lifetime: time.Hour, Created: labStart, Expires: labStart.Add(time.Hour), By: "detector/a", Phase: record.Active,
			Causes: []record.Cause{{Source: "detector/a", AttackID: fmt.Sprint(i), Since: labStart}},
		}})
	}
	if err := l.fake.Put(changes...); err != nil {
		l.t.Fatal(err)
	}
}

func address(i int) netip.Addr {
	return netip.AddrFrom4([4]byte{20, byte(i >> 16), byte(i >> 8), byte(i)})
}

// TestListRulesPagesAddUpToUnpagedResponse checks that the pages of ListRules add up to the unpaged
// response. It also checks paging by customer, session summaries and an invalid page token.
func TestListRulesPagesAddUpToUnpagedResponse(t *testing.T) {
	l := newLab(t, "n1", "n2")
	// There are 20 customers, 12 routers and 50 rules. With two nodes, each rule has 24 sessions.
	l.populate(20, 12, 50)
	rules := pb.NewRuleServiceClient(l.dial("n2", auth.Viewer, "v"))
	ask := func(req *pb.ListRulesRequest) *pb.ListRulesResponse {
		t.Helper()
		for {
			r, err := rules.ListRules(t.Context(), req)
			if err != nil {
				t.Fatal(err)
			}
			if len(r.GetSilent()) == 0 {
				return r
			}
			// The other node timed out on a busy machine. Query it again.
			l.elapsedOffset.Add(int64(time.Minute))
		}
	}
	whole := ask(&pb.ListRulesRequest{})
	if n := len(whole.GetRules()); n != 50 || len(whole.GetRules()[0].GetSessions()) != 24 || whole.GetNextPageToken() != "" {
		t.Fatalf("unpaged ListRules(): got %d rules, the first with %d sessions; want 50, 24 and no next page", n, len(whole.GetRules()[0].GetSessions()))
	}
	var pages []*pb.Rule
	for req := (&pb.ListRulesRequest{PageSize: 7}); ; {
		r := ask(req)
		if len(r.GetRules()) > 7 {
			t.Errorf("page has %d rules, want at most 7", len(r.GetRules()))
		}
		pages = append(pages, r.GetRules()...)
		if req.PageToken = r.GetNextPageToken(); req.GetPageToken() == "" {
			break
		}
	}
	if diff := cmp.Diff(whole.GetRules(), pages, protocmp.Transform()); diff != "" {
		t.Errorf("pages (-whole +pages):\n%s", diff)
	}
	// The mitigations are assigned to the customers in turn, so customer00003 has three.
	own := ask(&pb.ListRulesRequest{Customer: "customer00003", PageSize: 2})
	if len(own.GetRules()) != 2 || own.GetRules()[0].GetCustomer() != "customer00003" || own.GetNextPageToken() == "" {
		t.Errorf("first page for a customer = %v, want 2 rules of customer00003 and a next page", own)
	}
	own = ask(&pb.ListRulesRequest{Customer: "customer00003", PageToken: own.GetNextPageToken()})
	if len(own.GetRules()) != 1 || own.GetNextPageToken() != "" {
		t.Errorf("second page for a customer = %v, want 1 rule and no next page", own)
	}
	// With more routers than MostRouters, a rule has a summary instead of sessions. The summary
	// names only the first eight routers.
	short := ask(&pb.ListRulesRequest{PageSize: 1, MostRouters: 11}).GetRules()[0]
	want := []*pb.SessionSummary{{
		State: pb.RuleState_RULE_STATE_SENT, Nodes: []string{"n1", "n2"}, RouterCount: 12,
		Routers: []string{"edge000", "edge001", "edge002", "edge003", "edge004", "edge005", "edge006", "edge007"},
	}}
	if diff := cmp.Diff(want, short.GetSummaries(), protocmp.Transform()); diff != "" || len(short.GetSessions())+len(short.GetEvidence()) > 0 {
		t.Errorf("want summaries without sessions or evidence; summaries (-want +got):\n%s", diff)
	}
	if _, err := rules.ListRules(t.Context(), &pb.ListRulesRequest{PageToken: "x"}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("ListRules(page token \"x\") error = %v, want InvalidArgument", err)
	}
}

// TestMitigationAndDocumentPagesAddUpToFullLists checks that the pages of List and ListDocuments
// add up to the unpaged responses.
func TestMitigationAndDocumentPagesAddUpToFullLists(t *testing.T) {
	l := newLab(t, "n1")
	// There are 23 documents (20 customers and 3 routers) and 50 mitigations.
	l.populate(20, 3, 50)
	conn := l.dial("n1", auth.Viewer, "v")
	mitigations, documents := pb.NewMitigationServiceClient(conn), pb.NewInventoryServiceClient(conn)
	whole, err := mitigations.List(t.Context(), &pb.ListRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var pages []*pb.Mitigation
	for req := (&pb.ListRequest{PageSize: 20}); ; {
		r, err := mitigations.List(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		pages = append(pages, r.GetMitigations()...)
		if req.PageToken = r.GetNextPageToken(); req.GetPageToken() == "" {
			break
		}
	}
	if diff := cmp.Diff(whole.GetMitigations(), pages, protocmp.Transform()); diff != "" || len(pages) != 50 {
		t.Errorf("got %d mitigations in pages, want 50 (-whole +pages):\n%s", len(pages), diff)
	}
	all, err := documents.ListDocuments(t.Context(), &pb.ListDocumentsRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var docs []*pb.Document
	for req := (&pb.ListDocumentsRequest{PageSize: 7}); ; {
		r, err := documents.ListDocuments(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		docs = append(docs, r.GetDocuments()...)
		if req.PageToken = r.GetNextPageToken(); req.GetPageToken() == "" {
			break
		}
	}
	if diff := cmp.Diff(all.GetDocuments(), docs, protocmp.Transform()); diff != "" || len(docs) != 23 {
		t.Errorf("got %d documents in pages, want 23 (-whole +pages):\n%s", len(docs), diff)
	}
}

func TestListDocumentsRefusesForeignPageToken(t *testing.T) {
	documents := pb.NewInventoryServiceClient(newLab(t, "n1").dial("n1", auth.Viewer, "v"))
	for _, req := range []*pb.ListDocumentsRequest{{PageToken: "Foo/x"}, {PageToken: "/"}, {PageToken: "Customer/x", Kind: "Router"}} {
		if _, err := documents.ListDocuments(t.Context(), req); status.Code(err) != codes.InvalidArgument {
			t.Errorf("ListDocuments(%v) = %v, want InvalidArgument", req, err)
		}
	}
}
