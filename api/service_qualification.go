package api

import (
	"context"

	"github.com/tidegate/tidegate/api/internal/convert"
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
	const method = pb.QualificationService_SetTestRules_FullMethodName
	return runOrForward(ctx, s.Server, method, req, func(ctx context.Context) (*pb.SetTestRulesResponse, error) {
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
	})
}

// FinishQualification ends a router's qualification: it withdraws the test rules and stores the
// results.
func (s *qualificationService) FinishQualification(ctx context.Context, req *pb.FinishQualificationRequest) (*pb.FinishQualificationResponse, error) {
	const method = pb.QualificationService_FinishQualification_FullMethodName
	return runOrForward(ctx, s.Server, method, req, func(ctx context.Context) (*pb.FinishQualificationResponse, error) {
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
	})
}

// GetQualification returns a router's qualification results. It reads the replicated state, so any
// node can serve it.
func (s *qualificationService) GetQualification(_ context.Context, req *pb.GetQualificationRequest) (*pb.GetQualificationResponse, error) {
	st := s.ctrl.State()
	r, ok := st.Router(req.GetRouter())
	if !ok {
		return nil, &notFoundError{message: "there is no router " + convert.Quote(req.GetRouter())}
	}
	return &pb.GetQualificationResponse{
		Qualification: convert.QualificationProto(st, r, s.deps.Now()),
		Checks:        convert.QualificationChecks(st, r),
		Read:          s.readInfo(st),
	}, nil
}
