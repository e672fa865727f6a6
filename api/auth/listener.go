package auth

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Bound returns a listener that limits its open connections to the argument most, in such a way
// that no client can lock out the others. At the limit, a new connection replaces the oldest
// unauthenticated one. Failing that, it replaces the oldest connection of a caller that holds more
// than a quarter of the limit. If there is neither, the new connection is closed.
//
// If the server's TLS configuration comes from Keys, a connection is also closed when its client
// certificate expires, is revoked or loses its trusted CA.
func Bound(l net.Listener, most int) net.Listener {
	return &limitedListener{Listener: l, maxConns: most}
}

// Serve serves HTTPS with s on l until ctx is done. The argument most limits the open connections
// (see Bound). It then calls the function drain, which must end any open streams, and gives
// requests in flight one second to finish. Serve closes l. It returns http.ErrServerClosed if ctx
// ended, and otherwise the listener's error.
func Serve(ctx context.Context, s *http.Server, l net.Listener, most int, drain func()) error {
	next := s.ConnState
	s.ConnState = func(c net.Conn, state http.ConnState) {
		if t, ok := c.(*tls.Conn); ok && state == http.StateClosed {
			// HandshakeContext returns the stored result of the earlier handshake.
			HandshakeFailed(c, t.HandshakeContext(ctx))
		}
		if next != nil {
			next(c, state)
		}
	}
	failed := make(chan error, 1)
	go func() { failed <- s.ServeTLS(Bound(l, most), "", "") }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	drain()
	stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if err := s.Shutdown(stop); err != nil {
		_ = s.Close() // A client is reading slowly, and the process is about to exit anyway.
	}
	return <-failed
}

// limitedListener is the listener that Bound returns. It keeps its open connections ordered from
// oldest to newest.
type limitedListener struct {
	net.Listener
	maxConns int

	// mu guards conns and the caller field of each connection.
	mu    sync.Mutex
	conns []*acceptedConn
}

// acceptedConn is a connection that a limitedListener has accepted.
type acceptedConn struct {
	net.Conn
	listener *limitedListener
	keys     atomic.Pointer[Keys] // Keys that handled the handshake
	// caller returns the authenticated caller's identity, or an empty string once that is no longer
	// valid. It is nil for an unauthenticated connection.
	caller     func() string
	closed     context.Context
	markClosed context.CancelFunc
}

// Accept implements net.Listener.
func (b *limitedListener) Accept() (net.Conn, error) {
	for {
		raw, err := b.Listener.Accept()
		if err != nil {
			return nil, err
		}
		c := &acceptedConn{Conn: raw, listener: b}
		c.closed, c.markClosed = context.WithCancel(context.Background())
		old, ok := b.addConn(c)
		if old != nil {
			_ = old.Close() // Close fails only if the connection is already closed.
		}
		if ok {
			return c, nil
		}
		_ = raw.Close()
	}
}

// addConn registers c. At the connection limit it returns an evicted connection, which the caller
// must close. If no connection can be evicted, it returns false and does not register c.
func (b *limitedListener) addConn(c *acceptedConn) (old *acceptedConn, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.conns) >= b.maxConns {
		i := b.evictionCandidate()
		if i < 0 {
			return nil, false
		}
		old = b.conns[i]
		b.conns = slices.Delete(b.conns, i, i+1)
	}
	b.conns = append(b.conns, c)
	return old, true
}

// evictionCandidate returns the index of the connection to close in favour of a new one, or -1 if
// there is none. The caller must hold mu.
func (b *limitedListener) evictionCandidate() int {
	held := map[string]int{}
	callers := make([]string, len(b.conns))
	for i, c := range b.conns {
		if c.caller != nil {
			callers[i] = c.caller()
		}
		if callers[i] == "" {
			return i
		}
		held[callers[i]]++
	}
	return slices.IndexFunc(callers, func(who string) bool { return held[who] > b.maxConns/4 })
}

