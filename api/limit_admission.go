package api

import (
	"context"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/tap"

	"github.com/tidegate/tidegate/api/auth"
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
		err = s.limiter.consumeToken(caller)
	}
	if err == nil && isDocumentMethod(method) {
		err = s.limiter.admitDocumentRequest(ctx, caller, false)
	}
	if err != nil {
		st := s.finishCall(ctx, method, caller, err)
		s.countIfRefused(caller, st)
		return ctx, errorForCaller(caller, st)
	}
	return context.WithValue(ctx, admittedKey{}, true), nil
}

// rateLimitUnlessAdmitted counts a call against the caller's rate limit, unless admitCall has
// already done so.
func (s *Server) rateLimitUnlessAdmitted(ctx context.Context, c auth.Caller) error {
	if admitted, _ := ctx.Value(admittedKey{}).(bool); admitted {
		return nil
	}
	return s.limiter.consumeToken(c)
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
		err = s.limiter.consumeTokens(caller, 0)
	}
	var selectSemaphore func(*bucket) *semaphore.Weighted
	switch {
	case err != nil:
	case isMultipartMethod(method):
		selectSemaphore = largeRequestSemaphore
	case isDocumentMethod(method):
		err = s.limiter.admitDocumentRequest(ctx, caller, true)
	case Lists(method):
		selectSemaphore = func(b *bucket) *semaphore.Weighted { return b.restLists }
	}
	if selectSemaphore != nil {
		var release func()
		if release, err = s.limiter.acquireSemaphore(ctx, caller, 1, selectSemaphore); err == nil {
			context.AfterFunc(ctx, release)
		}
	}
	if err == nil {
		return nil
	}
	st := s.finishCall(ctx, method, caller, err)
	s.countIfRefused(caller, st)
	return errorForCaller(caller, st)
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
	return WithReason(codes.InvalidArgument, ReasonTooLarge,
		"the request is too large to decode at once; split it into several requests, and send documents with PlanParts or ApplyParts").Err()
}
