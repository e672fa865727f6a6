package api_test

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// approvalSafeguards returns safeguards under which discarding traffic to two addresses, or
// withdrawing two mitigations at once, needs approval.
func approvalSafeguards() *pb.Safeguards {
	addresses, withdrawals, removals := uint32(2), uint32(1), uint32(7)
	return &pb.Safeguards{
		Name: "default", ApprovalAddresses: &addresses, ApprovalWithdrawals: &withdrawals, ApprovalRemovals: &removals,
		ApprovalTimeout: durationpb.New(5 * time.Minute), BreakGlassLifetime: durationpb.New(2 * time.Minute),
	}
}

// newApprovalLab returns a two-node lab with approvalSafeguards, and clients for operator alice and
// approver bob. Both clients call the follower.
func newApprovalLab(t *testing.T) (*lab, pb.MitigationServiceClient, pb.ApprovalServiceClient) {
	t.Helper()
	l := newLab(t, "n1", "n2")
	l.loadSample()
	if _, err := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root")).Apply(t.Context(), &pb.ApplyRequest{
		RequestId: "two", Reason: "test", Documents: []*pb.Document{{Document: &pb.Document_Safeguards{Safeguards: approvalSafeguards()}}},
	}); err != nil {
		t.Fatal(err)
	}
	return l, pb.NewMitigationServiceClient(l.dial("n2", auth.Operator, "alice")), pb.NewApprovalServiceClient(l.dial("n2", auth.Approver, "bob"))
}

// wideStartRequest returns a request to discard UDP to two addresses, which needs approval under
// approvalSafeguards.
func wideStartRequest(id string, breakGlass bool) *pb.StartRequest {
	return &pb.StartRequest{
		RequestId: id, Reason: "flood", Targets: []string{"203.0.113.8/31"}, Match: "proto udp", Action: &pb.Action{Discard: true}, BreakGlass: breakGlass,
	}
}

// TestStartAboveThresholdWaitsForApproval checks that a start that exceeds the approval threshold
// stays pending, that the approver sees the resulting rules, and that it becomes active when it is
// approved.
func TestStartAboveThresholdWaitsForApproval(t *testing.T) {
	// The client m is operator alice, and a is approver bob. In this lab, discarding traffic to two
	// addresses needs approval.
	l, m, a := newApprovalLab(t)
	started, err := m.Start(t.Context(), wideStartRequest("s", false))
	if err != nil {
		t.Fatal(err)
	}
	v, got := started.GetVerdict(), started.GetMitigation()
	if v.GetKind() != pb.VerdictKind_VERDICT_KIND_PENDING || v.GetApproval() != "M1" || got.GetPhase() != "pending" || len(got.GetRules()) != 1 ||
		len(got.GetRouters()) == 0 || got.GetAwaits().GetKind() != "start" || got.GetHistory()[0].GetWhat() != "requested" {
		t.Fatalf("Start() verdict = %v\nmitigation = %v\nwant PENDING approval M1, and a pending start with 1 rule, routers and a \"requested\" event", v, got)
	}
	preview, err := m.Preview(t.Context(), &pb.PreviewRequest{Start: wideStartRequest("", false)})
	if err != nil || preview.GetVerdict().GetKind() != pb.VerdictKind_VERDICT_KIND_PENDING {
		t.Errorf("Preview() verdict = %v, %v; want PENDING", preview.GetVerdict(), err)
	}
	list, err := a.ListApprovals(t.Context(), &pb.ListApprovalsRequest{})
	if err != nil || len(list.GetApprovals()) != 1 || list.GetApprovals()[0].GetBy() != "operator/alice" || list.GetApprovals()[0].GetReason() != "flood" {
		t.Fatalf("ListApprovals() = %v, %v; want 1 approval by operator/alice with reason flood", list, err)
	}
	shown, err := a.GetApproval(t.Context(), &pb.GetApprovalRequest{Id: "M1"})
	if err != nil || len(shown.GetAfter()) != 1 || shown.GetAfter()[0].GetPhase() != "active" {
		t.Fatalf("GetApproval() = %v, %v; want 1 active mitigation after the approval", shown, err)
	}
	if diff := cmp.Diff(got.GetRules(), shown.GetAfter()[0].GetRules()); diff != "" {
		t.Errorf("rules (-requested +after approval):\n%s", diff)
	}
	// An unknown approval is not found.
	own := pb.NewApprovalServiceClient(l.dial("n2", auth.Admin, "alice"))
	if _, err := own.Approve(t.Context(), &pb.ApproveRequest{RequestId: "x", Reason: "r", Id: "M9"}); status.Code(err) != codes.NotFound || apierror.ErrorReason(err) != string(reason.UnknownApproval) {
		t.Errorf("Approve(M9) error = %v, want NotFound with reason %s", err, reason.UnknownApproval)
	}
	approved, err := a.Approve(t.Context(), &pb.ApproveRequest{RequestId: "y", Reason: "seen", Id: "M1"})
	if err != nil || approved.GetMitigation().GetPhase() != "active" || approved.GetMitigation().GetApprovedBy() != "approver/bob" {
		t.Fatalf("Approve(M1) = %v, %v; want an active mitigation approved by approver/bob", approved, err)
	}
	// A retry of the approval succeeds, but a second approval does not.
	again, err := a.Approve(t.Context(), &pb.ApproveRequest{RequestId: "y", Reason: "seen", Id: "M1"})
	if err != nil || !again.GetWrite().GetRepeatedRequest() {
		t.Errorf("Approve(M1) with the same request ID = %v, %v; want repeated_request", again, err)
	}
	if _, err := a.Approve(t.Context(), &pb.ApproveRequest{RequestId: "z", Reason: "seen", Id: "M1"}); apierror.ErrorReason(err) != string(reason.ApprovalOver) {
		t.Errorf("Approve(M1) with a new request ID: error = %v, want reason %s", err, reason.ApprovalOver)
	}
	story := approved.GetMitigation().GetHistory()
	if last := story[len(story)-1]; last.GetWhat() != "approved" || last.GetBy() != "approver/bob" || !strings.Contains(last.GetText(), "requested by operator/alice") {
		t.Errorf("last history event = %v, want an approval by approver/bob that names the requester operator/alice", last)
	}
}

