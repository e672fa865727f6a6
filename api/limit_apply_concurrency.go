package api

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// A Plan or Apply request with many documents uses a lot of memory from decoding until the response
// is sent. A node therefore processes only one such large request at a time per principal, and one
// per method. This holds for single-message and multipart requests, over gRPC and REST.
//
// A request acquires the principal's slot before the method's slot. The holder of a method's slot
// therefore never waits for another request of its principal on the same node. Two nodes that each
// consider the other the leader could wait for each other's slots; cancelOnLeaderChange breaks that
// deadlock.

// largeRequestWeight is the estimated decoded size in bytes above which a Plan or Apply request
// counts as large, even if its encoded form is small.
const largeRequestWeight = maxWeight / 10

// undecodedMarker is the first byte of a message's unknown fields if they hold the raw bytes of a
// large request that is not decoded yet. Real unknown fields cannot start with it, because 0 is not
// a valid field number.
const undecodedMarker = 0

// shouldDeferDecoding reports whether m is a large Plan or Apply request, which the codec leaves to
// Server.decodeDeferred. The argument size is the encoded size, and weight is the estimated decoded
// size, both in bytes.
func shouldDeferDecoding(m proto.Message, size, weight int) bool {
	switch m.(type) {
	case *pb.PlanRequest, *pb.ApplyRequest:
		return size > PartSize || weight > largeRequestWeight
	default:
		return false
	}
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
	if len(data) == 0 || data[0] != undecodedMarker {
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
	return s.limiter.acquireSemaphore(ctx, c, 1, largeRequestSemaphore)
}

func largeRequestSemaphore(b *bucket) *semaphore.Weighted { return b.largeRequests }

// acquireMethodSlot waits up to maxPartTime until no other large request of the method is in
// progress. The caller must call the returned function to release the slot.
func (s *Server) acquireMethodSlot(ctx context.Context, method string) (end func(), err error) {
	turn := s.largeRequestSlots[method]
	select {
	case turn <- struct{}{}:
		return func() { <-turn }, nil
	case <-time.After(maxPartTime):
		return nil, retryStatus(ReasonOverloaded, "this node is processing another large plan or apply request; try again shortly").Err()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// storeUndecoded stores the raw bytes of a request in the unknown fields of m, after
// undecodedMarker.
func storeUndecoded(data []byte, m proto.Message) {
	m.ProtoReflect().SetUnknown(slices.Concat([]byte{undecodedMarker}, data))
}
