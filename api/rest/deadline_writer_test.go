package rest

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// fakeInventory is an inventory service that lists one document of about size bytes.
type fakeInventory struct {
	pb.UnimplementedInventoryServiceServer
	size int
}

func (i fakeInventory) ListDocuments(context.Context, *pb.ListDocumentsRequest) (*pb.ListDocumentsResponse, error) {
	return &pb.ListDocumentsResponse{Documents: []*pb.Document{
		{Document: &pb.Document_ProtectedBlock{ProtectedBlock: &pb.ProtectedBlock{Note: strings.Repeat("x", i.size)}}},
	}}, nil
}

// singleConnListener is a listener that accepts the connection that is sent on the channel.
type singleConnListener chan net.Conn

// Accept implements net.Listener.
func (l singleConnListener) Accept() (net.Conn, error) {
	if c, ok := <-l; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

// Close implements net.Listener. The server calls it once.
func (l singleConnListener) Close() error {
	close(l)
	return nil
}

// Addr implements net.Listener.
func (l singleConnListener) Addr() net.Addr { return &net.TCPAddr{} }

// TestGatewayServesSlowClientButDropsStalledClient checks that a slow client receives all of a
// large response, and holds its concurrency slot until it has read the response. A client that
// reads only one byte every 10 s is disconnected.
func TestGatewayServesSlowClientButDropsStalledClient(t *testing.T) {
	// The field whole states whether the client must receive the complete response, and most is the
	// time within which the transfer must end.
	for _, row := range []struct {
		name  string
		size  int           // bytes in the response
		piece int           // bytes per read
		every time.Duration // time between reads
		whole bool
		most  time.Duration
	}{
		{"half a megabit a second", 6 << 20, 64 << 10, time.Second, true, 2 * time.Minute},
		{"one byte every 10s", 6 << 20, 1, 10 * time.Second, false, 2 * time.Minute},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				// The variable counted is the context of the request's admission, which ends when
				// the gateway releases the slot.
				counted := context.Background()
				inside := auth.NewInside(func(ctx context.Context, _ credentials.AuthInfo, _ []string, _ string) error {
					counted = ctx
					return nil
				})
				node := grpc.NewServer(grpc.Creds(auth.Credentials(insecure.NewCredentials())))
				pb.RegisterInventoryServiceServer(node, fakeInventory{size: row.size})
				go func() { _ = node.Serve(inside) }()
				defer node.Stop()
				g, err := New(Config{}, Deps{Inside: inside, Logger: slog.New(slog.DiscardHandler)})
				if err != nil {
					t.Fatal(err)
				}
				callers := &clientRegistry{dial: inside, all: map[net.Conn]*httpClient{}}
				defer callers.closeAll()
				web := &http.Server{ConnContext: callers.onConnect, ReadHeaderTimeout: time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					r.TLS = &tls.ConnectionState{}
					g.ServeHTTP(w, r)
				})}
				l := make(singleConnListener, 1)
				near, far := net.Pipe()
				l <- far
				go func() { _ = web.Serve(l) }()
				defer web.Close()
				defer near.Close()

				start := time.Now()
				if _, err := io.WriteString(near, "GET /v1/documents HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
					t.Fatal(err)
				}
				resp, err := http.ReadResponse(bufio.NewReaderSize(near, 16), nil)
				if err != nil {
					t.Fatal(err)
				}
				defer resp.Body.Close()
				var text strings.Builder
				for err == nil {
					if time.Sleep(row.every); row.whole && counted.Err() != nil && text.Len() < row.size {
						t.Fatalf("admission ended after %s with %d bytes read, want it to last until the response is read", time.Since(start), text.Len())
					}
					_, err = io.CopyN(&text, resp.Body, int64(row.piece))
				}
				if whole := json.Valid([]byte(text.String())); whole != row.whole || time.Since(start) > row.most {
					t.Errorf("read %d bytes in %s, complete = %v; want complete = %v within %s", text.Len(), time.Since(start), whole, row.whole, row.most)
				}
			})
		})
	}
}
