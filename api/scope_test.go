package api_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// customerCall is a call by a user of customer uni-a, with its expected result.
type customerCall struct {
	method string
	req    proto.Message
	code   codes.Code // OK if the call must succeed
	reason string
	has    []string // substrings of the response or the error
}

// customerCalls returns cases for every RPC that is filtered for customers. Each RPC has at least
// two, which request the customer's own data or might expose the data of others.
func customerCalls() []customerCall {
	start := func(id, target string) *pb.StartRequest {
		return &pb.StartRequest{
			RequestId: id, Reason: "mine", Targets: []string{target}, Match: "proto udp sport 123", Action: &pb.Action{Discard: true},
			Lifetime: durationpb.New(30 * time.Minute),
		}
	}
	document := func(kind, name string) *pb.GetDocumentRequest {
		return &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: kind, Name: name}}
	}
	notYours, unknown := string(reason.NotYours), string(reason.UnknownMitigation)
	return []customerCall{
		{method: pb.MitigationService_List_FullMethodName, req: &pb.ListRequest{IncludeOver: true}, has: []string{`id:"M1"`, `id:"M3"`, `by:"operator"`}},
		{method: pb.MitigationService_List_FullMethodName, req: &pb.ListRequest{Customer: "lab-b"}, code: codes.NotFound, reason: notYours},
		{method: pb.MitigationService_List_FullMethodName, req: &pb.ListRequest{Customer: "nobody"}, code: codes.NotFound, reason: notYours},
		{method: pb.MitigationService_Get_FullMethodName, req: &pb.GetRequest{Id: "M1"}, has: []string{`id:"M1"`, "203.0.113.9/32"}},
		{method: pb.MitigationService_Get_FullMethodName, req: &pb.GetRequest{Id: "M2"}, code: codes.NotFound, reason: unknown, has: []string{"there is no mitigation M2"}},
		{method: pb.MitigationService_Get_FullMethodName, req: &pb.GetRequest{Id: "M99"}, code: codes.NotFound, reason: unknown, has: []string{"there is no mitigation M99"}},
		{method: pb.MitigationService_Watch_FullMethodName, req: &pb.WatchRequest{}, has: []string{`id:"M1"`}},
		{method: pb.MitigationService_Watch_FullMethodName, req: &pb.WatchRequest{Customer: "lab-b"}, code: codes.NotFound, reason: notYours},
		{method: pb.MitigationService_Preview_FullMethodName, req: &pb.PreviewRequest{Start: start("", "203.0.113.0/24")}, has: []string{`prefix:"203.0.113.128/26" kind:"nested-customer"}`, "MITIGATED"}},
		{method: pb.MitigationService_Preview_FullMethodName, req: &pb.PreviewRequest{Start: start("", "203.0.113.130")}, has: []string{"REFUSED", notYours}},
		{method: pb.MitigationService_Start_FullMethodName, req: start("c1", "203.0.113.40"), has: []string{`by:"customer/uni-a/bob"`, `reason:"mine"`}},
		{method: pb.MitigationService_Start_FullMethodName, req: start("c2", "203.0.113.130"), code: codes.FailedPrecondition, reason: notYours},
		{method: pb.MitigationService_Start_FullMethodName, req: start("c3", "203.0.113.5"), code: codes.FailedPrecondition, reason: apierror.ReasonAskOperator},
		// The fake cluster detects repeats by request ID alone.
		{method: pb.MitigationService_Start_FullMethodName, req: start("start-203.0.113.9", "203.0.113.41"), has: []string{"M"}},
		{method: pb.MitigationService_Extend_FullMethodName, req: &pb.ExtendRequest{RequestId: "c4", Reason: "mine", Id: "M3", Lifetime: durationpb.New(time.Hour)}, has: []string{`id:"M3"`}},
		{method: pb.MitigationService_Extend_FullMethodName, req: &pb.ExtendRequest{RequestId: "c5", Reason: "mine", Id: "M2", Lifetime: durationpb.New(time.Hour)}, code: codes.NotFound, reason: unknown},
		{method: pb.MitigationService_Withdraw_FullMethodName, req: &pb.WithdrawRequest{RequestId: "c6", Reason: "mine", Id: "M3"}, has: []string{`id:"M3"`, "withdrawn"}},
		{method: pb.MitigationService_Withdraw_FullMethodName, req: &pb.WithdrawRequest{RequestId: "c7", Reason: "mine", Id: "M2"}, code: codes.NotFound, reason: unknown},
		{method: pb.TrafficService_ListAttacks_FullMethodName, req: &pb.ListAttacksRequest{}, has: []string{"read:"}},
		{method: pb.TrafficService_ListAttacks_FullMethodName, req: &pb.ListAttacksRequest{Customer: "lab-b"}, code: codes.NotFound, reason: notYours},
		{method: pb.TrafficService_ListAttacks_FullMethodName, req: &pb.ListAttacksRequest{Mitigation: "M2"}, code: codes.NotFound, reason: unknown},
		{method: pb.TrafficService_GetAttack_FullMethodName, req: &pb.GetAttackRequest{Mitigation: "M2"}, code: codes.NotFound, reason: unknown},
		{method: pb.TrafficService_GetAttack_FullMethodName, req: &pb.GetAttackRequest{Target: "0.0.0.0/0", Customer: "lab-b"}, code: codes.NotFound, reason: notYours},
		{method: pb.IncidentService_ListIncidents_FullMethodName, req: &pb.ListIncidentsRequest{Customer: "lab-b"}, code: codes.NotFound, reason: notYours},
		{method: pb.IncidentService_ListIncidents_FullMethodName, req: &pb.ListIncidentsRequest{}, has: []string{"read:"}},
		{method: pb.IncidentService_GetIncident_FullMethodName, req: &pb.GetIncidentRequest{Id: "I20200101-000000-00000000"}, code: codes.NotFound, reason: apierror.ReasonNotFound},
		{method: pb.IncidentService_GetIncident_FullMethodName, req: &pb.GetIncidentRequest{Customer: "lab-b"}, code: codes.NotFound, reason: notYours},
		{method: pb.TrafficService_GetTraffic_FullMethodName, req: &pb.GetTrafficRequest{}, has: []string{"step:"}},
		{method: pb.TrafficService_GetTraffic_FullMethodName, req: &pb.GetTrafficRequest{Customer: "lab-b"}, code: codes.NotFound, reason: notYours},
		{method: pb.TrafficService_GetTraffic_FullMethodName, req: &pb.GetTrafficRequest{Mitigation: "M2"}, code: codes.NotFound, reason: unknown},
		{method: pb.LoadService_GetLoad_FullMethodName, req: &pb.GetLoadRequest{}, has: []string{`customer:"uni-a"`}},
		{method: pb.LoadService_GetLoad_FullMethodName, req: &pb.GetLoadRequest{Customer: "lab-b"}, code: codes.NotFound, reason: notYours},
		{method: pb.LoadService_GetLoad_FullMethodName, req: &pb.GetLoadRequest{Target: "100.64.0.1"}, code: codes.NotFound, reason: notYours},
		{method: pb.LinkService_ListLinks_FullMethodName, req: &pb.ListLinksRequest{}, has: []string{"203.0.113.4/30", "198.51.100.0/31"}},
		{method: pb.LinkService_ListLinks_FullMethodName, req: &pb.ListLinksRequest{Customer: "lab-b"}, code: codes.NotFound, reason: notYours},
		{method: pb.LinkService_GetLink_FullMethodName, req: &pb.GetLinkRequest{Link: "203.0.113.5"}, has: []string{"203.0.113.4/30"}},
		{method: pb.LinkService_GetLink_FullMethodName, req: &pb.GetLinkRequest{Link: "100.64.0.1"}, code: codes.NotFound, has: []string{"not in any customer's link"}},
		{method: pb.InventoryService_ListDocuments_FullMethodName, req: &pb.ListDocumentsRequest{}, has: []string{`id:"uni-a"`, "203.0.113.4/30"}},
		{method: pb.InventoryService_ListDocuments_FullMethodName, req: &pb.ListDocumentsRequest{Kind: "Router"}, code: codes.NotFound, reason: notYours},
		{method: pb.InventoryService_GetDocument_FullMethodName, req: document("Customer", "uni-a"), has: []string{`id:"uni-a"`}},
		{method: pb.InventoryService_GetDocument_FullMethodName, req: document("Customer", "lab-b"), code: codes.NotFound, reason: notYours},
		{method: pb.InventoryService_GetDocument_FullMethodName, req: document("Router", "edge1"), code: codes.NotFound, reason: notYours},
		{method: pb.InventoryService_Lookup_FullMethodName, req: &pb.LookupRequest{Address: "203.0.113.9"}, has: []string{`customer:"uni-a"`}},
		{method: pb.InventoryService_Lookup_FullMethodName, req: &pb.LookupRequest{Address: "203.0.113.5"}, has: []string{"protected:true", "203.0.113.4/30"}},
		{method: pb.InventoryService_Lookup_FullMethodName, req: &pb.LookupRequest{Address: "203.0.113.130"}, has: []string{"not in an official prefix of customer uni-a"}},
		{method: pb.InventoryService_Lookup_FullMethodName, req: &pb.LookupRequest{Address: "100.64.0.1"}, has: []string{"not in an official prefix of customer uni-a"}},
	}
}

