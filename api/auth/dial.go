package auth

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"syscall"

	"google.golang.org/grpc/credentials"
)

// Renewing returns gRPC client credentials that call the function config for each new connection,
// so that renewed certificates take effect.
func Renewing(config func() *tls.Config) credentials.TransportCredentials {
	return &renewingCredentials{TransportCredentials: credentials.NewTLS(config()), config: config}
}

type renewingCredentials struct {
	credentials.TransportCredentials
	config func() *tls.Config
}

// ClientHandshake implements credentials.TransportCredentials.
func (r *renewingCredentials) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := credentials.NewTLS(r.config()).ClientHandshake(ctx, authority, raw)
	if err != nil {
		return nil, nil, err
	}
	return &alertConn{Conn: conn}, info, nil
}

// Clone implements credentials.TransportCredentials.
func (r *renewingCredentials) Clone() credentials.TransportCredentials { return Renewing(r.config) }

// alertConn reports the server's TLS alert instead of the connection reset that follows it. In TLS
// 1.3 the client finishes its handshake before the server verifies the client certificate, so the
// first write can fail before the client has read the alert.
type alertConn struct {
	net.Conn
	accepted atomic.Bool // true once the server has sent data
}

// Read implements net.Conn.
func (c *alertConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.accepted.Store(true)
	}
	return n, err
}

// Write implements net.Conn.
func (c *alertConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if reset := errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE); !reset || c.accepted.Load() {
		return n, err
	}
	// This read cannot block, because the connection has been reset.
	_, last := c.Conn.Read(make([]byte, 1))
	if alert, ok := errors.AsType[*net.OpError](last); ok && alert.Op == "remote error" {
		return n, alert
	}
	return n, err
}
