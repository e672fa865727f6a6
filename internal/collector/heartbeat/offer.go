package heartbeat

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/lib/tunnel"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// reconnectDelay is the pause before a broken connection to a node is opened again.
	reconnectDelay = time.Second
	// declinedDelay replaces it if the node does not want the connection, which changes only when the
	// node is upgraded or reconfigured.
	declinedDelay = 15 * time.Second
)

// Offer lets the nodes query a collector through connections that the collector opens. A node can then
// turn to it when another collector fails, although it does not know or cannot reach its address.
type Offer struct {
	// TLSHost is a host that the certificate of the query API names, or empty without TLS. The
	// nodes then decline the offer, and say why.
	TLSHost string
	// Listener receives the connections, on which the query API must be served.
	Listener *tunnel.Listener
}

// Run keeps one connection open to a node until ctx is done, for the collector with the given name.
// It always returns nil.
func (o Offer) Run(ctx context.Context, name string, node pb.DetectionServiceClient, log *slog.Logger) error {
	var lastRefusal string
	for {
		err := o.connect(ctx, name, node)
		delay := reconnectDelay
		switch st := status.Convert(err); {
		case errors.Is(err, io.EOF) || st.Code() == codes.Unimplemented:
			delay = declinedDelay // The node has another flow store, or is not upgraded yet.
		case st.Code() == codes.FailedPrecondition:
			delay = declinedDelay
			if st.Message() != lastRefusal {
				log.Warn("a node cannot turn to this collector when another one fails", "why", st.Message())
			}
			lastRefusal = st.Message()
		case st.Code() == codes.PermissionDenied || st.Code() == codes.Unauthenticated:
			delay = declinedDelay // The Reporter logs this.
		}
		if sleep.For(ctx, delay) != nil {
			return nil
		}
	}
}

// connect opens one connection, and returns the reason why it has ended.
func (o Offer) connect(ctx context.Context, name string, node pb.DetectionServiceClient) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := node.OfferQueries(ctx, grpc.WaitForReady(true))
	if err != nil {
		return err
	}
	// If this fails, the first Recv returns the reason.
	_ = stream.Send(&pb.OfferQueriesRequest{Collector: name, TlsHost: o.TLSHost})
	// The node speaks first, so a refusal arrives before the query API sees a connection.
	next, err := stream.Recv()
	if err != nil {
		return err
	}
	ended := make(chan error, 1)
	send := func(data []byte) error { return stream.Send(&pb.OfferQueriesRequest{Data: data}) }
	conn, open := tunnel.Open(ctx, send, func() (data []byte, err error) {
		if next == nil {
			next, err = stream.Recv()
		}
		if err != nil {
			ended <- err
		}
		data = next.GetData()
		next = nil
		return data, err
	})
	o.Listener.Add(conn)
	<-open.Done()
	// After a failed handshake, the query API may close the connection before the node has said why.
	select {
	case err := <-ended:
		return err
	case <-time.After(reconnectDelay):
	case <-ctx.Done():
	}
	return context.Cause(open)
}
