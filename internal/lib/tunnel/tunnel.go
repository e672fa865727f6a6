// Package tunnel carries a network connection over a stream of messages, such as a gRPC call.
package tunnel

import (
	"bytes"
	"context"
	"net"
	"sync"
)

// maxMessage is the most bytes in one message. It holds a TLS record or an HTTP/2 frame.
const maxMessage = 32 << 10

// Open returns a connection whose bytes go to send and come from receive. The returned context ends,
// and the connection with it, when ctx ends, the connection is closed, or either function fails. Its
// cause is that function's error. The caller must then end the stream, which unblocks the functions.
func Open(ctx context.Context, send func([]byte) error, receive func() ([]byte, error)) (net.Conn, context.Context) {
	ctx, end := context.WithCancelCause(ctx)
	near, far := net.Pipe()
	context.AfterFunc(ctx, func() { _ = far.Close() }) // Closing a pipe never fails.
	go func() {
		buffer := make([]byte, maxMessage)
		for {
			n, err := far.Read(buffer)
			if err != nil {
				return
			}
			if send(bytes.Clone(buffer[:n])) != nil {
				return // In gRPC, the next receive returns the reason.
			}
		}
	}()
	go func() {
		for {
			data, err := receive()
			if err == nil {
				_, err = far.Write(data)
			}
			if err != nil {
				end(err)
				return
			}
		}
	}()
	return conn{near, end}, ctx
}

// conn is the caller's end of a tunnel.
type conn struct {
	net.Conn
	end context.CancelCauseFunc
}

// Close ends the tunnel.
func (c conn) Close() error {
	c.end(net.ErrClosed)
	return c.Conn.Close()
}

// Listener is a net.Listener that accepts the connections which are passed to its method Add.
type Listener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

// NewListener returns a Listener without connections.
func NewListener() *Listener {
	return &Listener{conns: make(chan net.Conn), closed: make(chan struct{})}
}

// Add waits until c is accepted. It closes c if the Listener is closed first.
func (l *Listener) Add(c net.Conn) {
	select {
	case l.conns <- c:
	case <-l.closed:
		_ = c.Close() // Nobody has used it.
	}
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *Listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (*Listener) Addr() net.Addr { return &net.UnixAddr{Net: "tunnel", Name: "tunnel"} }
