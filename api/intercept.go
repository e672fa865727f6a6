package api

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/limit"
	"github.com/tidegate/tidegate/api/scope"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// writeRequest is implemented by request messages that change state, which carry a request ID and a
// reason.
type writeRequest interface {
	GetRequestId() string
	GetReason() string
}

// UnaryInterceptor authenticates and authorizes a unary call, enforces the caller's limits, forwards
// the call to the leader if necessary, and restricts customers to their own data. It also recovers
// from panics, maps errors to gRPC codes, updates the metrics and logs writes.
func (s *Server) UnaryInterceptor(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	start := s.deps.Elapsed()
	ctx, delegated := withDelegatedFlag(ctx)
	caller, err := s.authorize(ctx, info.FullMethod)
	if err == nil {
		err = s.rateLimitUnlessAdmitted(ctx, caller)
	}
	if err == nil && limit.ExceedsDecodeLimit(req) {
		err = decodeLimitError()
	}
	if err == nil {
		var done func()
		if done, err = s.decodeDeferred(ctx, caller, info.FullMethod, req); err == nil {
			defer done()
		}
	}
	var resp any
	if err == nil {
		err = s.resolveCustomers(caller, req)
	}
	if err == nil {
		err = s.scopeRequest(caller, req)
	}
	if err == nil && s.auth.Rights[info.FullMethod].List {
		var release func()
		if release, err = s.limiter.AcquireListSlot(ctx, caller); err == nil {
			defer release()
		}
	}
	if err == nil {
		resp, err = s.callWithRecovery(auth.WithCaller(ctx, caller), req, s.withForwarding(info.FullMethod, next), info.FullMethod)
	}
	if err == nil {
		resp, err = s.scopeResponse(caller, resp)
	}
	if err == nil {
		resp, err = s.limiter.ReserveResponseMemory(ctx, caller, resp)
	}
	st := s.finishCall(ctx, info.FullMethod, caller, err)
	if !delegated.Load() {
		s.countIfRefused(caller, st)
	}
	took := s.deps.Elapsed() - start
	s.metrics.seconds.WithLabelValues(methodLabel(info.FullMethod)).Observe(took.Seconds())
	if w, ok := req.(writeRequest); ok {
		s.logWrite(ctx, info.FullMethod, caller, w, st, took)
	}
	if st.Code() != codes.OK {
		return nil, scope.ErrorForCaller(caller, st)
	}
	return resp, nil
}

// authorize identifies the caller and checks its role. During a restore, the node cannot know all
// revocations, so it admits only the other nodes and requests for its status.
func (s *Server) authorize(ctx context.Context, method string) (auth.Caller, error) {
	caller, err := s.auth.Authorize(ctx, method)
	isStatus := method == pb.ClusterService_Status_FullMethodName || method == healthpb.Health_Check_FullMethodName
	if err == nil && s.ctrl.Restoring() && caller.Role != auth.Member && !isStatus {
		err = apierror.RetryStatus(apierror.ReasonNoLeader, "this node was restored, and serves once all members run; see tidegate cluster status").Err()
	}
	if err == nil && caller.Role == auth.OperatorApprover && s.ctrl.State().Level() < policy.Level9 {
		// A leader that does not know the role would let its holder approve their own request.
		err = apierror.WithReason(codes.PermissionDenied, string(reason.Level),
			"the role operator+approver needs cluster level 9: run tidegate cluster finalize when every node runs this version").Err()
	}
	return caller, err
}

// callWithRecovery calls next, and converts a panic into an Internal error that reveals no details.
func (s *Server) callWithRecovery(ctx context.Context, req any, next grpc.UnaryHandler, method string) (resp any, err error) {
	defer func() {
		if p := recover(); p != nil {
			resp, err = nil, s.reportPanic(ctx, method, p)
		}
	}()
	return next(ctx, req)
}

// StreamInterceptor is the counterpart of UnaryInterceptor for streams. It also ends a stream when
// the server drains or the caller's token becomes invalid.
func (s *Server) StreamInterceptor(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	ctx, delegated := withDelegatedFlag(ss.Context())
	caller, err := s.authorize(ctx, info.FullMethod)
	asked, bad := wantsLinearizable(ss.Context())
	hasConsistencyHeader := asked || bad != nil
	if err == nil && hasConsistencyHeader && !isMultipartMethod(info.FullMethod) {
		err = apierror.WithReason(codes.InvalidArgument, apierror.ReasonStreamed, "streams do not support consistent reads: omit "+auth.Consistency).Err()
	}
	if err == nil {
		err = s.rateLimitUnlessAdmitted(ss.Context(), caller)
	}
	if err == nil {
		var closed func()
		if closed, err = s.limiter.AdmitStream(caller); err == nil {
			defer closed()
		}
	}
	if err == nil {
		open := s.metrics.streams.WithLabelValues(methodLabel(info.FullMethod))
		open.Inc()
		err = s.runStreamHandler(ctx, srv, &scopedStream{ServerStream: ss, server: s, caller: caller}, info.FullMethod, caller, next)
		open.Dec()
	}
	st := s.finishCall(ss.Context(), info.FullMethod, caller, err)
	if !delegated.Load() {
		s.countIfRefused(caller, st)
	}
	return scope.ErrorForCaller(caller, st)
}

