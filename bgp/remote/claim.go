package remote

import (
	"net"
	"sync"
)

// idleListener is a net.Listener that never accepts a connection: Accept blocks until Close is
// called. Claim returns one when it succeeds without binding the speaker's lock socket.
type idleListener struct {
	once   sync.Once
	closed chan struct{}
}

func newIdleListener() *idleListener { return &idleListener{closed: make(chan struct{})} }

func (n *idleListener) Accept() (net.Conn, error) { <-n.closed; return nil, net.ErrClosed }
func (n *idleListener) Close() error              { n.once.Do(func() { close(n.closed) }); return nil }
func (n *idleListener) Addr() net.Addr            { return &net.UnixAddr{Net: "unix"} }
