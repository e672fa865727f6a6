package limit

import (
	"context"
	"net"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// responseOfSize returns a response of about n bytes.
func responseOfSize(n int) *pb.ListResponse {
	return &pb.ListResponse{Mitigations: []*pb.Mitigation{{Reason: strings.Repeat("x", n)}}}
}

// TestUnreadResponsesAreLimitedPerPrincipal checks that a principal with an unread large response
// gets no further large response until the first one is released. Small responses and other
// principals are not affected.
func TestUnreadResponsesAreLimitedPerPrincipal(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		l := New(Limits{Unread: 1 << 20}, func() time.Duration { return 0 })
		greedy, other := callerFor(auth.Viewer, "greedy"), callerFor(auth.Viewer, "other")
		count := func(c auth.Caller, n int) (any, error) {
			return l.ReserveResponseMemory(t.Context(), c, responseOfSize(n))
		}
		// One response of 600 kB fits into the limit of 1 MiB, but two do not.
		first, err := count(greedy, 600_000)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := count(greedy, 600_000); apierror.ErrorReason(err) != apierror.ReasonRateLimited || !strings.Contains(err.Error(), "viewer/greedy has too many large requests or responses in progress") {
			t.Errorf("second large response: error = %v, want reason rate_limited for viewer/greedy", err)
		}
		if _, err := count(greedy, 1000); err != nil {
			t.Errorf("small response: error = %v, want nil", err)
		}
		if _, err := count(other, 600_000); err != nil {
			t.Errorf("large response to another principal: error = %v, want nil", err)
		}
		// Encoding the first response and freeing the buffer, as gRPC does, releases the
		// reservation. A single response may then exceed the limit.
		data, err := NewCodec().Marshal(first)
		if err != nil {
			t.Fatal(err)
		}
		if want, err := proto.Marshal(responseOfSize(600_000)); err != nil || string(data.Materialize()) != string(want) {
			t.Errorf("encoded response (%d bytes) differs from proto.Marshal (%d bytes, error %v)", data.Len(), len(want), err)
		}
		data.Free()
		if _, err := count(greedy, 2<<20); err != nil {
			t.Errorf("large response after the first was released: error = %v, want nil", err)
		}
	})
}

// TestResponseMemoryReleasedOnReadOrCancel checks that a response's reservation is released when
// the client has read it or cancels the call, but not while it is unread.
func TestResponseMemoryReleasedOnReadOrCancel(t *testing.T) {
	// The server answers every call with 1 MiB, and signals on left when it releases a response.
	left := make(chan struct{}, 2)
	g := grpc.NewServer(grpc.ForceServerCodecV2(NewCodec()), grpc.UnaryInterceptor(func(context.Context, any, *grpc.UnaryServerInfo, grpc.UnaryHandler) (any, error) {
		return &ReservedResponse{responseOfSize(1 << 20), func() { left <- struct{}{} }}, nil
	}))
	pb.RegisterMitigationServiceServer(g, pb.UnimplementedMitigationServiceServer{})
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- g.Serve(ln) }()
	defer func() {
		g.Stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	}()
	conn, err := grpc.NewClient("passthrough:///"+ln.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	// The client reads the first response, which releases it.
	if _, err := pb.NewMitigationServiceClient(conn).List(t.Context(), &pb.ListRequest{}); err != nil {
		t.Fatal(err)
	}
	<-left
	// The client does not read the second response, which does not fit into its window of 64 KiB.
	ctx, gone := context.WithCancel(t.Context())
	s, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, pb.MitigationService_List_FullMethodName)
	if err == nil {
		err = s.SendMsg(&pb.ListRequest{})
	}
	if err == nil {
		err = s.CloseSend()
	}
	if err == nil {
		_, err = s.Header() // The server has started to respond.
	}
	if err != nil {
		t.Fatal(err)
	}
	select {
	case <-left:
		t.Error("unread response was released, want it to stay reserved")
	default:
	}
	gone()
	waitForRelease(t, left)
}

// TestDroppedResponseIsReleasedByGC checks that the garbage collector releases the reservation of a
// response that gRPC drops without freeing its buffer.
func TestDroppedResponseIsReleasedByGC(t *testing.T) {
	t.Parallel()
	left := make(chan struct{}, 2)
	if _, err := NewCodec().Marshal(&ReservedResponse{responseOfSize(1 << 20), func() { left <- struct{}{} }}); err != nil {
		t.Fatal(err)
	}
	waitForRelease(t, left)
}

// waitForRelease runs the garbage collector repeatedly until it receives a value from the given
// channel.
func waitForRelease(t *testing.T, happens <-chan struct{}) {
	t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	late := time.After(30 * time.Second)
	for {
		select {
		case <-happens:
			return
		case <-tick.C:
			runtime.GC()
		case <-late:
			t.Fatal("response was not released within 30s")
		}
	}
}
