package api

import (
	"context"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/lib/tunnel"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TunnelReceiver uses a connection to the query API of the collector with the given ID until ctx is
// done, or returns why it cannot. (*collector.Pool).Attach is one.
type TunnelReceiver func(ctx context.Context, id, tlsHost string, conn net.Conn) error

// OfferQueries passes a connection to one of the calling detector's collectors to the flow store.
func (s *detectionService) OfferQueries(stream grpc.BidiStreamingServer[pb.OfferQueriesRequest, pb.OfferQueriesResponse]) error {
	from, err := authenticatedCaller(stream.Context())
	if err != nil {
		return err
	}
	hello, err := stream.Recv()
	if err != nil {
		return status.Error(codes.InvalidArgument, "the stream has no first message")
	}
	v := &convert.Violations{}
	v.ValidateText("collector", hello.GetCollector(), convert.MaxCollectorName, "specify the collector's name")
	if hello.GetTlsHost() != "" {
		v.ValidateText("tls_host", hello.GetTlsHost(), convert.MaxCollectorName, "write a host of the query API's certificate")
	}
	if err := v.Err(); err != nil || s.deps.ReceiveTunnel == nil {
		return err
	}
	send := func(data []byte) error { return stream.Send(&pb.OfferQueriesResponse{Data: data}) }
	conn, open := tunnel.Open(stream.Context(), send, func() ([]byte, error) {
		req, err := stream.Recv()
		return req.GetData(), err
	})
	defer func() { _ = conn.Close() }() // Closing a tunnel never fails.
	if err := s.deps.ReceiveTunnel(open, collectorhealth.ID(from.Name, hello.GetCollector()), hello.GetTlsHost(), conn); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	return status.Error(codes.Unavailable, "the connection to the collector has ended")
}
