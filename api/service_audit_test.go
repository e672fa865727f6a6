package api_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// mutations returns requests for the RPCs that change the state. They must be sent in order,
// because later requests depend on earlier ones.
func mutations() []struct {
	method string
	role   auth.Role
	req    proto.Message
} {
	type row = struct {
		method string
		role   auth.Role
		req    proto.Message
	}
	minutes := func(n int64) *durationpb.Duration { return &durationpb.Duration{Seconds: 60 * n} }
	start := func(id, target string) *pb.StartRequest {
		return &pb.StartRequest{
			RequestId: id, Reason: "flood", Targets: []string{target}, Match: "proto udp", Action: &pb.Action{Discard: true}, Lifetime: minutes(30),
		}
	}
	signal := func(id string) *pb.ReportRequest {
		return &pb.ReportRequest{Signals: []*pb.Signal{{
			AttackId: id, Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113.99"}, Vector: "dns_amplification", BitsPerSecond: 1e9,
		}}}
	}
	// The source prefix of this request is protected, so the request needs approval.
	asks := func(id, target string) *pb.StartRequest {
		r := start(id, target)
		r.Match = "src 198.51.100.9/32"
		return r
	}
	one := uint32(1)
	return []row{
		{pb.MitigationService_Start_FullMethodName, auth.Operator, start("s1", "203.0.113.9")},
		{pb.MitigationService_Start_FullMethodName, auth.Operator, start("s2", "203.0.113.10")},
		{pb.MitigationService_Extend_FullMethodName, auth.Operator, &pb.ExtendRequest{RequestId: "e", Reason: "goes on", Id: "M1", Lifetime: minutes(50)}},
		{pb.MitigationService_Change_FullMethodName, auth.Operator, &pb.ChangeRequest{RequestId: "c", Reason: "another port", Id: "M2", Match: wrapperspb.String("proto udp sport 123")}},
		{pb.MitigationService_Withdraw_FullMethodName, auth.Operator, &pb.WithdrawRequest{RequestId: "w", Reason: "over", Id: "M1"}},
		{pb.MitigationService_WithdrawAll_FullMethodName, auth.Operator, &pb.WithdrawAllRequest{RequestId: "wa", Reason: "over"}},
		{pb.InventoryService_Apply_FullMethodName, auth.Admin, &pb.ApplyRequest{RequestId: "a", Reason: "new", Documents: []*pb.Document{{
			Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "dns-2", Vectors: []string{"dns_amplification"}, Action: &pb.Action{Discard: true}, Lifetime: minutes(10)}},
		}}}},
		{pb.SignalService_Report_FullMethodName, auth.Detector, signal("att-1")},
		{pb.ClusterService_Freeze_FullMethodName, auth.Operator, &pb.FreezeRequest{RequestId: "f", Reason: "stop"}},
		{pb.ClusterService_Unfreeze_FullMethodName, auth.Operator, &pb.UnfreezeRequest{RequestId: "u", Reason: "go"}},
		{pb.ClusterService_QuarantineDetector_FullMethodName, auth.Operator, &pb.QuarantineDetectorRequest{RequestId: "q", Reason: "bad", Detector: "fnm"}},
		{pb.ClusterService_ReleaseDetector_FullMethodName, auth.Operator, &pb.ReleaseDetectorRequest{RequestId: "r", Reason: "good", Detector: "fnm"}},
		{pb.MitigationService_Start_FullMethodName, auth.Operator, asks("s4", "203.0.113.20")},
		{pb.ApprovalService_Approve_FullMethodName, auth.Approver, &pb.ApproveRequest{RequestId: "y", Reason: "seen", Id: "M5"}},
		{pb.MitigationService_Start_FullMethodName, auth.Operator, asks("s5", "203.0.113.21")},
		{pb.ApprovalService_Reject_FullMethodName, auth.Approver, &pb.RejectRequest{RequestId: "n", Reason: "spoofed", Id: "M6"}},
		{pb.InventoryService_Apply_FullMethodName, auth.Admin, &pb.ApplyRequest{RequestId: "a2", Reason: "two persons", Documents: []*pb.Document{{
			Document: &pb.Document_Safeguards{Safeguards: &pb.Safeguards{Name: "default", ApprovalAddresses: &one}},
		}}}},
		{pb.MitigationService_Start_FullMethodName, auth.Operator, start("s6", "203.0.113.22")},
		{pb.ApprovalService_BreakGlass_FullMethodName, auth.Operator, &pb.BreakGlassRequest{RequestId: "b", Reason: "nobody there", Id: "M7"}},
		{pb.TokenService_CreateToken_FullMethodName, auth.Admin, &pb.CreateTokenRequest{
			RequestId: "t", Reason: "bot", Name: "ci", Role: "viewer", Lifetime: minutes(60), Hash: strings.Repeat("ab", 32),
		}},
		{pb.TokenService_RevokeToken_FullMethodName, auth.Admin, &pb.RevokeTokenRequest{RequestId: "tr", Reason: "lost", Name: "ci"}},
		{pb.LinkService_PlanLinks_FullMethodName, auth.Operator, &pb.PlanLinksRequest{
			RequestId: "lp", Reason: "called", Plan: &pb.LinkPlan{Customer: "uni-a", Owner: "Kim"},
		}},
		{pb.LinkService_FilterLinks_FullMethodName, auth.Operator, &pb.FilterLinksRequest{RequestId: "lf", Reason: "ticket 7", Block: "links-1", Filter: "counting"}},
		{pb.CertificateService_RevokeCertificates_FullMethodName, auth.Admin, &pb.RevokeCertificatesRequest{
			RequestId: "rc", Reason: "left", Identity: "operator/dave", Serials: []string{"1f"},
		}},
		{pb.DeskService_RevokeSignIns_FullMethodName, auth.Admin, &pb.RevokeSignInsRequest{RequestId: "si", Reason: "left", Name: "alice"}},
	}
}

