package api

import (
	"context"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/policy/decide"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ListExceptions lists the exceptions that hold.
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
		cmd, err := command(ctx, v, req)
		if err != nil {
			return nil, err
		}
		cmd.Request = &decide.RemoveExceptionRequest{ID: v.MitigationID("id", req.GetId())}
		if err := v.Err(); err != nil {
			return nil, err
		}
		out, err := s.ctrl.Write(ctx, cmd)
		if err != nil {
			return nil, err
		}
		if err := refusal(out.Decision); err != nil {
			return nil, err
		}
		return &tidegatev1.RemoveExceptionResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
	})
}
