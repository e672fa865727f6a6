package session

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	gobgp "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"github.com/tidegate/tidegate/bgp/internal/tcpmd5"
)

const (
	dialTimeout = 2 * time.Second
	// notificationTimeout is how long the write of a NOTIFICATION may block if the router does not
	// read.
	notificationTimeout = time.Second
)

// connection is a TCP connection to a router. GoBGP runs the session over it, and Session.Send
// writes UPDATEs to it directly. It inspects the messages in both directions to record details that
// GoBGP does not report.
type connection struct {
	*net.TCPConn
	router netip.AddrPort
	// onRouteRefresh is called when the router sends a ROUTE-REFRESH (RFC 2918). It must not block.
	onRouteRefresh func(gobgp.Family)
	done           chan struct{} // closed by Close
	closing        sync.Once

	holdTime atomic.Uint32 // router's proposed hold time in seconds
	// receivedNotification and sentNotification hold the NOTIFICATION from the router and the one
	// from this node, or nil if there was none.
	receivedNotification, sentNotification atomic.Pointer[Notification]
	scanner                                messageScanner // used only by the reading goroutine

	mu    sync.Mutex // held during a write; guards ended
	ended bool       // true once no more writes are allowed
}

// errClosed is returned for a write to a connection that is broken or whose session has ended.
var errClosed = errors.New("the connection is closed")

// dial opens a TCP connection to cfg.Router with the configured source address, TTL settings and
// MD5 password.
func dial(ctx context.Context, cfg *Config) (*connection, error) {
	r := &cfg.Router
	d := net.Dialer{Timeout: dialTimeout, KeepAlive: -1}
	d.SetMultipathTCP(false) // The kernel supports MD5 signatures only on plain TCP.
	d.Control = func(_, _ string, c syscall.RawConn) error {
		err := setTTLOptions(c, r, cfg)
		if err == nil && r.Password != "" {
			err = tcpmd5.Sign(c, r.Password)
		}
		return err
	}
	to := netip.AddrPortFrom(r.Address, r.Port)
	var from netip.AddrPort
	if a := cfg.Source; a.IsValid() {
		from = netip.AddrPortFrom(a, 0)
	}
	conn, err := d.DialTCP(ctx, "tcp", from, to)
	if err != nil {
		return nil, err
	}
	return &connection{TCPConn: conn, router: to, done: make(chan struct{})}, nil
}

// Close closes the connection and the done channel. GoBGP calls it when the session has ended.
func (c *connection) Close() error {
	c.closing.Do(func() { close(c.done) })
	return c.TCPConn.Close()
}

// RemoteAddr returns the router's address exactly as configured, because GoBGP uses it to look up
// the peer.
func (c *connection) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.router) }

// SetWriteDeadline does nothing, because the deadlines that GoBGP sets for its own messages must
// not interrupt the write of an UPDATE.
func (c *connection) SetWriteDeadline(time.Time) error { return nil }

// Read reads from the connection on behalf of GoBGP, and passes each complete message to
// inspectMessage.
func (c *connection) Read(b []byte) (int, error) {
	n, err := c.TCPConn.Read(b)
	c.scanner.scan(b[:n], c.inspectMessage)
	return n, err
}

// inspectMessage records the hold time of an OPEN and the content of a NOTIFICATION from the
// router, and reports a ROUTE-REFRESH. It leaves the validation of the message to GoBGP.
func (c *connection) inspectMessage(kind byte, body []byte) {
	switch {
	case kind == gobgp.BGP_MSG_OPEN && len(body) >= 5:
		c.holdTime.Store(uint32(binary.BigEndian.Uint16(body[3:])))
	case kind == gobgp.BGP_MSG_NOTIFICATION:
		c.receivedNotification.Store(parseNotification(body))
	case kind == gobgp.BGP_MSG_ROUTE_REFRESH && len(body) >= 4 && body[2] == 0:
		// The other subtypes are not requests (RFC 7313 section 3.2).
		c.onRouteRefresh(gobgp.NewFamily(binary.BigEndian.Uint16(body), body[3]))
	}
}

// Write sends one message on behalf of GoBGP, except that it drops UPDATEs. It never returns an
// error, because GoBGP would then close the connection before reading the router's NOTIFICATION.
// GoBGP still detects a broken connection when it reads.
func (c *connection) Write(message []byte) (int, error) {
	switch message[gobgp.BGP_HEADER_LENGTH-1] {
	case gobgp.BGP_MSG_UPDATE:
		// GoBGP has no routes, so this UPDATE is an End-of-RIB. Drop it: it would precede our
		// routes, and make the router delete the routes that it has retained.
	case gobgp.BGP_MSG_NOTIFICATION:
		c.sentNotification.CompareAndSwap(nil, parseNotification(message[gobgp.BGP_HEADER_LENGTH:]))
		// This fails only if the connection is closed.
		_ = c.TCPConn.SetWriteDeadline(time.Now().Add(notificationTimeout))
		_ = c.send(message, true)
	default:
		_ = c.send(message, false)
	}
	return len(message), nil
}

// send writes one or more complete messages. If the argument last is true, no further writes are
// allowed. It returns errClosed if the write fails, if an earlier write failed or was the last one,
// or if the router has sent a NOTIFICATION.
func (c *connection) send(messages []byte, last bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended || c.receivedNotification.Load() != nil {
		return errClosed
	}
	_, err := c.TCPConn.Write(messages)
	c.ended = last || err != nil
	if err != nil {
		return errClosed
	}
	return nil
}

// messageScanner splits the byte stream of a connection into BGP messages (RFC 4271 section 4.1).
// The zero value is positioned at the start of a message.
type messageScanner struct {
	head []byte // start of the current message, up to maxScannedBytes
	read int    // bytes of the current message seen
}

// maxScannedBytes is how much of each message the scanner keeps. It is enough for a NOTIFICATION
// with the longest shutdown communication (RFC 9003) inside a Hard Reset.
const maxScannedBytes = gobgp.BGP_HEADER_LENGTH + 2 + 2 + 256

// scan consumes the next bytes of the stream. For each message that ends in b, it calls the
// callback with the message type and the start of the body. The body is valid only until the
// callback returns.
func (s *messageScanner) scan(b []byte, found func(kind byte, body []byte)) {
	const header = gobgp.BGP_HEADER_LENGTH
	for len(b) > 0 {
		n := min(len(b), s.messageLength()-s.read)
		s.head = append(s.head, b[:min(n, maxScannedBytes-len(s.head))]...)
		s.read, b = s.read+n, b[n:]
		if s.read == s.messageLength() {
			found(s.head[header-1], s.head[header:])
			s.head, s.read = s.head[:0], 0
		}
	}
}

// messageLength returns the length of the current message, or the header length while the header is
// incomplete.
func (s *messageScanner) messageLength() int {
	const header = gobgp.BGP_HEADER_LENGTH
	if s.read < header {
		return header
	}
	return max(header, int(binary.BigEndian.Uint16(s.head[header-3:])))
}