// hiddenWords returns strings that no response to a user of uni-a may contain, such as the names of
// other customers, routers, operators and detectors.
func hiddenWords() []string {
	return []string{"lab-b", "Laboratory", "edge1", "edge2", "alice", "fnm", "secret reason", "resolver"}
}

// newCustomerLab returns a lab and a connection of the user uni-a/bob. An operator has started M1
// for uni-a and M2 for lab-b, and bob has started M3.
func newCustomerLab(t *testing.T) (*lab, *grpc.ClientConn) {
	t.Helper()
	l := newLab(t, "n1", "n2")
	l.loadSample()
	inventory := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root"))
	got, err := inventory.GetDocument(t.Context(), &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: "uni-a"}})
	if err != nil {
		t.Fatal(err)
	}
	got.GetDocument().GetCustomer().SelfService = []string{"start", "withdraw"}
	if _, err := inventory.Apply(t.Context(), &pb.ApplyRequest{RequestId: "self", Reason: "test", Documents: []*pb.Document{got.GetDocument()}}); err != nil {
		t.Fatal(err)
	}
	alice := l.dial("n1", auth.Operator, "alice")
	startMitigation(t, alice, "203.0.113.9")
	if m := startMitigation(t, alice, "203.0.113.130"); m.GetCustomer() != "lab-b" {
		t.Fatalf("customer of M2 = %s, want lab-b", m.GetCustomer())
	}
	bob := l.dial("n2", auth.Customer, "uni-a/bob")
	startMitigation(t, bob, "203.0.113.10")
	return l, bob
}

