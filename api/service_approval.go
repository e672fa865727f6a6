package api

import (
	"context"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type approvalService struct {
	pb.UnimplementedApprovalServiceServer
	*Server
}

// placeholderApprover is the principal used to preview an approval, whose outcome does not depend
// on who approves. The value cannot be the name of a real user, and it reads naturally in the
// previewed history.
const placeholderApprover record.Principal = "whoever approves it"

// ListApprovals returns the requests that await approval, sorted by their expiry time. If decided
// requests are included, they follow with the newest first.
func (s *approvalService) ListApprovals(_ context.Context, req *pb.ListApprovalsRequest) (*pb.ListApprovalsResponse, error) {
	st := s.ctrl.State()
	out := &pb.ListApprovalsResponse{Read: s.readInfo(st)}
	for m := range st.Awaiting() {
		out.Approvals = append(out.Approvals, mitigationApprovalProto(m))
	}
	for o := range st.OpenOrders() {
		out.Approvals = append(out.Approvals, pendingRequestApprovalProto(o))
	}
	slices.SortStableFunc(out.GetApprovals(), func(a, b *pb.Approval) int {
		return a.GetUntil().AsTime().Compare(b.GetUntil().AsTime())
	})
	if !req.GetIncludeDecided() {
		return out, nil
	}
	var decided []*pb.Approval
	for o := range st.Orders() {
		if o.Status != record.OrderPending {
			decided = append(decided, pendingRequestApprovalProto(o))
		}
	}
	slices.Reverse(decided)
	out.Approvals = append(out.Approvals, decided...)
	return out, nil
}

// mitigationApprovalProto returns the API form of the request of m that awaits approval.
func mitigationApprovalProto(m *record.Mitigation) *pb.Approval {
	out := &pb.Approval{
		Id: convert.FormatID(m.ID), Kind: string(m.Awaits.Kind), Status: string(record.OrderPending), Customer: string(m.Customer), What: m.Asked(),
		Why: display.RoundRates(m.Awaits.Why.Text),
		By:  string(m.Awaits.By), At: convert.TimeProto(m.Awaits.At), Until: convert.TimeProto(m.Awaits.Until),
	}
	if m.Awaits.Kind == record.AskStart {
		out.Action = convert.ActionProto(m.Action)
		out.Targets = convert.PrefixText(m.Targets[:min(len(m.Targets), apierror.MaxListedNames)])
		out.What = m.Action.String() + " for " + strings.Join(out.GetTargets(), ", ") + ": " + out.GetWhat()
		out.Reason = display.RoundRatesUnlessQuoted(string(m.By), m.Reason.Text)
	}
	return out
}

func pendingRequestApprovalProto(o *record.PendingRequest) *pb.Approval {
	return &pb.Approval{
		Id: convert.FormatApproval(o.ID), Kind: string(o.Kind), Status: string(o.Status), Customer: string(o.Customer), What: o.What(), Why: o.Why.Text,
		By: string(o.By), Reason: o.Reason, At: convert.TimeProto(o.At), Until: convert.TimeProto(o.Until),
		DecidedBy: string(o.DecidedBy), DecidedAt: convert.TimeProto(o.DecidedAt), Note: o.Note,
	}
}

// GetApproval returns one approval request, with a preview of the effect of approving it now.
func (s *approvalService) GetApproval(ctx context.Context, req *pb.GetApprovalRequest) (*pb.GetApprovalResponse, error) {
	v := &convert.Violations{}
	id, order := v.ParseApprovalID("id", req.GetId())
	if err := v.Err(); err != nil {
		return nil, err
	}
	d, index, err := s.ctrl.Preview(ctx, controller.Command{By: placeholderApprover, Request: &decide.ApproveRequest{Mitigation: id, Order: order}})
	if err != nil {
		return nil, err
	}
	if d.Verdict.Reason.Code == reason.UnknownApproval {
		return nil, apierror.RefusalError(d)
	}
	st := s.ctrl.State()
	out := &pb.GetApprovalResponse{Verdict: verdictWithCautions(st, d), Plan: convert.PlanProto(d.Plan), Read: s.readInfoAt(st, index)}
	for _, m := range d.Mitigations {
		out.After = append(out.After, mitigationProtoWithCost(st, m))
	}
	if o, ok := st.Order(order); ok {
		out.Approval = pendingRequestApprovalProto(o)
	}
	if m, ok := st.Mitigation(id); ok {
		out.Mitigation = mitigationProtoWithCost(st, m)
		if m.Awaits.Kind != "" && m.Phase != record.Over {
			out.Approval = mitigationApprovalProto(m)
		}
		if req.GetWithImpact() && (m.Awaits.Kind == record.AskStart || m.Awaits.Kind == record.AskStep) {
			out.Impact = s.estimateImpact(ctx, st, mitigationOfDecision(st, d))
		}
	}
	if a := out.GetApproval(); a != nil {
		caller, _ := auth.CallerFrom(ctx)
		requester := record.Principal(a.GetBy())
		mayCancel := auth.Table().Allows(pb.ApprovalService_Reject_FullMethodName, caller.Role) && decide.IsRequester(st, requester, caller.Principal())
		out.Own = decide.MayBeSamePerson(st, requester, caller.Principal())
		out.MayReject = mayCancel || callerIsApprover(ctx)
	}
	return out, nil
}

// callerIsApprover reports whether the caller's role may decide on the requests of others.
func callerIsApprover(ctx context.Context) bool {
	caller, _ := auth.CallerFrom(ctx)
	return auth.Table().Allows(pb.ApprovalService_Approve_FullMethodName, caller.Role)
}

// submitDecision submits an approval, a rejection or a break-glass override for the approval with
// the given ID. The function request builds the command from the parsed ID. A refusal is returned
// as an error.
func (s *approvalService) submitDecision(ctx context.Context, w writeRequest, request func(m record.MitigationID, o record.ApprovalID) decide.Request, id string) (controller.Outcome, error) {
	v := &convert.Violations{}
	cmd, err := newCommand(ctx, v, w)
	if err != nil {
		return controller.Outcome{}, err
	}
	m, o := v.ParseApprovalID("id", id)
	if err := v.Err(); err != nil {
		return controller.Outcome{}, err
	}
	cmd.Request = request(m, o)
	out, err := s.ctrl.Write(ctx, cmd)
	if err != nil {
		return out, err
	}
	return out, apierror.RefusalError(out.Decision)
}

// affectedMitigation returns the mitigation that the verdict in out names, or nil if it names none.
func (s *approvalService) affectedMitigation(out controller.Outcome) *pb.Mitigation {
	st := s.ctrl.State()
	if m, ok := st.Mitigation(out.Decision.Verdict.Mitigation); ok {
		return mitigationProtoWithCost(st, m)
	}
	return nil
}

// changedMitigationIDs returns the IDs of the mitigations changed by an approved operator request.
// It returns nil if the verdict has no approval ID.
func changedMitigationIDs(out controller.Outcome) []string {
	if out.Decision.Verdict.Approval == 0 {
		return nil
	}
	var ids []string
	for _, m := range out.Decision.Mitigations {
		ids = append(ids, convert.FormatID(m.ID))
	}
	return ids
}

// Approve approves and applies a request that another principal made.
func (s *approvalService) Approve(ctx context.Context, req *pb.ApproveRequest) (*pb.ApproveResponse, error) {
	out, err := s.submitDecision(ctx, req, func(m record.MitigationID, o record.ApprovalID) decide.Request {
		return &decide.ApproveRequest{Mitigation: m, Order: o}
	}, req.GetId())
	if err != nil {
		return nil, err
	}
	return &pb.ApproveResponse{
		Verdict: convert.VerdictProto(out.Decision.Verdict), Mitigation: s.affectedMitigation(out), Ids: changedMitigationIDs(out), Plan: convert.PlanProto(out.Decision.Plan), Write: writeInfo(out),
		StillCarried: s.staleRuleNodesAfterWrite(ctx, &out),
	}, nil
}

// Reject rejects a request that awaits approval. An operator may reject only their own.
func (s *approvalService) Reject(ctx context.Context, req *pb.RejectRequest) (*pb.RejectResponse, error) {
	out, err := s.submitDecision(ctx, req, func(m record.MitigationID, o record.ApprovalID) decide.Request {
		return &decide.RejectRequest{Mitigation: m, Order: o, OwnOnly: !callerIsApprover(ctx)}
	}, req.GetId())
	if err != nil {
		return nil, err
	}
	return &pb.RejectResponse{Verdict: convert.VerdictProto(out.Decision.Verdict), Mitigation: s.affectedMitigation(out), Write: writeInfo(out)}, nil
}

// BreakGlass applies a pending request without approval.
func (s *approvalService) BreakGlass(ctx context.Context, req *pb.BreakGlassRequest) (*pb.BreakGlassResponse, error) {
	out, err := s.submitDecision(ctx, req, func(m record.MitigationID, o record.ApprovalID) decide.Request {
		return &decide.ApproveRequest{Mitigation: m, Order: o, BreakGlass: true}
	}, req.GetId())
	if err != nil {
		return nil, err
	}
	return &pb.BreakGlassResponse{
		Verdict: convert.VerdictProto(out.Decision.Verdict), Mitigation: s.affectedMitigation(out), Ids: changedMitigationIDs(out), Plan: convert.PlanProto(out.Decision.Plan), Write: writeInfo(out),
		StillCarried: s.staleRuleNodesAfterWrite(ctx, &out),
	}, nil
}