// TestAdminCannotApproveOwnRequest checks that an admin, whose role may approve, cannot approve
// their own request, and that an approver can still reject it.
func TestAdminCannotApproveOwnRequest(t *testing.T) {
	l, _, a := newApprovalLab(t)
	conn := l.dial("n2", auth.Admin, "root")
	if _, err := pb.NewMitigationServiceClient(conn).Start(t.Context(), wideStartRequest("s", false)); err != nil {
		t.Fatal(err)
	}
	_, err := pb.NewApprovalServiceClient(conn).Approve(t.Context(), &pb.ApproveRequest{RequestId: "y", Reason: "mine", Id: "M1"})
	if status.Code(err) != codes.FailedPrecondition || apierror.ErrorReason(err) != string(reason.SecondPerson) {
		t.Errorf("Approve(own request) error = %v, want FailedPrecondition with reason %s", err, reason.SecondPerson)
	}
	rejected, err := a.Reject(t.Context(), &pb.RejectRequest{RequestId: "n", Reason: "too wide", Id: "M1"})
	if err != nil || rejected.GetMitigation().GetEnd() != "rejected" || rejected.GetMitigation().GetEndNote() != "too wide" {
		t.Errorf("Reject() = %v, %v; want end rejected with the note \"too wide\"", rejected, err)
	}
}

// TestBulkWithdrawalWaitsForApproval checks that withdrawing several mitigations at once creates a
// pending request with its own ID, and that approving it ends the mitigations.
func TestBulkWithdrawalWaitsForApproval(t *testing.T) {
	// The client m is operator alice, and a is approver bob. In this lab, withdrawing more than one
	// mitigation at once needs approval.
	l, m, a := newApprovalLab(t)
	startMitigation(t, l.dial("n1", auth.Operator, "alice"), "203.0.113.9")
	startMitigation(t, l.dial("n1", auth.Operator, "alice"), "203.0.113.10")
	asked, err := m.WithdrawAll(t.Context(), &pb.WithdrawAllRequest{RequestId: "w", Reason: "wrong"})
	if err != nil || asked.GetVerdict().GetApproval() != "A1" || len(asked.GetIds()) != 0 {
		t.Fatalf("WithdrawAll() = %v, %v; want approval A1 and no withdrawn IDs", asked, err)
	}
	approved, err := a.Approve(t.Context(), &pb.ApproveRequest{RequestId: "y", Reason: "seen", Id: "A1"})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"M1", "M2"}, approved.GetIds()); diff != "" {
		t.Errorf("withdrawn mitigations (-want +got):\n%s", diff)
	}
	all, err := a.ListApprovals(t.Context(), &pb.ListApprovalsRequest{IncludeDecided: true})
	if err != nil || len(all.GetApprovals()) != 1 || all.GetApprovals()[0].GetStatus() != "approved" || all.GetApprovals()[0].GetDecidedBy() != "approver/bob" {
		t.Errorf("ListApprovals() = %v, %v; want 1 request approved by approver/bob", all, err)
	}
}

// TestBreakGlassStartHasLimitedLifetime checks that a break-glass start needs no approval but has a
// limited lifetime, that extending it needs approval, and that the cluster status counts both.
func TestBreakGlassStartHasLimitedLifetime(t *testing.T) {
	l, m, _ := newApprovalLab(t)
	// The argument true sets break_glass, for which approvalSafeguards allows 2 minutes.
	got, err := m.Start(t.Context(), wideStartRequest("s", true))
	if err != nil || !got.GetMitigation().GetBreakGlass() || got.GetMitigation().GetLifetime().AsDuration() != 2*time.Minute {
		t.Fatalf("Start() = %v, %v; want a break-glass mitigation with a lifetime of 2m", got, err)
	}
	longer, err := m.Extend(t.Context(), &pb.ExtendRequest{RequestId: "e", Reason: "goes on", Id: "M1", Lifetime: durationpb.New(time.Hour)})
	if err != nil || longer.GetVerdict().GetKind() != pb.VerdictKind_VERDICT_KIND_PENDING {
		t.Errorf("Extend() = %v, %v; want verdict PENDING", longer, err)
	}
	st, err := pb.NewClusterServiceClient(l.dial("n1", auth.Viewer, "v")).Status(t.Context(), &pb.StatusRequest{})
	if err != nil || st.GetBreakGlassMitigations() != 1 || st.GetPendingApprovals() != 1 {
		t.Errorf("Status() = %v, %v; want 1 break-glass mitigation and 1 pending approval", st, err)
	}
}