// call performs the call on conn and returns the response as text. For Watch it returns the first
// message.
func (c customerCall) call(t *testing.T, conn *grpc.ClientConn) (string, error) {
	t.Helper()
	reply := newReply(t, c.method)
	if c.method != pb.MitigationService_Watch_FullMethodName {
		err := conn.Invoke(t.Context(), c.method, c.req, reply)
		return protoText(reply), err
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	st, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, c.method)
	if err != nil {
		return "", err
	}
	if err := st.SendMsg(c.req); err != nil {
		return "", err
	}
	if err := st.CloseSend(); err != nil {
		return "", err
	}
	err = st.RecvMsg(reply)
	return protoText(reply), err
}

// protoText formats m as prototext with normalized whitespace, which the library deliberately
// varies.
func protoText(m proto.Message) string {
	return strings.Join(strings.Fields(prototext.MarshalOptions{}.Format(m)), " ")
}

// TestCustomerSeesOnlyOwnDataInEveryRPC checks that each RPC that is filtered for customers returns
// the caller's own data, rejects requests for other data, and reveals nothing about others in
// responses or errors.
func TestCustomerSeesOnlyOwnDataInEveryRPC(t *testing.T) {
	const callsPerNode = 30 // below one node's burst limit for a customer
	// Bob is a user of uni-a, which owns M1 and M3. M2 belongs to lab-b.
	l, bob := newCustomerLab(t)
	rows := map[string]int{}
	for i, row := range customerCalls() {
		if i == callsPerNode {
			bob = l.dial("n1", auth.Customer, "uni-a/bob")
		}
		rows[row.method]++
		t.Run(fmt.Sprintf("%d%s", i, row.method), func(t *testing.T) {
			got, err := row.call(t, bob)
			if status.Code(err) != row.code || row.reason != "" && row.code != codes.OK && apierror.ErrorReason(err) != row.reason {
				t.Fatalf("%s as a customer: code %v with reason %q (error %v), want code %v with reason %q", row.method, status.Code(err), apierror.ErrorReason(err), err, row.code, row.reason)
			}
			if err != nil {
				got = protoText(status.Convert(err).Proto())
			}
			for _, w := range row.has {
				if !strings.Contains(got, w) {
					t.Errorf("response = %s, want it to contain %q", got, w)
				}
			}
			for _, w := range hiddenWords() {
				if asked := protoText(row.req); strings.Contains(got, w) && !strings.Contains(asked, w) {
					t.Errorf("response = %s, want it not to contain %q", got, w)
				}
			}
		})
	}
	// An f in rolesByMethod marks an RPC that is filtered for customers.
	for method, row := range rolesByMethod {
		if strings.Contains(row, "f") != (rows[method] > 1) {
			t.Errorf("%s has roles %q and %d cases, want at least 2 cases if and only if it is marked f", method, row, rows[method])
		}
	}
}

