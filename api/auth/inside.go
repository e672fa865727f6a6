package auth

import (
	"context"
	"fmt"
	"net"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// Inside is an in-process listener and dialer for a node's gRPC server. Front ends such as the REST
// gateway and the webhooks use it.
//
// Its connections are in-memory pipes. The caller's identity is a Go value that Dial attaches to
// the connection, not data that is sent over it, so external input cannot claim an identity.
// In-process calls pass through the same interceptors as all other calls.
type Inside struct {
	conns     chan net.Conn
	admitFunc AdmitFunc

	once   sync.Once
	closed chan struct{}
}

// AdmitFunc returns nil if the caller with the given credentials may call method now, and a gRPC
// status error otherwise. The argument authorization holds the values of the request's
// Authorization header.
type AdmitFunc func(ctx context.Context, who credentials.AuthInfo, authorization []string, method string) error

// NewInside returns an Inside whose Admit method calls the given function. Connections to the
// Inside succeed only while a gRPC server serves it.
func NewInside(admits AdmitFunc) *Inside {
	return &Inside{conns: make(chan net.Conn), admitFunc: admits, closed: make(chan struct{})}
}

// Admit returns nil if the caller with the given credentials may call method now, and an error
// otherwise. It lets a front end reject a request before reading its body. The gRPC call that
// follows is authorized again.
func (i *Inside) Admit(ctx context.Context, who credentials.AuthInfo, authorization []string, method string) error {
	return i.admitFunc(ctx, who, authorization, method)
}

// Vouched holds the identity of a caller that this process has authenticated without a client
// certificate, such as a webhook source with its secret or a user who is signed in to the web UI.
// Only Vouch and VouchFor return valid values.
type Vouched struct{ id Identity }

// AuthType implements credentials.AuthInfo.
func (Vouched) AuthType() string { return "tidegate-vouched" }

// Vouch returns credentials for the named detector, which the calling code has authenticated. It
// returns an error if the name is invalid.
func Vouch(name string) (Vouched, error) {
	if err := CheckName(name); err != nil {
		return Vouched{}, fmt.Errorf("cannot create in-process credentials for detector %q: %w", spelling.Short(name), err)
	}
	return Vouched{id: Identity{Role: Detector, Name: name}}, nil
}

// VouchFor returns credentials for a human user, whom the calling code has authenticated. It
// returns an error if id is invalid or its role is not for human users. The calling code must
// ensure that the user is still signed in. If id names a token, the token is revalidated on each
// call.
func VouchFor(id Identity) (Vouched, error) {
	if read, err := ParseIdentity(id.String()); err != nil || read != id {
		return Vouched{}, fmt.Errorf("cannot create in-process credentials for %q: %w", spelling.Short(id.String()), ErrIdentity)
	}
	if !id.Role.IsPerson() {
		return Vouched{}, fmt.Errorf("cannot create in-process credentials for %s: %w: the role is not for human users", id, ErrIdentity)
	}
	return Vouched{id: id}, nil
}

// Connection is the credentials.AuthInfo of a TLS caller, together with its network connection.
// Once a token has authenticated the caller, the function Known marks the network connection as
// belonging to that caller.
type Connection struct {
	credentials.TLSInfo
	Conn net.Conn
	// REST is true if the REST gateway makes the call on behalf of a client.
	REST bool
}

// insideConn is the server's end of an in-process connection, with the credentials of its caller.
type insideConn struct {
	net.Conn
	authInfo credentials.AuthInfo
}

// Dial returns an in-process gRPC client connection whose calls are made with the credentials in
// the argument who. They must be a Connection, a credentials.TLSInfo with a verified certificate,
// or a Vouched. The client connects on the first call and waits for the server to accept. The
// caller of Dial must close the connection.
func (i *Inside) Dial(who credentials.AuthInfo, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	opts = append([]grpc.DialOption{
		// Both ends are in this process, so no encryption is needed.
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return i.openInProcessConn(ctx, who) }),
	}, opts...)
	conn, err := grpc.NewClient("passthrough:///inside", opts...)
	if err != nil {
		return nil, fmt.Errorf("cannot open an in-process connection to this node: %w", err)
	}
	return conn, nil
}

func (i *Inside) openInProcessConn(ctx context.Context, who credentials.AuthInfo) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case i.conns <- &insideConn{Conn: server, authInfo: who}:
		return client, nil
	case <-i.closed:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Accept implements net.Listener.
func (i *Inside) Accept() (net.Conn, error) {
	select {
	case c := <-i.conns:
		return c, nil
	case <-i.closed:
		return nil, net.ErrClosed
	}
}

// Close stops accepting connections, and leaves existing ones open. It implements net.Listener.
func (i *Inside) Close() error {
	i.once.Do(func() { close(i.closed) })
	return nil
}

// Addr implements net.Listener.
func (i *Inside) Addr() net.Addr { return insideAddr{} }

type insideAddr struct{}

func (insideAddr) Network() string { return "inside" }
func (insideAddr) String() string  { return "inside" }

// Credentials wraps the transport credentials outer for a gRPC server that also serves an Inside
// listener. An in-process connection is authenticated with the credentials that were passed to
// Inside.Dial. All other connections use the wrapped handshake.
func Credentials(outer credentials.TransportCredentials) credentials.TransportCredentials {
	return &insideCredentials{TransportCredentials: outer}
}

type insideCredentials struct {
	credentials.TransportCredentials
}

// ServerHandshake implements credentials.TransportCredentials.
func (c *insideCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if in, ok := raw.(*insideConn); ok {
		return in, in.authInfo, nil
	}
	conn, who, err := c.TransportCredentials.ServerHandshake(raw)
	HandshakeFailed(raw, err)
	if info, ok := who.(credentials.TLSInfo); ok {
		who = Connection{TLSInfo: info, Conn: raw}
	}
	return conn, who, err
}

// Clone implements credentials.TransportCredentials.
func (c *insideCredentials) Clone() credentials.TransportCredentials {
	return &insideCredentials{TransportCredentials: c.TransportCredentials.Clone()}
}