// Known marks a connection from a listener created by Bound as authenticated, so that
// unauthenticated connections are evicted before it. Servers call it for callers without a
// certificate. The function who must return the caller's identity, or an empty string once its
// credentials are no longer valid.
func Known(conn net.Conn, who func() string) {
	if c, ok := conn.(*tls.Conn); ok {
		conn = c.NetConn()
	}
	if c, ok := conn.(*acceptedConn); ok {
		c.listener.mu.Lock()
		defer c.listener.mu.Unlock()
		c.caller = who
	}
}

// Close implements net.Conn.
func (c *acceptedConn) Close() error {
	c.markClosed()
	c.listener.mu.Lock()
	c.listener.conns = slices.DeleteFunc(c.listener.conns, func(one *acceptedConn) bool { return one == c })
	c.listener.mu.Unlock()
	return c.Conn.Close()
}

// trackConnection registers a connection whose client certificate was verified with the
// configuration f(m), so that it is closed when the certificate expires or becomes invalid. It
// notifies the Monitor, and returns an error if the certificate is already revoked or no longer
// trusted.
func (k *Keys) trackConnection(c *acceptedConn, cs tls.ConnectionState, m *tlsMaterial, f func(*tlsMaterial) *tls.Config) error {
	if len(cs.VerifiedChains) == 0 {
		return nil
	}
	if id, err := FromCertificate(cs.VerifiedChains[0][0], m.cluster); err == nil {
		// If the certificate has no valid identity, the interceptors report the error.
		Known(c, id.String)
	}
	check := func(m *tlsMaterial) error {
		return errors.Join(k.checkRevoked(cs.VerifiedChains), reverifyClient(f(m), cs))
	}
	k.mu.Lock()
	k.connChecks[c] = check
	k.mu.Unlock()
	end := time.AfterFunc(time.Until(chainsExpiry(cs.VerifiedChains)), func() { _ = c.Close() })
	context.AfterFunc(c.closed, func() {
		end.Stop()
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.connChecks, c)
	})
	if err := k.checkRevoked(cs.VerifiedChains); err != nil {
		// This check follows the registration, so that a concurrent call of Review cannot miss the
		// connection.
		return err
	}
	if monitor, cert := k.monitor.Load(), Describe(cs.VerifiedChains); monitor != nil && cert.Identity != "" {
		context.AfterFunc(c.closed, (*monitor).Accepted(cert))
	}
	if now := k.current.Load(); now != m { // The keys were reloaded during the handshake.
		return check(now)
	}
	return nil
}

// Review closes the connections whose certificates would now be rejected. Call it when the
// revocation list grows.
func (k *Keys) Review() {
	m := k.current.Load()
	var out []*acceptedConn
	k.mu.Lock()
	for c, check := range k.connChecks {
		if check(m) != nil {
			out = append(out, c)
		}
	}
	k.mu.Unlock()
	for _, c := range out {
		_ = c.Close() // Close fails only if the connection is already closed.
	}
	if len(out) > 0 {
		k.log.Info("closed connections whose certificates are revoked, or from a CA that is no longer trusted", "connections", len(out))
	}
}

// chainsExpiry returns the time at which the last of the chains expires. A chain expires with its
// earliest-expiring certificate.
func chainsExpiry(chains [][]*x509.Certificate) time.Time {
	var last time.Time
	for _, chain := range chains {
		end := chain[0].NotAfter
		for _, c := range chain {
			if c.NotAfter.Before(end) {
				end = c.NotAfter
			}
		}
		if end.After(last) {
			last = end
		}
	}
	return last
}

// reverifyClient repeats the handshake's verification of the client certificate, using the
// configuration cfg.
func reverifyClient(cfg *tls.Config, cs tls.ConnectionState) error {
	opts := x509.VerifyOptions{Roots: cfg.ClientCAs, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	for _, c := range cs.PeerCertificates[1:] {
		opts.Intermediates.AddCert(c)
	}
	chains, err := cs.PeerCertificates[0].Verify(opts)
	if err != nil {
		return fmt.Errorf("cannot accept peer: %w", err)
	}
	cs.VerifiedChains = chains
	return cfg.VerifyConnection(cs)
}