// TestApprovalSafeguardsRoundTrip checks that the approval thresholds and timeouts are returned as
// they were applied.
func TestApprovalSafeguardsRoundTrip(t *testing.T) {
	l, _, _ := newApprovalLab(t)
	got, err := pb.NewInventoryServiceClient(l.dial("n1", auth.Viewer, "v")).GetDocument(t.Context(),
		&pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Safeguards", Name: "default"}})
	if err != nil {
		t.Fatal(err)
	}
	sg := got.GetDocument().GetSafeguards()
	want := approvalSafeguards()
	have := &pb.Safeguards{
		Name: sg.GetName(), ApprovalAddresses: sg.ApprovalAddresses, ApprovalWithdrawals: sg.ApprovalWithdrawals, ApprovalRemovals: sg.ApprovalRemovals,
		ApprovalTimeout: sg.GetApprovalTimeout(), BreakGlassLifetime: sg.GetBreakGlassLifetime(),
	}
	if diff := cmp.Diff(want, have, protocmp.Transform()); diff != "" {
		t.Errorf("safeguards (-want +got):\n%s", diff)
	}
}

// TestCombinedRoleApprovesOnlyOthersRequests checks, through a follower, that a person with both
// roles can request and approve, but cannot approve their own request in any role.
func TestCombinedRoleApprovesOnlyOthersRequests(t *testing.T) {
	l, _, _ := newApprovalLab(t)
	if _, err := pb.NewMitigationServiceClient(l.dial("n2", auth.OperatorApprover, "alice")).Start(t.Context(), wideStartRequest("s", false)); err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		role auth.Role
		name string
		own  bool
	}{{auth.OperatorApprover, "alice", true}, {auth.Approver, "Alice", true}, {auth.OperatorApprover, "bob", false}} {
		c := pb.NewApprovalServiceClient(l.dial("n2", row.role, row.name))
		if shown, err := c.GetApproval(t.Context(), &pb.GetApprovalRequest{Id: "M1"}); err != nil || shown.GetOwn() != row.own {
			t.Errorf("GetApproval() by %s/%s: own = %t, %v; want %t", row.role, row.name, shown.GetOwn(), err, row.own)
		}
		_, err := c.Approve(t.Context(), &pb.ApproveRequest{RequestId: "y-" + row.name, Reason: "seen", Id: "M1"})
		if refused := apierror.ErrorReason(err) == string(reason.SecondPerson); refused != row.own || !refused && err != nil {
			t.Errorf("Approve() by %s/%s = %v, want a refusal only for the requester", row.role, row.name, err)
		}
	}
}

// TestOperatorCancelsOnlyOwnRequests checks that an operator can reject their own start or bulk
// withdrawal, and that another operator cannot.
func TestOperatorCancelsOnlyOwnRequests(t *testing.T) {
	l, m, _ := newApprovalLab(t)
	startMitigation(t, l.dial("n1", auth.Operator, "alice"), "203.0.113.20")
	startMitigation(t, l.dial("n1", auth.Operator, "alice"), "203.0.113.30")
	if _, err := m.WithdrawAll(t.Context(), &pb.WithdrawAllRequest{RequestId: "w", Reason: "wrong"}); err != nil {
		t.Fatal(err)
	}
	if _, err := m.Start(t.Context(), wideStartRequest("s", false)); err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{"A1", "M3"} {
		for _, row := range []struct{ name, refusal string }{{"olga", string(reason.NotYours)}, {"alice", ""}} {
			c := pb.NewApprovalServiceClient(l.dial("n2", auth.Operator, row.name))
			_, err := c.Reject(t.Context(), &pb.RejectRequest{RequestId: id + row.name, Reason: "not needed", Id: id})
			if apierror.ErrorReason(err) != row.refusal || row.refusal == "" && err != nil {
				t.Errorf("Reject(%s) by %s = %v, want the refusal %q", id, row.name, err, row.refusal)
			}
		}
	}
}

func TestCombinedRoleNeedsFinalizedCluster(t *testing.T) {
	l := newLab(t, "n1")
	l.fake.Old()
	l.loadSample()
	_, err := pb.NewMitigationServiceClient(l.dial("n1", auth.OperatorApprover, "alice")).Start(t.Context(), wideStartRequest("s", false))
	if status.Code(err) != codes.PermissionDenied || apierror.ErrorReason(err) != string(reason.Level) {
		t.Errorf("Start() = %v, want a refusal for the cluster's level", err)
	}
}
