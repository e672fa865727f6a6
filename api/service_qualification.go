package api

import (
	"context"
	"crypto/rand"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type qualificationService struct {
	pb.UnimplementedQualificationServiceServer
	*Server
}

// SetTestRules replaces the test rules of one router, which are announced during its qualification
// to check how it handles FlowSpec.
func (s *qualificationService) SetTestRules(ctx context.Context, req *pb.SetTestRulesRequest) (*pb.SetTestRulesResponse, error) {
	v := &convert.Violations{}
	out, err := s.submitRequest(ctx, v, req, convert.TestRulesRequest(v, req))
	if err != nil {
		return nil, err
	}
	resp := &pb.SetTestRulesResponse{Write: writeInfo(out)}
	st := s.ctrl.State()
	if r, ok := st.Router(req.GetRouter()); ok {
		resp.MaxRules = uint32(decide.TestRuleRoom(st, r))
	}
	return resp, nil
}

// FinishQualification ends a router's qualification: it withdraws the test rules and stores the
// results.
func (s *qualificationService) FinishQualification(ctx context.Context, req *pb.FinishQualificationRequest) (*pb.FinishQualificationResponse, error) {
	v := &convert.Violations{}
	out, err := s.submitRequest(ctx, v, req, convert.FinishQualificationRequest(v, req))
	if err != nil {
		return nil, err
	}
	resp := &pb.FinishQualificationResponse{Write: writeInfo(out)}
	st := s.ctrl.State()
	if r, ok := st.Router(req.GetRouter()); ok {
		resp.Qualification = convert.QualificationProto(st, r, s.deps.Now())
	}
	return resp, nil
}

// GetQualification returns a router's qualification results. It reads the replicated state, so any
// node can serve it.
func (s *qualificationService) GetQualification(_ context.Context, req *pb.GetQualificationRequest) (*pb.GetQualificationResponse, error) {
	st := s.ctrl.State()
	r, ok := st.Router(req.GetRouter())
	if !ok {
		return nil, &apierror.NotFoundError{Message: "there is no router " + convert.Quote(req.GetRouter())}
	}
	return &pb.GetQualificationResponse{
		Qualification: convert.QualificationProto(st, r, s.deps.Now()),
		Checks:        convert.QualificationChecks(st, r),
		Read:          s.readInfo(st),
	}, nil
}

// sendCanaryResult reports the result of a canary trial to the leader: whether the one router that
// got a mitigation's rules first accepted them. It logs an error if the report fails.
func (s *Server) sendCanaryResult(ctx context.Context, result decide.CanaryRequest) {
	req := &pb.ReportCanaryRequest{Id: convert.FormatID(result.ID), Router: result.Router, Borne: result.Accepted, Said: result.Said}
	err := s.callLeaderAsMember(ctx, func(ctx context.Context, c pb.MemberServiceClient) error {
		_, err := c.ReportCanary(ctx, req)
		return err
	}, func(ctx context.Context, m *memberService) error {
		_, err := m.ReportCanary(ctx, req)
		return err
	})
	if err != nil && ctx.Err() == nil {
		s.log.WarnContext(ctx, "cannot report the canary result to the leader", "mitigation", req.GetId(), "error", err)
	}
}

// ReportCanary records the result of a canary trial: whether the one router that got a mitigation's
// rules first accepted them. It succeeds only on the leader.
func (s *memberService) ReportCanary(ctx context.Context, req *pb.ReportCanaryRequest) (*pb.ReportCanaryResponse, error) {
	c, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	v := &convert.Violations{}
	id := v.ParseMitigationID("id", req.GetId())
	if err := v.Err(); err != nil {
		return nil, err
	}
	out, err := s.ctrl.Write(ctx, controller.Command{
		By: c.Principal(), RequestID: policy.RequestID("canary-" + rand.Text()), Reason: "result of the canary",
		Request: &decide.CanaryRequest{ID: id, Router: req.GetRouter(), Accepted: req.GetBorne(), Said: req.GetSaid()},
	})
	if err != nil {
		return nil, err
	}
	return &pb.ReportCanaryResponse{Text: out.Decision.Verdict.Reason.Text}, apierror.RefusalError(out.Decision)
}

// skipCanaryReason returns the reason why a mitigation with an unusual match goes to all routers at
// once, instead of to one canary router first. The result is "" if the match is not unusual or the
// canary trial takes place.
func (s *Server) skipCanaryReason(ctx context.Context, requested bool, match *flowspec.Match, action attack.Action) string {
	if match == nil || !decide.Unusual(match, action) {
		return ""
	}
	if c, ok := auth.CallerFrom(ctx); ok && requested && c.Role != auth.Customer {
		return "requested by " + string(c.Principal())
	}
	return ""
}
