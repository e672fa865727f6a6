package webui

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/display"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// approvalsPage returns the page that lists the pending approval requests, each with the effect of
// approving it.
func approvalsPage() *page {
	return &page{
		path: "/approvals", file: "approvals.tmpl", tab: "approvals", perUser: true, show: showApprovals,
		actions: map[string]action{
			"/approvals/{id}/approve":     handleApprove,
			"/approvals/{id}/reject":      rejectAction("rejected"),
			"/approvals/{id}/cancel":      rejectAction("cancelled"),
			"/approvals/{id}/break-glass": handleBreakGlass,
		},
	}
}

// maxShownApprovals is the number of requests that the approvals page shows in detail.
const maxShownApprovals = 20

type approvalsView struct {
	Asked   []*approvalPreview
	More    int
	All     int
	May     struct{ Approve, BreakGlass bool }
	Holders string
}

// approvalPreview holds a pending request and the effect that approving it now would have.
type approvalPreview struct {
	*pb.Approval
	Name string // the customer's name
	// Hit is the attack that affects the customer while the request is pending, or nil.
	Hit     *pb.Attack
	Rules   ruleDiff
	Would   mitigationEffects
	Verdict *pb.Verdict
	// Outcome is the text of the verdict. It is empty if approval would start a pending mitigation
	// with exactly the requested rules.
	Outcome string
	Plan    *pb.Plan
	// State is the value of the "state" field in the forms for this request. It lets the handlers
	// detect that the request has changed (see approvalStateToken).
	State string
	// Possible is true if approving the request would take effect now.
	Possible bool
	// Mine is true if the user counts as the requester, and so cannot approve the request.
	Mine      bool
	MayReject bool
}

func showApprovals(ctx context.Context, api *API, _ *pageRequest) (any, error) {
	all, err := listApprovals(ctx, api)
	if err != nil {
		return nil, err
	}
	v := approvalsView{More: max(0, len(all)-maxShownApprovals), Holders: staffRolesAllowed(pb.ApprovalService_Approve_FullMethodName)}
	v.May.Approve, v.May.BreakGlass = api.May(pb.ApprovalService_Approve_FullMethodName), api.May(pb.ApprovalService_BreakGlass_FullMethodName)
	if v.Asked, err = previewApprovals(ctx, api, firstN(maxShownApprovals, all)); err != nil {
		return nil, err
	}
	v.All = len(v.Asked) + v.More
	for _, one := range v.Asked {
		if one.GetCustomer() != "" {
			if one.Name, err = fetchCustomerName(ctx, api, one.GetCustomer()); err != nil {
				return nil, err
			}
		}
		if strings.HasPrefix(one.GetId(), "M") {
			attacks, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Mitigation: one.GetId(), Limit: 1})
			if err != nil {
				return nil, err
			}
			if l := attacks.GetAttacks(); len(l) > 0 && l[0].GetHit() {
				one.Hit = l[0]
			}
		}
	}
	return v, nil
}

// previewApprovals returns the preview of each request, and omits requests that were decided in the
// meantime. Each preview may wait a second for the flow store, so several run concurrently.
func previewApprovals(ctx context.Context, api *API, all []*pb.Approval) ([]*approvalPreview, error) {
	out, errs := make([]*approvalPreview, len(all)), make([]error, len(all))
	var wg sync.WaitGroup
	slots := make(chan struct{}, 4)
	for i, a := range all {
		slots <- struct{}{}
		wg.Go(func() {
			out[i], errs[i] = previewApproval(ctx, api, a)
			<-slots
		})
	}
	wg.Wait()
	return filter(out, func(a *approvalPreview) bool { return a != nil }), cmp.Or(errs...)
}

