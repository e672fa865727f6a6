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

// admittedKey marks a call that admit has counted.
type admittedKey struct{}

// admit judges a call by its headers, before its message is read: who calls, whether the role may, whether it is too often.
func (s *Server) admit(ctx context.Context, info *tap.Info) (context.Context, error) {
	method := info.FullMethodName
	if _, known := s.auth.Rights[method]; !known {
		return ctx, nil // gRPC answers that there is no such method, or the interceptors that no role may call it
	}
	caller, err := s.auth.Authorize(ctx, method)
	if err == nil {
		err = s.limiter.take(caller)
	}
	if err == nil && takesDocuments(method) {
		err = s.limiter.document(ctx, caller, false)
	}
	if err != nil {
		st := s.finish(ctx, method, caller, err)
		s.noteRefusal(caller, st)
		return ctx, scopedError(caller, st)
	}
	return context.WithValue(ctx, admittedKey{}, true), nil
}

// count counts a call that did not pass admit.
func (s *Server) count(ctx context.Context, c auth.Caller) error {
	if admitted, _ := ctx.Value(admittedKey{}).(bool); admitted {
		return nil
	}
	return s.limiter.take(c)
}

// admits is admit for the REST gateway, which asks before it reads a body. It counts no call: that comes from inside then, and
// passes admit. The ctx is that of the request. A long body of Plan or Apply is admitted once more, as one of PlanParts or ApplyParts.
func (s *Server) admits(ctx context.Context, who credentials.AuthInfo, authorization []string, method string) error {
	ctx = peer.NewContext(ctx, &peer.Peer{AuthInfo: who})
	if len(authorization) > 0 {
		ctx = metadata.NewIncomingContext(ctx, metadata.MD{auth.Authorization: authorization})
	}
	caller, err := s.auth.Authorize(ctx, method)
	if err == nil {
		err = s.limiter.spend(caller, 0)
	}
	var one func(*bucket) *semaphore.Weighted
	switch {
	case err != nil:
	case comesInParts(method):
		one = longRequests
	case takesDocuments(method):
		err = s.limiter.document(ctx, caller, true)
	case Lists(method):
		one = func(b *bucket) *semaphore.Weighted { return b.restLists }
	}
	if one != nil {
		var release func()
		if release, err = s.limiter.share(ctx, caller, 1, one); err == nil {
			context.AfterFunc(ctx, release)
		}
	}
	if err == nil {
		return nil
	}
	st := s.finish(ctx, method, caller, err)
	s.noteRefusal(caller, st)
	return scopedError(caller, st)
}

// takesDocuments reports whether the requests of a method are long: the documents of a whole network.
func takesDocuments(method string) bool {
	return method == pb.InventoryService_Apply_FullMethodName || method == pb.InventoryService_Plan_FullMethodName || comesInParts(method)
}

// comesInParts reports whether a method takes one request, though in several messages.
func comesInParts(method string) bool {
	return method == pb.InventoryService_ApplyParts_FullMethodName || method == pb.InventoryService_PlanParts_FullMethodName
}

// tooHeavy is the answer to a message that would take too much memory.
func tooHeavy() error {
	return WithReason(codes.InvalidArgument, ReasonTooLarge, "the request has too many parts to be read at once; send it in several requests, and documents by PlanParts and ApplyParts").Err()
}
