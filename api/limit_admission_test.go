package api_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/rest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestUnauthorizedCallIsRejectedBeforeBodyIsRead checks that an unauthorized call is rejected
// before any of its request body has arrived, over both gRPC and HTTP.
func TestUnauthorizedCallIsRejectedBeforeBodyIsRead(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	url := l.startGateway("n1", rest.Config{})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for _, row := range []struct {
		name string
		role auth.Role
		grpc codes.Code
		http int
	}{
		{"unauthenticated", "", codes.Unauthenticated, http.StatusUnauthorized},
		{"role without permission", auth.Viewer, codes.PermissionDenied, http.StatusForbidden},
	} {
		t.Run(row.name, func(t *testing.T) {
			body, _ := io.Pipe() // never written to
			req, err := http.NewRequestWithContext(ctx, http.MethodPost, url+"/v1/documents:apply", body)
			if err != nil {
				t.Fatal(err)
			}
			req.ContentLength = rest.MaxBody
			resp, err := l.httpClient(row.role, "eve").Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if resp.StatusCode != row.http {
				t.Errorf("HTTP status %d, want %d", resp.StatusCode, row.http)
			}
			if row.role == "" {
				return // Over gRPC, the TLS handshake already rejects this client.
			}
			// The client opens the call and waits for the response without sending a request
			// message.
			stream, err := l.dial("n1", row.role, "eve").NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, pb.InventoryService_Apply_FullMethodName)
			if err == nil {
				err = stream.RecvMsg(&pb.ApplyResponse{})
			}
			if status.Code(err) != row.grpc {
				t.Errorf("gRPC error = %v, want %v", err, row.grpc)
			}
		})
	}
}

// TestRejectionReachesClientStillWritingBody checks that a client receives the error status even if
// it writes all of an oversized body before it reads the response.
func TestRejectionReachesClientStillWritingBody(t *testing.T) {
	l := newLab(t, "n1")
	url := l.startGateway("n1", rest.Config{})
	cfg := l.httpClient(auth.Viewer, "eve").Transport.(*http.Transport).TLSClientConfig
	for _, row := range []struct {
		name string
		tls  *tls.Config
		want string
	}{
		{"too long", cfg, "413 Request Entity Too Large"},
		{"unauthenticated", &tls.Config{RootCAs: cfg.RootCAs, MinVersion: tls.VersionTLS13}, "401 Unauthorized"},
	} {
		t.Run(row.name, func(t *testing.T) {
			conn, err := tls.Dial("tcp", strings.TrimPrefix(url, "https://"), row.tls)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			const size = 3 * rest.MaxBody
			fmt.Fprintf(conn, "POST /v1/documents:plan HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", size)
			if _, err := conn.Write(make([]byte, size)); err != nil {
				t.Fatalf("writing the body: %v", err)
			}
			head := make([]byte, 40)
			if _, err := io.ReadFull(conn, head); err != nil || !strings.Contains(string(head), row.want) {
				t.Errorf("start of the response = %q, error %v; want status %s", head, err, row.want)
			}
		})
	}
}