// TestCustomerCannotDetectOtherCustomers checks that a customer cannot detect another customer: the
// responses to uni-a are identical before and after far-c and its mitigation are added.
func TestCustomerCannotDetectOtherCustomers(t *testing.T) {
	l, bob := newCustomerLab(t)
	inventory := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root"))
	list, err := inventory.ListDocuments(t.Context(), &pb.ListDocumentsRequest{})
	if err != nil {
		t.Fatal(err)
	}
	far := &pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{Id: "far-c", Official: []string{"100.99.0.0/24"}}}}
	preview := &pb.PreviewRequest{Start: &pb.StartRequest{Reason: "r", Targets: []string{"100.99.0.7"}, Action: &pb.Action{Discard: true}}}
	// The calls refer to far-c, its address 100.99.0.7 and its mitigation M4, or list everything.
	calls := []customerCall{
		{method: pb.MitigationService_List_FullMethodName, req: &pb.ListRequest{IncludeOver: true}},
		{method: pb.MitigationService_List_FullMethodName, req: &pb.ListRequest{Customer: "far-c"}},
		{method: pb.MitigationService_Get_FullMethodName, req: &pb.GetRequest{Id: "M4"}},
		{method: pb.MitigationService_Preview_FullMethodName, req: preview},
		{method: pb.MitigationService_Start_FullMethodName, req: &pb.StartRequest{
			RequestId: "far", Reason: "r", Targets: []string{"100.99.0.7"}, Action: &pb.Action{Discard: true},
		}},
		{method: pb.MitigationService_Withdraw_FullMethodName, req: &pb.WithdrawRequest{RequestId: "far", Reason: "r", Id: "M4"}},
		{method: pb.MitigationService_Extend_FullMethodName, req: &pb.ExtendRequest{RequestId: "far", Reason: "r", Id: "M4", Lifetime: durationpb.New(time.Hour)}},
		{method: pb.InventoryService_ListDocuments_FullMethodName, req: &pb.ListDocumentsRequest{}},
		{method: pb.InventoryService_GetDocument_FullMethodName, req: &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: "far-c"}}},
		{method: pb.InventoryService_Lookup_FullMethodName, req: &pb.LookupRequest{Address: "100.99.0.7"}},
	}
	ask := func() (out []string) {
		for _, row := range calls {
			got, err := row.call(t, bob)
			if i := strings.Index(got, "read:{"); i >= 0 {
				got = got[:i] // Drop the log index, which changes.
			}
			out = append(out, fmt.Sprintf("%s: %s %v", row.method, got, err))
		}
		return out
	}
	without := ask()
	if _, err := inventory.Apply(t.Context(), &pb.ApplyRequest{RequestId: "far-c", Reason: "new", Documents: append(list.GetDocuments(), far)}); err != nil {
		t.Fatal(err)
	}
	if m := startMitigation(t, l.dial("n1", auth.Operator, "alice"), "100.99.0.7"); m.GetId() != "M4" {
		t.Fatalf("ID of the new mitigation = %s, want M4", m.GetId())
	}
	if diff := cmp.Diff(without, ask()); diff != "" {
		t.Errorf("responses to uni-a changed when far-c was added (-before +after):\n%s", diff)
	}
}