// previewApproval returns the effect that approving the given request would have now. It returns
// nil if the request is no longer pending.
func previewApproval(ctx context.Context, api *API, a *pb.Approval) (*approvalPreview, error) {
	g, err := api.Approvals.GetApproval(ctx, &pb.GetApprovalRequest{Id: a.GetId(), WithImpact: true})
	if status.Code(err) == codes.NotFound || err == nil && g.GetApproval() == nil {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	one := &approvalPreview{Approval: g.GetApproval(), Verdict: g.GetVerdict(), Plan: g.GetPlan(), State: approvalStateToken(g), Mine: g.GetOwn(), MayReject: g.GetMayReject()}
	about := g.GetMitigation()
	var before, after []string
	if about.GetPhase() != pb.PhasePending {
		before = display.Rules(about)
	}
	for _, m := range g.GetAfter() {
		if m.GetPhase() == pb.PhaseOver { // Approval would replace or withdraw this mitigation.
			before = append(before, display.Rules(m)...)
			continue
		}
		after = append(after, display.Rules(m)...)
		if about != nil && (one.Would.M == nil || m.GetId() == about.GetId()) {
			one.Would = mitigationEffectsOf(m, one.Verdict, g.GetImpact())
		}
	}
	one.Rules = diffRules(before, after)
	if about.GetPhase() != pb.PhasePending || !slices.Equal(display.Rules(about), after) {
		one.Outcome = one.Verdict.GetText()
	}
	k := one.Verdict.GetKind()
	one.Possible = k != pb.VerdictKind_VERDICT_KIND_REFUSED && k != pb.VerdictKind_VERDICT_KIND_RETRY
	return one, nil
}

// approvalStateToken identifies one approval request by its ID, its time and the rules that
// approving it would announce. The ID alone is not enough, because a mitigation may have several
// requests in succession.
func approvalStateToken(g *pb.GetApprovalResponse) string {
	var rules []string
	for _, m := range g.GetAfter() {
		rules = append(rules, display.Rules(m)...)
	}
	a := g.GetApproval()
	return a.GetId() + "@" + utcTime(a.GetAt()).Format("20060102T150405.000000000") + "@" + hashOf(rules...)
}

// checkApprovalUnchanged returns an error if the approval request that the form showed has since
// been replaced by another one, or would now announce other rules. It returns nil if no request is
// pending any more, because the API reports that case when it receives the decision.
func checkApprovalUnchanged(ctx context.Context, api *API, f *form) error {
	g, err := api.Approvals.GetApproval(ctx, &pb.GetApprovalRequest{Id: f.PathValue("id")})
	if err != nil && status.Code(err) != codes.NotFound {
		return err
	}
	if a := g.GetApproval(); a != nil && approvalStateToken(g) != f.PostFormValue("state") {
		return status.Errorf(codes.FailedPrecondition, "The request for %s has changed since the page was loaded. Review it again.", a.GetId())
	}
	return nil
}

func handleApprove(ctx context.Context, api *API, f *form) (outcome, error) {
	if err := checkApprovalUnchanged(ctx, api, f); err != nil {
		return outcome{}, err
	}
	r, err := api.Approvals.Approve(ctx, &pb.ApproveRequest{RequestId: f.requestID(), Reason: f.reason(), Id: f.PathValue("id")})
	return confirm(decisionResultURL(r.GetMitigation()), "You approved the request for %s.", f.PathValue("id")), err
}

// rejectAction returns the action that rejects a request, and confirms that with the given verb.
// The API treats the cancellation of one's own request as a rejection.
func rejectAction(verb string) action {
	return func(ctx context.Context, api *API, f *form) (outcome, error) {
		if err := checkApprovalUnchanged(ctx, api, f); err != nil {
			return outcome{}, err
		}
		r, err := api.Approvals.Reject(ctx, &pb.RejectRequest{RequestId: f.requestID(), Reason: f.reason(), Id: f.PathValue("id")})
		return confirm(decisionResultURL(r.GetMitigation()), "You %s the request for %s.", verb, f.PathValue("id")), err
	}
}

func handleBreakGlass(ctx context.Context, api *API, f *form) (outcome, error) {
	if err := checkApprovalUnchanged(ctx, api, f); err != nil {
		return outcome{}, err
	}
	r, err := api.Approvals.BreakGlass(ctx, &pb.BreakGlassRequest{RequestId: f.requestID(), Reason: f.reason(), Id: f.PathValue("id")})
	return confirm(decisionResultURL(r.GetMitigation()), "The request for %s took effect without approval.", f.PathValue("id")), err
}

// decisionResultURL returns the URL of the page that shows the result of a decision on an approval
// request.
func decisionResultURL(m *pb.Mitigation) string {
	if m.GetId() == "" {
		return "/approvals"
	}
	return "/attacks/" + m.GetId()
}
