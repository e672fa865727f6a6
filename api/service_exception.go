package api

import (
	"context"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/policy"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ListExceptions lists the exceptions that hold, or start later.
func (s *mitigationService) ListExceptions(context.Context, *tidegatev1.ListExceptionsRequest) (*tidegatev1.ListExceptionsResponse, error) {
	st := s.ctrl.State()
	out := &tidegatev1.ListExceptionsResponse{Read: s.readInfo(st)}
	for x := range st.Exceptions(s.deps.Now()) {
		out.Exceptions = append(out.Exceptions, convert.ExceptionProto(x))
	}
	return out, nil
}

// RemoveException ends an exception before it expires.
func (s *mitigationService) RemoveException(ctx context.Context, req *tidegatev1.RemoveExceptionRequest) (*tidegatev1.RemoveExceptionResponse, error) {
	const method = tidegatev1.MitigationService_RemoveException_FullMethodName
	return onLeader(ctx, s.Server, method, req, func(ctx context.Context) (*tidegatev1.RemoveExceptionResponse, error) {
		v := &convert.Violations{}
		out, err := s.carryOut(ctx, v, req, convert.RemoveExceptionRequest(v, req.GetId()))
		if err != nil {
			return nil, err
		}
		return &tidegatev1.RemoveExceptionResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
	})
}

type exceptionService struct {
	tidegatev1.UnimplementedExceptionServiceServer
	*Server
}

// AddException stores an exception for planned traffic.
func (s *exceptionService) AddException(ctx context.Context, req *tidegatev1.AddExceptionRequest) (*tidegatev1.AddExceptionResponse, error) {
	const method = tidegatev1.ExceptionService_AddException_FullMethodName
	return onLeader(ctx, s.Server, method, req, func(ctx context.Context) (*tidegatev1.AddExceptionResponse, error) {
		v := &convert.Violations{}
		out, err := s.carryOut(ctx, v, req, convert.AddExceptionRequest(v, req))
		if err != nil {
			return nil, err
		}
		resp := &tidegatev1.AddExceptionResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}
		for _, change := range out.Decision.Changes {
			if put, ok := change.(*policy.PutException); ok && !put.Exception.Until.IsZero() {
				resp.Exception = convert.ExceptionProto(&put.Exception)
			}
		}
		return resp, nil
	})
}