// TestCustomerCannotProbeForLinkAddresses checks that a customer gets the same verdict for a source
// near a link as for a source on the link, so that verdicts do not reveal link addresses.
func TestCustomerCannotProbeForLinkAddresses(t *testing.T) {
	l, bob := newCustomerLab(t)
	// The function ask previews a rule that discards traffic from source, and returns the verdict.
	ask := func(conn *grpc.ClientConn, source string) string {
		resp, err := pb.NewMitigationServiceClient(conn).Preview(t.Context(), &pb.PreviewRequest{Start: &pb.StartRequest{
			Reason: "r", Targets: []string{"203.0.113.9"}, Match: "src " + source, Action: &pb.Action{Discard: true},
		}})
		if err != nil {
			t.Fatal(err)
		}
		return protoText(resp.GetVerdict())
	}
	alice := l.dial("n1", auth.Operator, "alice")
	// The link of uni-a is 203.0.113.4/30. The address beside is in the same /24, but on no link.
	const link, beside, far = "203.0.113.4/32", "203.0.113.64/32", "11.0.0.1/32"
	if ask(alice, link) == ask(alice, beside) {
		t.Fatal("an operator gets the same verdict on and near the link, so the test proves nothing")
	}
	if on, near := ask(bob, link), ask(bob, beside); on != near || !strings.Contains(on, apierror.ReasonAskOperator) {
		t.Errorf("verdict on the link: %s\nnear it: %s\nwant both equal, with reason ask_operator", on, near)
	}
	if on, near := ask(bob, far+"; src "+link), ask(bob, far+"; src "+beside); on != near || !strings.Contains(on, "REFUSED") {
		t.Errorf("verdict with a second match on the link: %s\nnear it: %s\nwant both equal and REFUSED", on, near)
	}
	if got := ask(bob, far); !strings.Contains(got, "MITIGATED") {
		t.Errorf("verdict for a source far from the link = %s, want MITIGATED", got)
	}
	_, err := pb.NewMitigationServiceClient(bob).Start(t.Context(), &pb.StartRequest{
		RequestId: "near", Reason: "r", Targets: []string{"203.0.113.9"}, Match: "src " + beside, Action: &pb.Action{Discard: true},
	})
	if apierror.ErrorReason(err) != apierror.ReasonAskOperator {
		t.Errorf("Start() with a source near the link: error = %v, want reason ask_operator", err)
	}
}

// TestEachMitigationFieldIsVisibleOrHiddenForCustomers checks that each populated field of a
// mitigation is either visible to its customer or listed here as hidden. A new field is hidden by
// default, and fails this test until it is exposed or added to the list.
func TestEachMitigationFieldIsVisibleOrHiddenForCustomers(t *testing.T) {
	hidden := []string{
		"notes", "groups", "causes", "changed", "routers", "rate_total", "overridden", "blocked_code", "blocked", "approved_by", "capped", "prices",
		"near_misses", "source", "router_count",
	}
	l, bob := newCustomerLab(t)
	m, err := pb.NewMitigationServiceClient(bob).Get(t.Context(), &pb.GetRequest{Id: "M3"})
	if err != nil {
		t.Fatal(err)
	}
	full, err := pb.NewMitigationServiceClient(l.dial("n1", auth.Viewer, "v")).Get(t.Context(), &pb.GetRequest{Id: "M3"})
	if err != nil {
		t.Fatal(err)
	}
	shown := 0
	fields := full.GetMitigation().ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		passes := m.GetMitigation().ProtoReflect().Has(f)
		if slices.Contains(hidden, string(f.Name())) {
			if passes {
				t.Errorf("field %s is visible to the customer, want it hidden", f.Name())
			}
			continue
		}
		if full.GetMitigation().ProtoReflect().Has(f) && !passes {
			t.Errorf("field %s is hidden from the customer, want it visible or listed as hidden", f.Name())
		}
		if passes {
			shown++
		}
	}
	if shown < 10 {
		t.Errorf("customer sees %d fields of its own mitigation, want at least 10", shown)
	}
}