// unaudited returns the mutating RPCs that TestEveryMutationIsAudited does not call, each with the
// reason.
func unaudited() map[string]string {
	return map[string]string{
		pb.SignalService_StreamSignals_FullMethodName:              "evaluates signals as Report does",
		pb.ClusterService_Join_FullMethodName:                      "needs a joining node: see TestMemberCanJoinLeadAndBeRemoved",
		pb.ClusterService_Remove_FullMethodName:                    "the same",
		pb.ClusterService_TransferLeader_FullMethodName:            "the same",
		pb.ClusterService_FinalizeLevel_FullMethodName:             "changes nothing in a new cluster: see controller's TestFinalizeStartsAuditChainOnOldLog",
		pb.TransitService_SendProviderRequest_FullMethodName:       "needs a provider: see TestRequestIsSentAsShownAndOnlyOnce",
		pb.LinkService_NotifyLinks_FullMethodName:                  "needs contacts and link traffic: see TestNotifyLinks",
		pb.MitigationService_RemoveException_FullMethodName:        "needs an exception: see TestWithdrawAsLegitimateCreatesException",
		pb.ExceptionService_AddException_FullMethodName:            "needs level 6: see TestPlannedExceptionIsValidatedAndSentWhenDue",
		pb.QualificationService_SetTestRules_FullMethodName:        "needs level 6: see TestQualifyCommand",
		pb.QualificationService_FinishQualification_FullMethodName: "needs level 6: see TestQualifyCommand",
		pb.RolloutService_SetMode_FullMethodName:                   "needs level 6: see TestSetModeIsPublishedAndEnforced",
		pb.RuleService_ReleaseRules_FullMethodName:                 "needs a quarantined rule: see TestRuleQuarantineIsRecordedAndReleased",
	}
}

// mutates reports whether a method can change the state, that is, whether its request has a request
// ID or signals.
func mutates(m protoreflect.MethodDescriptor) bool {
	in := m.Input()
	if in.Fields().ByName("request_id") != nil {
		return true
	}
	return in.Fields().ByName("signals") != nil
}

