package remote

import (
	"net"
	"sync"
)

// idleListener is a net.Listener that never accepts a connection: Accept blocks until Close is
// called. Claim returns one when it does not hold the name.
type closedListener struct {
	once   sync.Once
	closed chan struct{}
}

func newClosedListener() *closedListener { return &closedListener{closed: make(chan struct{})} }

func (n *closedListener) Accept() (net.Conn, error) { <-n.closed; return nil, net.ErrClosed }
func (n *closedListener) Close() error              { n.once.Do(func() { close(n.closed) }); return nil }
func (n *closedListener) Addr() net.Addr            { return &net.UnixAddr{Net: "unix"} }
