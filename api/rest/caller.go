package rest

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/auth"
)

// clientRegistry tracks one httpClient per open HTTP connection. Each HTTP connection thus gets its
// own gRPC connection, with the client's certificate and its own connection limits.
type clientRegistry struct {
	dial Dialer

	mu  sync.Mutex // guards all
	all map[net.Conn]*httpClient
}

// httpClient pairs an HTTP connection with the in-process gRPC connection that carries its calls.
type httpClient struct {
	dial Dialer
	http net.Conn

	// mu guards conn and closed.
	mu     sync.Mutex
	conn   *grpc.ClientConn // nil until the first call
	closed bool
}

type httpClientKey struct{}

// onConnect registers a new HTTP connection, and stores its httpClient in the returned context. It
// serves as http.Server.ConnContext.
func (c *clientRegistry) onConnect(ctx context.Context, conn net.Conn) context.Context {
	one := &httpClient{dial: c.dial, http: conn}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all[conn] = one
	return context.WithValue(ctx, httpClientKey{}, one)
}

// onConnState closes the gRPC connection of an HTTP connection that was closed or hijacked. It
// serves as http.Server.ConnState.
func (c *clientRegistry) onConnState(conn net.Conn, s http.ConnState) {
	if s != http.StateClosed && s != http.StateHijacked {
		return
	}
	c.mu.Lock()
	one := c.all[conn]
	delete(c.all, conn)
	c.mu.Unlock()
	one.close()
}

func (c *clientRegistry) closeAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn, one := range c.all {
		one.close()
		delete(c.all, conn)
	}
}

func (c *httpClient) close() {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	if c.conn != nil {
		_ = c.conn.Close() // Close fails only if the connection is already closed.
		c.conn = nil
	}
}

// grpcConn returns the client's gRPC connection. It creates the connection on first use, when the
// TLS handshake has identified the client.
func (c *httpClient) grpcConn(state *tls.ConnectionState) (*grpc.ClientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, status.Error(codes.Canceled, "the client has disconnected")
	}
	if c.conn != nil {
		return c.conn, nil
	}
	// Pass the same TLS information as a direct gRPC connection has. The interceptors then identify
	// the client from the verified chain, and report an error if it has no valid credentials.
	conn, err := c.dial.Dial(auth.Connection{TLSInfo: credentials.TLSInfo{State: *state}, Conn: c.http, REST: true}, grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseSize)))
	if err != nil {
		return nil, err
	}
	c.conn = conn
	return conn, nil
}

// Known marks the connection of r as authenticated with the given identity; see auth.Known. It is
// for credentials that the API server does not check, such as a webhook's secret.
func Known(r *http.Request, who auth.Identity) {
	if c, ok := r.Context().Value(httpClientKey{}).(*httpClient); ok {
		auth.Known(c.http, who.String)
	}
}

type tlsKey struct{}

// withTLSStateInContext returns r with its TLS state stored in the context, where perCallerConn
// reads it.
func withTLSStateInContext(r *http.Request) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), tlsKey{}, r.TLS))
}

// acquireListSlot authorizes a call of a list method, and waits for one of the slots that limit the
// caller's concurrent list responses. The slot is held until ctx ends. All connections of the same
// principal share these slots.
func acquireListSlot(ctx context.Context, method string) error {
	one, _ := ctx.Value(httpClientKey{}).(*httpClient)
	state, _ := ctx.Value(tlsKey{}).(*tls.ConnectionState)
	sent, _ := metadata.FromOutgoingContext(ctx)
	// callerConn has already checked that the context holds both the client and the TLS state.
	return one.dial.Admit(ctx, credentials.TLSInfo{State: *state}, sent.Get(auth.Authorization), method)
}

// callerConn returns the gRPC connection of the HTTP client whose request ctx belongs to.
func callerConn(ctx context.Context) (*grpc.ClientConn, error) {
	one, _ := ctx.Value(httpClientKey{}).(*httpClient)
	state, _ := ctx.Value(tlsKey{}).(*tls.ConnectionState)
	if one == nil || state == nil {
		return nil, errors.New("the request did not use TLS")
	}
	return one.grpcConn(state)
}