// TestEveryMutationIsAudited checks that each mutating RPC appends one audit record with the
// caller, the reason and the request ID. It finds these RPCs by reflection, so it fails for a new
// RPC that is listed in neither mutations nor unaudited.
func TestEveryMutationIsAudited(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	covered := map[string]bool{}
	for m := range unaudited() {
		covered[m] = true
	}
	for _, row := range mutations() {
		covered[row.method] = true
		t.Run(row.method, func(t *testing.T) {
			before, _ := l.fake.State().AuditHead()
			reply := newReply(t, row.method)
			if err := l.dial("n2", row.role, auditCallerName(row.role)).Invoke(t.Context(), row.method, row.req, reply); err != nil {
				t.Fatal(err)
			}
			head, _ := l.fake.State().AuditHead()
			if head.Seq != before.Seq+1 {
				t.Fatalf("audit sequence number went from %d to %d, want an increase of 1", before.Seq, head.Seq)
			}
			if string(head.By) != string(row.role)+"/"+auditCallerName(row.role) || len(head.Kinds) == 0 {
				t.Errorf("audit record = %+v, want By = %s/%s and at least one change kind", head, row.role, auditCallerName(row.role))
			}
			if w, ok := row.req.(interface {
				GetRequestId() string
				GetReason() string
			}); ok && (string(head.RequestID) != w.GetRequestId() || head.Reason != w.GetReason()) {
				t.Errorf("audit record = %+v, want the request ID and reason of %v", head, w)
			}
		})
	}
	// Every RPC that can change the state must have been called above or be listed in unaudited.
	for _, name := range api.Services() {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
		if err != nil {
			t.Fatal(err)
		}
		methods := d.(protoreflect.ServiceDescriptor).Methods()
		for i := range methods.Len() {
			m := methods.Get(i)
			full := fmt.Sprintf("/%s/%s", name, m.Name())
			if mutates(m) && !covered[full] {
				t.Errorf("%s changes the state, but no test checks its audit record: add a row to mutations", full)
			}
		}
	}
}

func newReply(t *testing.T, method string) proto.Message {
	t.Helper()
	service, name, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service))
	if err != nil {
		t.Fatal(err)
	}
	out := d.(protoreflect.ServiceDescriptor).Methods().ByName(protoreflect.Name(name)).Output()
	mt, err := protoregistry.GlobalTypes.FindMessageByName(out.FullName())
	if err != nil {
		t.Fatal(err)
	}
	return mt.New().Interface()
}

// auditCallerName returns the caller name for a role. The approver's name differs from the
// requester's, because a person cannot approve their own request.
func auditCallerName(r auth.Role) string {
	if r == auth.Approver {
		return "second"
	}
	return "someone"
}

// TestAuditLogCanBePagedFilteredAndVerified checks pagination and the filters of AuditService.List,
// and how Verify compares a given hash with the audit chain.
func TestAuditLogCanBePagedFilteredAndVerified(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	for _, row := range mutations() {
		if err := l.dial("n1", row.role, auditCallerName(row.role)).Invoke(t.Context(), row.method, row.req, newReply(t, row.method)); err != nil {
			t.Fatal(err)
		}
	}
	client := pb.NewAuditServiceClient(l.dial("n2", auth.Viewer, "v"))
	// The function seqs lists records, verifies their hashes and returns their sequence numbers.
	seqs := func(req *pb.AuditServiceListRequest) (out []uint64, more bool) {
		t.Helper()
		resp, err := client.List(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range resp.GetRecords() {
			rec, err := api.AuditRecordFrom(r)
			if err != nil || rec.Hash != rec.Sum() {
				t.Errorf("AuditRecordFrom(%v) error = %v, want a record with a valid hash", r, err)
			}
			out = append(out, r.GetSeq())
		}
		return out, resp.GetMore()
	}
	// Record 1 is the sample inventory, and record i+2 is for mutations()[i].
	all, more := seqs(&pb.AuditServiceListRequest{})
	if len(all) != len(mutations())+1 || more || all[0] != 1 {
		t.Fatalf("List() = %v, more = %v; want records 1 to %d, more = false", all, more, len(mutations())+1)
	}
	var paged []uint64
	for after, more := uint64(0), true; more; after = paged[len(paged)-1] {
		var page []uint64
		page, more = seqs(&pb.AuditServiceListRequest{After: after, Limit: 3})
		paged = append(paged, page...)
	}
	if diff := cmp.Diff(all, paged); diff != "" {
		t.Errorf("sequence numbers (-unpaged +paged):\n%s", diff)
	}
	for _, row := range []struct {
		name string
		req  *pb.AuditServiceListRequest
		want []uint64
	}{
		{"of a role", &pb.AuditServiceListRequest{By: "detector"}, []uint64{9}},
		{"of a principal", &pb.AuditServiceListRequest{By: "operator/someone"}, []uint64{2, 3, 4, 5, 6, 7, 10, 11, 12, 13, 14, 16, 19, 20, 23, 24}},
		{"of a partial name", &pb.AuditServiceListRequest{By: "operator/some"}, nil},
		// Change, Withdraw, WithdrawAll and Reject each ended a mitigation.
		{"of a kind", &pb.AuditServiceListRequest{Change: "EndMitigation"}, []uint64{5, 6, 7, 17}},
		// M1 was started, extended and withdrawn.
		{"of an object", &pb.AuditServiceListRequest{Object: "Mitigation/M1"}, []uint64{2, 4, 6}},
		{"newest first", &pb.AuditServiceListRequest{NewestFirst: true, Limit: 2}, []uint64{all[len(all)-1], all[len(all)-2]}},
	} {
		if got, _ := seqs(row.req); !slices.Equal(got, row.want) {
			t.Errorf("List() %s = %v, want %v", row.name, got, row.want)
		}
	}
	if _, err := client.List(t.Context(), &pb.AuditServiceListRequest{Limit: 10_001}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("List(limit 10001) error = %v, want InvalidArgument", err)
	}
	head, _ := l.fake.State().AuditHead()
	for _, row := range []struct {
		name string
		req  *pb.VerifyRequest
		want pb.AuditMatch
	}{
		{"nothing", &pb.VerifyRequest{}, pb.AuditMatch_AUDIT_MATCH_UNSPECIFIED},
		{"the head", &pb.VerifyRequest{Seq: head.Seq, Hash: fmt.Sprintf("%x", head.Hash)}, pb.AuditMatch_AUDIT_MATCH_SAME},
		{"another", &pb.VerifyRequest{Seq: head.Seq, Hash: fmt.Sprintf("%x", head.Prev)}, pb.AuditMatch_AUDIT_MATCH_OTHER},
		{"ahead", &pb.VerifyRequest{Seq: head.Seq + 1}, pb.AuditMatch_AUDIT_MATCH_AHEAD},
	} {
		resp, err := client.Verify(t.Context(), row.req)
		if err != nil || resp.GetMatch() != row.want || resp.GetChecked() != head.Seq || resp.GetProblem() != "" {
			t.Errorf("Verify(%s) = %v, %v; want %s, %d checked records and no problem", row.name, resp, err, row.want, head.Seq)
		}
	}
}

// refusalLog records the refusals that a node counts.
type refusalLog struct {
	mu  sync.Mutex // guards the field below
	log bytes.Buffer
}

func (n *refusalLog) record(by, code string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	fmt.Fprintf(&n.log, "%s %s\n", by, code)
}

func (n *refusalLog) drain() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	defer n.log.Reset()
	return n.log.String()
}

