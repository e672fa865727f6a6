package desk

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// approvalsPage asks each question with the difference that an answer makes.
func approvalsPage() *page {
	return &page{
		path: "/approvals", file: "approvals.tmpl", tab: "approvals", personal: true, show: showApprovals,
		actions: map[string]action{"/approvals/{id}/approve": approve, "/approvals/{id}/reject": reject, "/approvals/{id}/break-glass": breakGlass},
	}
}

// maxAsked is how many requests are shown whole.
const maxAsked = 20

type approvalsView struct {
	Asked   []*asked
	More    int
	All     int
	May     struct{ Approve, BreakGlass bool }
	Holders string
}

// asked is one request, and what would come of it now.
type asked struct {
	*pb.Approval
	Name     string     // of the customer
	Hit      *pb.Attack // that is not mitigated until somebody answers
	Rules    diff
	Would    consequences
	Verdict  *pb.Verdict
	Outcome  string // if that is not just what was asked
	Plan     *pb.Plan
	State    string // of the request, for its forms
	Possible bool   // approving it would do something
	Mine     bool   // the user asked for it
}

func showApprovals(ctx context.Context, api *API, _ *request) (any, error) {
	all, err := approvals(ctx, api)
	if err != nil {
		return nil, err
	}
	v := approvalsView{More: max(0, len(all)-maxAsked), Holders: holders(pb.ApprovalService_Approve_FullMethodName)}
	v.May.Approve, v.May.BreakGlass = api.May(pb.ApprovalService_Approve_FullMethodName), api.May(pb.ApprovalService_BreakGlass_FullMethodName)
	if v.Asked, err = askedOfAll(ctx, api, first(maxAsked, all)); err != nil {
		return nil, err
	}
	v.All = len(v.Asked) + v.More
	for _, one := range v.Asked {
		if one.GetCustomer() != "" {
			if one.Name, err = nameOf(ctx, api, one.GetCustomer()); err != nil {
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

// askedOfAll finds what would come of requests now, and leaves out those that were answered meanwhile. Each may wait a second for the flow
// store, so they run concurrently.
func askedOfAll(ctx context.Context, api *API, all []*pb.Approval) ([]*asked, error) {
	out, errs := make([]*asked, len(all)), make([]error, len(all))
	var wg sync.WaitGroup
	slots := make(chan struct{}, 4)
	for i, a := range all {
		slots <- struct{}{}
		wg.Go(func() {
			out[i], errs[i] = askedOf(ctx, api, a)
			<-slots
		})
	}
	wg.Wait()
	return filter(out, func(a *asked) bool { return a != nil }), cmp.Or(errs...)
}

func askedOf(ctx context.Context, api *API, a *pb.Approval) (*asked, error) {
	g, err := api.Approvals.GetApproval(ctx, &pb.GetApprovalRequest{Id: a.GetId(), WithImpact: true})
	if status.Code(err) == codes.NotFound || err == nil && g.GetApproval() == nil {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	one := &asked{Approval: g.GetApproval(), Verdict: g.GetVerdict(), Plan: g.GetPlan(), State: stampOf(g.GetApproval()), Mine: a.GetBy() == api.User.String()}
	about := g.GetMitigation()
	var before, after []string
	if about.GetPhase() != "pending" {
		before = shownRules(about)
	}
	for _, m := range g.GetAfter() {
		if m.GetPhase() == "over" { // it is replaced or withdrawn
			before = append(before, shownRules(m)...)
			continue
		}
		after = append(after, shownRules(m)...)
		if about != nil && (one.Would.M == nil || m.GetId() == about.GetId()) {
			one.Would = consequencesOf(m, one.Verdict, g.GetImpact())
		}
	}
	one.Rules = difference(before, after)
	if about.GetPhase() != "pending" || !slices.Equal(shownRules(about), after) {
		one.Outcome = one.Verdict.GetText()
	}
	k := one.Verdict.GetKind()
	one.Possible = k != pb.VerdictKind_VERDICT_KIND_REFUSED && k != pb.VerdictKind_VERDICT_KIND_RETRY
	return one, nil
}

// stampOf names one request: a mitigation may have several in a row.
func stampOf(a *pb.Approval) string {
	return a.GetId() + "@" + at(a.GetAt()).Format("20060102T150405.000000000")
}

// stillShown fails if another request has replaced the one that the form was made for. If none waits, the decision says why.
func stillShown(ctx context.Context, api *API, f *form) error {
	g, err := api.Approvals.GetApproval(ctx, &pb.GetApprovalRequest{Id: f.PathValue("id")})
	if err != nil && status.Code(err) != codes.NotFound {
		return err
	}
	if a := g.GetApproval(); a != nil && stampOf(a) != f.PostFormValue("state") {
		return status.Errorf(codes.FailedPrecondition, "%s has another request than the page showed. Go back and review it.", a.GetId())
	}
	return nil
}

func approve(ctx context.Context, api *API, f *form) (string, error) {
	if err := stillShown(ctx, api, f); err != nil {
		return "", err
	}
	r, err := api.Approvals.Approve(ctx, &pb.ApproveRequest{RequestId: f.once(), Reason: f.reason("approved on the web page"), Id: f.PathValue("id")})
	return decided(r.GetMitigation()), err
}

func reject(ctx context.Context, api *API, f *form) (string, error) {
	r, err := api.Approvals.Reject(ctx, &pb.RejectRequest{RequestId: f.once(), Reason: f.reason(""), Id: f.PathValue("id")})
	return decided(r.GetMitigation()), err
}

func breakGlass(ctx context.Context, api *API, f *form) (string, error) {
	if err := stillShown(ctx, api, f); err != nil {
		return "", err
	}
	r, err := api.Approvals.BreakGlass(ctx, &pb.BreakGlassRequest{RequestId: f.once(), Reason: f.reason(""), Id: f.PathValue("id")})
	return decided(r.GetMitigation()), err
}

// decided is the page that shows what came of a decision.
func decided(m *pb.Mitigation) string {
	if m.GetId() == "" {
		return "/approvals"
	}
	return "/attacks/" + m.GetId()
}