// runStreamHandler calls next with a context that is cancelled when the server drains or the
// caller's token becomes invalid. It converts these cancellations and panics into status errors.
func (s *Server) runStreamHandler(ctx context.Context, srv any, ss grpc.ServerStream, method string, caller auth.Caller, next grpc.StreamHandler) (err error) {
	ctx, cancel := context.WithCancelCause(auth.WithCaller(ctx, caller))
	defer cancel(nil)
	stop := make(chan struct{})
	defer close(stop)
	go s.cancelOnDrainOrTokenEnd(caller, cancel, stop)
	defer func() {
		if p := recover(); p != nil {
			err = s.reportPanic(ctx, method, p)
		} else if err != nil && context.Cause(ctx) == errDraining { //nolint:errorlint // The cause is the exact value passed to cancel.
			err = status.Error(codes.Unavailable, "the node is stopping; try another node")
		} else if err != nil && context.Cause(ctx) == errTokenEnded { //nolint:errorlint // The cause is the exact value passed to cancel.
			err = status.Error(codes.Unauthenticated, errTokenEnded.Error())
		}
	}()
	return next(srv, &callStream{ServerStream: ss, ctx: ctx})
}

// cancelOnDrainOrTokenEnd calls cancel when the server drains, or when the caller's token expires
// or is revoked. It returns without cancelling when stop is closed.
func (s *Server) cancelOnDrainOrTokenEnd(c auth.Caller, cancel context.CancelCauseFunc, stop <-chan struct{}) {
	for {
		var updated <-chan struct{}
		wait := time.Hour
		if c.Token != "" {
			// Get the channel before checking the token, or a revocation in between would be
			// missed.
			updated = s.ctrl.Updated()
			at, ended := s.auth.Ends(c.Identity)
			if ended {
				cancel(errTokenEnded)
				return
			}
			wait = min(wait, at.Sub(s.deps.Now()))
		}
		t := time.NewTimer(wait)
		select {
		case <-s.drained:
			cancel(errDraining)
		case <-stop:
		case <-updated:
			t.Stop()
			continue
		case <-t.C:
			continue
		}
		t.Stop()
		return
	}
}

// errDraining is the cancellation cause of streams when the server stops.
var errDraining = fmt.Errorf("draining: %w", context.Canceled)

// callStream is a server stream whose context carries the caller and is cancelled when the server
// drains.
type callStream struct {
	grpc.ServerStream
	ctx context.Context
}

// Context returns the context of the call.
func (c *callStream) Context() context.Context { return c.ctx }

// RecvMsg receives a message, and returns an error if decoding it would exceed the memory limit.
func (c *callStream) RecvMsg(m any) error {
	err := c.ServerStream.RecvMsg(m)
	if err == nil && limit.ExceedsDecodeLimit(m) {
		return decodeLimitError()
	}
	return err
}

// reportPanic logs and counts a recovered panic, and returns the generic error for the client.
func (s *Server) reportPanic(ctx context.Context, method string, p any) error {
	s.metrics.panics.Inc()
	s.log.ErrorContext(ctx, "call panicked", slog.String("method", methodLabel(method)), slog.Any("panic", p), slog.String("stack", string(debug.Stack())))
	return status.Error(codes.Internal, "internal error; see the node's log for details")
}

// finishCall converts err into a gRPC status and counts the call in the metrics. It logs
// unrecognised errors, whose text the client does not receive.
func (s *Server) finishCall(ctx context.Context, method string, caller auth.Caller, err error) *status.Status {
	st, known := apierror.StatusOf(err)
	if !known {
		s.log.ErrorContext(ctx, "call failed", slog.String("method", methodLabel(method)), slog.String("by", caller.String()), slog.Any("error", err))
	}
	s.metrics.requests.WithLabelValues(methodLabel(method), st.Code().String(), string(caller.Role)).Inc()
	return st
}

// logWrite logs the caller, method and result of a write. It omits the request body, because
// documents may be long and a secret pasted into the wrong field must not reach the log.
func (s *Server) logWrite(ctx context.Context, method string, c auth.Caller, w writeRequest, st *status.Status, took time.Duration) {
	level := slog.LevelInfo
	if st.Code() != codes.OK {
		level = slog.LevelWarn
	}
	who := "unknown"
	if c.Role != "" {
		who = c.String()
	}
	attrs := []slog.Attr{
		slog.String("method", methodLabel(method)), slog.String("by", who), slog.String("code", st.Code().String()), slog.Duration("took", took),
	}
	if st.Code() != codes.InvalidArgument {
		// In a malformed request, the request ID may not have been validated.
		attrs = append(attrs, slog.String("request_id", truncate(w.GetRequestId(), limit.MaxRequestID)))
	}
	if c.Via != "" {
		attrs = append(attrs, slog.String("via", c.Via))
	}
	if st.Code() != codes.OK {
		attrs = append(attrs, errorLogAttr(st))
	}
	s.log.LogAttrs(ctx, level, "write", attrs...)
}

// errorLogAttr returns the log attribute that explains a failed call. For malformed input it lists
// only the first five field names, because the full message also names documents.
func errorLogAttr(st *status.Status) slog.Attr {
	var fields []string
	for _, f := range apierror.FieldViolations(st.Err()) {
		fields = append(fields, f.GetField())
		if len(fields) == 5 {
			break
		}
	}
	if len(fields) > 0 {
		return slog.String("fields", strings.Join(fields, ", "))
	}
	return slog.String("answer", truncate(WithoutValues(st.Message()), 300))
}

// methodLabel returns a full method name in the form used by metrics and logs. The set of labels is
// bounded, because only existing methods reach an interceptor.
func methodLabel(full string) string { return strings.TrimPrefix(full, "/") }

// truncate returns s unchanged if it has at most the given number of bytes. Otherwise it cuts s to
// that length and appends an ellipsis.
func truncate(s string, most int) string {
	if len(s) > most {
		return strings.ToValidUTF8(s[:most], "") + "…"
	}
	return s
}