// TestRefusedCallIsCountedOnlyByNodeThatRefusedIt sends calls to a follower. The follower must
// count unauthorized and malformed calls, and the leader those that policy refuses.
func TestRefusedCallIsCountedOnlyByNodeThatRefusedIt(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	for _, n := range l.nodes {
		n.refused.drain()
	}
	call := func(role auth.Role, method string, req proto.Message) {
		t.Helper()
		conn := l.dial("n2", role, "eve")
		_ = conn.Invoke(t.Context(), method, req, newReply(t, method), grpc.WaitForReady(true))
	}
	// The fields there and leader are the refusals that the follower and the leader must count. The
	// first entry of mutations is a valid Start request. No customer owns 198.18.0.1.
	for _, row := range []struct {
		name          string
		call          func()
		there, leader string
	}{
		{"role without permission", func() { call(auth.Viewer, mutations()[0].method, mutations()[0].req) }, "viewer/eve PermissionDenied\n", ""},
		{"malformed", func() { call(auth.Operator, mutations()[0].method, &pb.StartRequest{}) }, "operator/eve InvalidArgument\n", ""},
		{"refused by policy", func() {
			req := proto.CloneOf(mutations()[0].req.(*pb.StartRequest))
			req.Targets = []string{"198.18.0.1"}
			call(auth.Operator, mutations()[0].method, req)
		}, "", "operator/eve " + string(reason.TargetNotOfficial) + "\n"},
		{"a signal", func() {
			call(auth.Detector, pb.SignalService_Report_FullMethodName, &pb.ReportRequest{Signals: []*pb.Signal{{
				AttackId: "att-1", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"198.18.0.1"}, Vector: "dns_amplification",
			}}})
		}, "", "detector/eve " + string(reason.TargetNotOfficial) + "\n"},
		{"nothing is refused", func() { call(auth.Operator, mutations()[0].method, mutations()[0].req) }, "", ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			row.call()
			if got := l.nodes["n2"].refused.drain(); got != row.there {
				t.Errorf("follower counted %q, want %q", got, row.there)
			}
			if got := l.nodes["n1"].refused.drain(); got != row.leader {
				t.Errorf("leader counted %q, want %q", got, row.leader)
			}
		})
	}
}
