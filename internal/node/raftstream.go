package node

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/controller"
)

// raftStreams is the raft transport between nodes, over mutual TLS. It can be passed to the
// controller before its port is open, so that the controller locks the data directory first. A
// second process for the same node then fails with the locked directory rather than with a port in
// use.
type raftStreams struct {
	server  *tls.Config
	client  func() *tls.Config
	cluster string
	self    string // this node's advertised raft address

	opened chan struct{} // closed when listener is set
	closed chan struct{}
	once   sync.Once

	// mu guards the fields below.
	mu       sync.Mutex
	listener net.Listener
	// accepts reports whether raft accepts messages from the named member.
	accepts func(name string) bool
}

func newRaftStreams(cfg Config, server *tls.Config, client func() *tls.Config) *raftStreams {
	s := &raftStreams{
		server: server, client: client, cluster: cfg.Cluster.Name,
		opened: make(chan struct{}), closed: make(chan struct{}),
	}
	for _, m := range cfg.Cluster.Members {
		if m.ID == cfg.Node {
			s.self = m.Raft
		}
	}
	return s
}

// maxRaftConns limits the number of inbound raft connections. Each member needs just a few.
const maxRaftConns = 256

// open starts to accept connections on the listener. The function accepts decides by name which
// members may send raft messages. open must be called only once.
func (s *raftStreams) open(l net.Listener, accepts func(name string) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.accepts = accepts
	s.listener = tls.NewListener(auth.Bound(l, maxRaftConns), s.server)
	close(s.opened)
}

// Accept implements net.Listener.
func (s *raftStreams) Accept() (net.Conn, error) {
	select {
	case <-s.closed:
		return nil, net.ErrClosed
	case <-s.opened:
	}
	s.mu.Lock()
	l, accepts := s.listener, s.accepts
	s.mu.Unlock()
	c, err := l.Accept()
	if err != nil {
		return nil, err
	}
	return &memberConn{Conn: c, cluster: s.cluster, accepts: accepts}, nil
}

// memberConn is an inbound raft connection whose reads fail once the member is removed from the
// cluster. The TLS handshake runs during the first Read, so the member's name is known from then
// on.
type memberConn struct {
	net.Conn
	cluster string
	accepts func(name string) bool
	name    string // used only by the reading goroutine
}

// Read implements net.Conn.
func (c *memberConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	auth.HandshakeFailed(c.Conn, err)
	if t, ok := c.Conn.(*tls.Conn); ok && c.name == "" && n > 0 {
		// PeerCertificates is not empty, because the handshake requires a client certificate.
		id, idErr := auth.FromCertificate(t.ConnectionState().PeerCertificates[0], c.cluster)
		if idErr != nil {
			return 0, idErr
		}
		c.name = id.Name
	}
	if c.name != "" && !c.accepts(c.name) {
		return 0, fmt.Errorf("cannot accept raft messages from %q: it was removed from the cluster", c.name)
	}
	return n, err
}

// Close implements net.Listener.
func (s *raftStreams) Close() error {
	s.once.Do(func() { close(s.closed) })
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listener == nil {
		return nil
	}
	return s.listener.Close()
}

// Addr implements net.Listener. It returns the advertised address rather than the bound one,
// because raft passes it on to the other nodes.
func (s *raftStreams) Addr() net.Addr { return hostPortAddr(s.self) }

// Dial implements controller.Streams. The peer must present the certificate of the member being
// dialled.
func (s *raftStreams) Dial(to controller.Member, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	d := tls.Dialer{Config: auth.ForMember(s.client(), s.cluster, to.ID)}
	return d.DialContext(ctx, "tcp", to.RaftAddress)
}

// hostPortAddr is a net.Addr for a TCP host:port whose host may be a name.
type hostPortAddr string

func (hostPortAddr) Network() string  { return "tcp" }
func (a hostPortAddr) String() string { return string(a) }
