package api

import (
	"context"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ListExceptions returns the exceptions for legitimate traffic that are in effect or start in the
// future.
func (s *mitigationService) ListExceptions(context.Context, *pb.ListExceptionsRequest) (*pb.ListExceptionsResponse, error) {
	st := s.ctrl.State()
	out := &pb.ListExceptionsResponse{Read: s.readInfo(st)}
	for x := range st.Exceptions(s.deps.Now()) {
		out.Exceptions = append(out.Exceptions, convert.ExceptionProto(x))
	}
	return out, nil
}

// RemoveException ends an exception before it expires.
func (s *mitigationService) RemoveException(ctx context.Context, req *pb.RemoveExceptionRequest) (*pb.RemoveExceptionResponse, error) {
	const method = pb.MitigationService_RemoveException_FullMethodName
	return runOrForward(ctx, s.Server, method, req, func(ctx context.Context) (*pb.RemoveExceptionResponse, error) {
		v := &convert.Violations{}
		out, err := s.submitRequest(ctx, v, req, convert.RemoveExceptionRequest(v, req.GetId()))
		if err != nil {
			return nil, err
		}
		return &pb.RemoveExceptionResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
	})
}

type exceptionService struct {
	pb.UnimplementedExceptionServiceServer
	*Server
}

// AddException stores an exception that marks planned traffic as legitimate.
func (s *exceptionService) AddException(ctx context.Context, req *pb.AddExceptionRequest) (*pb.AddExceptionResponse, error) {
	const method = pb.ExceptionService_AddException_FullMethodName
	return runOrForward(ctx, s.Server, method, req, func(ctx context.Context) (*pb.AddExceptionResponse, error) {
		v := &convert.Violations{}
		out, err := s.submitRequest(ctx, v, req, convert.AddExceptionRequest(v, req))
		if err != nil {
			return nil, err
		}
		resp := &pb.AddExceptionResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}
		for _, change := range out.Decision.Changes {
			if put, ok := change.(*policy.PutException); ok && !put.Exception.Until.IsZero() {
				resp.Exception = convert.ExceptionProto(&put.Exception)
			}
		}
		return resp, nil
	})
}
