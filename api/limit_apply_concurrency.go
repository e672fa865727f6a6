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

// A plan or an apply with many documents takes much memory, from when it is decoded until it is answered. So there is one at a time for
// each principal, and one at a time of each method, whether it comes whole or in parts, over gRPC or REST. Who has a turn never waits for
// another request of the principal on the same node. Two nodes that each take the other one for the leader could wait for each other's
// turns: whileLeading ends that.

// longWeight is the memory, as weigh estimates it, from which a plan or an apply of few octets counts as long.
const longWeight = maxWeight / 10

// undecoded stands before the octets of a long request in its unknown fields. No message that was decoded has it there: 0 is no field.
const undecoded = 0

// waits reports whether a message is to be decoded by Server.decode.
func waits(m proto.Message, size, weight int) bool {
	switch m.(type) {
	case *pb.PlanRequest, *pb.ApplyRequest:
		return size > PartSize || weight > longWeight
	default:
		return false
	}
}

// decode decodes a request that the codec left as it came, when it has its turn. Done ends that.
func (s *Server) decode(ctx context.Context, c auth.Caller, method string, req any) (done func(), err error) {
	m, ok := req.(proto.Message)
	if !ok {
		return func() {}, nil
	}
	data := m.ProtoReflect().GetUnknown()
	if len(data) == 0 || data[0] != undecoded {
		return func() {}, nil
	}
	release, err := s.alone(ctx, c)
	if err != nil {
		return nil, err
	}
	end, err := s.turn(ctx, method)
	if err != nil {
		release()
		return nil, err
	}
	done = func() { end(); release() }
	if err := proto.Unmarshal(data[1:], m); err != nil {
		done()
		return nil, status.Errorf(codes.Internal, "grpc: error unmarshalling request: %v", err) // as gRPC says it of a short one
	}
	return done, nil
}

// alone waits until the principal has no other long request under way. The REST gateway has waited already, before it read the body.
func (s *Server) alone(ctx context.Context, c auth.Caller) (release func(), err error) {
	if p, ok := peer.FromContext(ctx); ok {
		if c, ok := p.AuthInfo.(auth.Connection); ok && c.REST {
			return func() {}, nil
		}
	}
	return s.limiter.share(ctx, c, 1, longRequests)
}

func longRequests(b *bucket) *semaphore.Weighted { return b.long }

// turn waits until no other long request of the method is answered.
func (s *Server) turn(ctx context.Context, method string) (end func(), err error) {
	turn := s.turns[method]
	select {
	case turn <- struct{}{}:
		return func() { <-turn }, nil
	case <-time.After(maxPartTime):
		return nil, retryStatus(ReasonOverloaded, "another request with very many documents is under way on this node; send it again a little later").Err()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// leave puts a request into m as it came.
func leave(data []byte, m proto.Message) {
	m.ProtoReflect().SetUnknown(slices.Concat([]byte{undecoded}, data))
}
