package client

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
)

// callWithHeaderDeadline calls f with a context derived from ctx. That context is also cancelled
// when headerCtx ends, unless the response headers have arrived by then.
func callWithHeaderDeadline(ctx, headerCtx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := context.AfterFunc(headerCtx, func() { cancel(headerCtx.Err()) })
	defer stop()
	return canceledAsTimeout(ctx, f(context.WithValue(ctx, stopDeadlineKey{}, stop)))
}

// canceledAsTimeout returns a DeadlineExceeded status if err is Canceled and a timeout caused the
// cancellation of ctx. Otherwise it returns err.
func canceledAsTimeout(ctx context.Context, err error) error {
	if status.Code(err) == codes.Canceled && errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		return status.FromContextError(context.DeadlineExceeded).Err()
	}
	return err
}

// stopDeadlineKey is the context key of the function that disarms the deadline of
// callWithHeaderDeadline.
type stopDeadlineKey struct{}

// responseHeaderHandler is a stats.Handler that disarms the deadline of callWithHeaderDeadline when
// the response headers arrive. A node sends them once it has built the whole response.
type responseHeaderHandler struct{}

// HandleRPC implements stats.Handler.
func (responseHeaderHandler) HandleRPC(ctx context.Context, s stats.RPCStats) {
	if _, ok := s.(*stats.InHeader); !ok {
		return
	}
	if stop, ok := ctx.Value(stopDeadlineKey{}).(func() bool); ok {
		stop()
	}
}

// TagRPC implements stats.Handler.
func (responseHeaderHandler) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context {
	return ctx
}

// TagConn implements stats.Handler.
func (responseHeaderHandler) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context {
	return ctx
}

// HandleConn implements stats.Handler.
func (responseHeaderHandler) HandleConn(context.Context, stats.ConnStats) {}

// timeoutStream is a client stream that is cancelled if its next message does not arrive in time.
type timeoutStream struct {
	grpc.ClientStream
	timeout time.Duration // zero means no limit
	cancel  context.CancelCauseFunc
}

// RecvMsg implements grpc.ClientStream.
func (s *timeoutStream) RecvMsg(m any) error {
	if s.timeout > 0 {
		t := time.AfterFunc(s.timeout, func() { s.cancel(context.DeadlineExceeded) })
		defer t.Stop()
	}
	err := s.ClientStream.RecvMsg(m)
	if err != nil {
		err = canceledAsTimeout(s.Context(), err)
		s.cancel(nil)
	}
	return err
}
