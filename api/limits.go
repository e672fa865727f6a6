package api

import (
	"context"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/limit"
	"github.com/tidegate/tidegate/api/scope"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// admittedKey is the context key that marks a call which admitCall has already counted against the
// rate limit.
type admittedKey struct{}

// admitCall authenticates, authorizes and rate-limits a call based on its headers, before gRPC
// reads the request message.
func (s *Server) admitCall(ctx context.Context, info *tap.Info) (context.Context, error) {
	method := info.FullMethodName
	if _, known := s.auth.Rights[method]; !known {
		// Either gRPC rejects the method as unknown, or the interceptors reject it because no role
		// may call it.
		return ctx, nil
	}
	caller, err := s.auth.Authorize(ctx, method)
	if err == nil {
		err = s.limiter.ConsumeToken(caller)
	}
	if err == nil && isDocumentMethod(method) {
		err = s.limiter.AdmitDocumentRequest(ctx, caller, false)
	}
	if err != nil {
		st := s.finishCall(ctx, method, caller, err)
		s.countIfRefused(caller, st)
		return ctx, scope.ErrorForCaller(caller, st)
	}
	return context.WithValue(ctx, admittedKey{}, true), nil
}

// rateLimitUnlessAdmitted counts a call against the caller's rate limit, unless admitCall has
// already done so.
func (s *Server) rateLimitUnlessAdmitted(ctx context.Context, c auth.Caller) error {
	if admitted, _ := ctx.Value(admittedKey{}).(bool); admitted {
		return nil
	}
	return s.limiter.ConsumeToken(c)
}

// admitRESTCall authorizes a call and checks the caller's limits before the REST gateway reads the
// request body. It consumes no rate limit token, because the resulting in-process gRPC call passes
// through admitCall. The concurrency slots that it acquires are held until ctx ends. For a large
// Plan or Apply body, the gateway calls it a second time, with the method PlanParts or ApplyParts.
func (s *Server) admitRESTCall(ctx context.Context, who credentials.AuthInfo, authorization []string, method string) error {
	ctx = peer.NewContext(ctx, &peer.Peer{AuthInfo: who})
	if len(authorization) > 0 {
		ctx = metadata.NewIncomingContext(ctx, metadata.MD{auth.Authorization: authorization})
	}
	caller, err := s.auth.Authorize(ctx, method)
	if err == nil {
		err = s.limiter.ConsumeTokens(caller, 0)
	}
	var selectSemaphore func(*limit.Bucket) *semaphore.Weighted
	switch {
	case err != nil:
	case isMultipartMethod(method):
		selectSemaphore = largeRequestSemaphore
	case isDocumentMethod(method):
		err = s.limiter.AdmitDocumentRequest(ctx, caller, true)
	case s.auth.Rights[method].List:
		selectSemaphore = func(b *limit.Bucket) *semaphore.Weighted { return b.RestLists }
	}
	if selectSemaphore != nil {
		var release func()
		if release, err = s.limiter.AcquireSemaphore(ctx, caller, 1, selectSemaphore); err == nil {
			context.AfterFunc(ctx, release)
		}
	}
	if err == nil {
		return nil
	}
	st := s.finishCall(ctx, method, caller, err)
	s.countIfRefused(caller, st)
	return scope.ErrorForCaller(caller, st)
}

// isDocumentMethod reports whether the requests of a method carry inventory documents, and can
// therefore be very large.
func isDocumentMethod(method string) bool {
	return method == pb.InventoryService_Apply_FullMethodName || method == pb.InventoryService_Plan_FullMethodName || isMultipartMethod(method)
}

// isMultipartMethod reports whether a method receives a single request as a stream of several
// messages.
func isMultipartMethod(method string) bool {
	return method == pb.InventoryService_ApplyParts_FullMethodName || method == pb.InventoryService_PlanParts_FullMethodName
}

// decodeLimitError returns the error for a message whose decoded form would need too much memory.
func decodeLimitError() error {
	return apierror.WithReason(codes.InvalidArgument, apierror.ReasonTooLarge,
		"the request is too large to decode at once; split it into several requests, and send documents with PlanParts or ApplyParts").Err()
}

// decodeDeferred decodes a large request that the codec left undecoded. It first waits for the
// large-request slots of the principal and of the method. It does nothing for other requests. The
// caller must call the returned function to release the slots.
func (s *Server) decodeDeferred(ctx context.Context, c auth.Caller, method string, req any) (done func(), err error) {
	m, ok := req.(proto.Message)
	if !ok {
		return func() {}, nil
	}
	data := m.ProtoReflect().GetUnknown()
	if len(data) == 0 || data[0] != limit.UndecodedMarker {
		return func() {}, nil
	}
	release, err := s.acquirePrincipalSlot(ctx, c)
	if err != nil {
		return nil, err
	}
	end, err := s.acquireMethodSlot(ctx, method)
	if err != nil {
		release()
		return nil, err
	}
	done = func() { end(); release() }
	if err := proto.Unmarshal(data[1:], m); err != nil {
		done()
		// This is the error that gRPC returns for a small request that it cannot decode.
		return nil, status.Errorf(codes.Internal, "grpc: error unmarshalling request: %v", err)
	}
	return done, nil
}

// acquirePrincipalSlot waits until the principal has no other large request in progress. It returns
// at once for a REST call, because the gateway acquired the slot before it read the body.
func (s *Server) acquirePrincipalSlot(ctx context.Context, c auth.Caller) (release func(), err error) {
	if p, ok := peer.FromContext(ctx); ok {
		if c, ok := p.AuthInfo.(auth.Connection); ok && c.REST {
			return func() {}, nil
		}
	}
	return s.limiter.AcquireSemaphore(ctx, c, 1, largeRequestSemaphore)
}

func largeRequestSemaphore(b *limit.Bucket) *semaphore.Weighted { return b.LargeRequests }

// acquireMethodSlot waits up to MaxPartTime until no other large request of the method is in
// progress. The caller must call the returned function to release the slot.
func (s *Server) acquireMethodSlot(ctx context.Context, method string) (end func(), err error) {
	turn := s.largeRequestSlots[method]
	select {
	case turn <- struct{}{}:
		return func() { <-turn }, nil
	case <-time.After(limit.MaxPartTime):
		return nil, apierror.RetryStatus(apierror.ReasonOverloaded, "this node is processing another large plan or apply request; try again shortly").Err()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
