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

// Bound returns a listener that keeps at most maxConns connections open. At the limit, a new
// connection replaces the oldest unauthenticated one, or else the oldest one of a caller that holds
// more than a quarter of the limit, so that no client can lock out the others. If there is neither,
// the new connection is closed.
//
// If the server's TLS configuration comes from Keys, a connection is also closed when its client
// certificate expires, is revoked or loses its trusted CA.
func Bound(l net.Listener, most int) net.Listener { return &bound{Listener: l, most: most} }

// Serve serves HTTPS with s on Bound(l, maxConns) until ctx is done. It then calls drain, which
// must end any open streams, and gives requests in flight one second to finish. Serve closes l. It
// returns http.ErrServerClosed if ctx ended, and otherwise the listener's error.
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
type bound struct {
	net.Listener
	most int

	// mu guards conns and the caller field of each connection.
	mu  sync.Mutex
	all []*standing
}

// acceptedConn is a connection that a limitedListener has accepted.
type standing struct {
	net.Conn
	of   *bound
	keys atomic.Pointer[Keys] // Keys that handled the handshake
	// caller returns the authenticated caller's identity, or an empty string once that is no longer
	// valid. It is nil for an unauthenticated connection.
	who    func() string
	closed context.Context
	close  context.CancelFunc
}

// Accept implements net.Listener.
func (b *bound) Accept() (net.Conn, error) {
	for {
		raw, err := b.Listener.Accept()
		if err != nil {
			return nil, err
		}
		c := &standing{Conn: raw, of: b}
		c.closed, c.close = context.WithCancel(context.Background())
		old, ok := b.add(c)
		if old != nil {
			_ = old.Close() // Close fails only if the connection is already closed.
		}
		if ok {
			return c, nil
		}
		_ = raw.Close()
	}
}

// addConn registers c. At the limit it returns the evicted connection, which the caller must close.
// ok is false if no connection can be evicted, and c is then not registered.
func (b *bound) add(c *standing) (old *standing, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.all) >= b.most {
		i := b.spare()
		if i < 0 {
			return nil, false
		}
		old = b.all[i]
		b.all = slices.Delete(b.all, i, i+1)
	}
	b.all = append(b.all, c)
	return old, true
}

// evictionCandidate returns the index of the connection to close in favour of a new one, or -1 if
// there is none. The caller must hold mu.
func (b *bound) spare() int {
	held := map[string]int{}
	callers := make([]string, len(b.all))
	for i, c := range b.all {
		if c.who != nil {
			callers[i] = c.who()
		}
		if callers[i] == "" {
			return i
		}
		held[callers[i]]++
	}
	return slices.IndexFunc(callers, func(who string) bool { return held[who] > b.most/4 })
}

// Known marks a connection from Bound as belonging to an authenticated caller, which protects it
// from being evicted first. Servers call it for callers without a certificate. who returns the
// caller's identity, or an empty string once its credentials are no longer valid.
func Known(conn net.Conn, who func() string) {
	if c, ok := conn.(*tls.Conn); ok {
		conn = c.NetConn()
	}
	if c, ok := conn.(*standing); ok {
		c.of.mu.Lock()
		defer c.of.mu.Unlock()
		c.who = who
	}
}

// Close implements net.Conn.
func (c *standing) Close() error {
	c.close()
	c.of.mu.Lock()
	c.of.all = slices.DeleteFunc(c.of.all, func(one *standing) bool { return one == c })
	c.of.mu.Unlock()
	return c.Conn.Close()
}

// trackConnection registers a connection whose client certificate was verified with the
// configuration f(m), so that it is closed when the certificate expires or becomes invalid. It
// notifies the Monitor, and returns an error if the certificate is already revoked or no longer
// trusted.
func (k *Keys) let(c *standing, cs tls.ConnectionState, m *material, f func(*material) *tls.Config) error {
	if len(cs.VerifiedChains) == 0 {
		return nil
	}
	if id, err := FromCertificate(cs.VerifiedChains[0][0], m.cluster); err == nil {
		// If the certificate has no valid identity, the interceptors report the error.
		Known(c, id.String)
	}
	check := func(m *material) error { return errors.Join(k.checkRevoked(cs.VerifiedChains), verifyAgain(f(m), cs)) }
	k.mu.Lock()
	k.standing[c] = check
	k.mu.Unlock()
	end := time.AfterFunc(time.Until(endOf(cs.VerifiedChains)), func() { _ = c.Close() })
	context.AfterFunc(c.closed, func() {
		end.Stop()
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.standing, c)
	})
	if err := k.checkRevoked(cs.VerifiedChains); err != nil {
		// Check after registering, so that a concurrent Review cannot miss the connection.
		return err
	}
	if monitor, cert := k.monitor.Load(), Describe(cs.VerifiedChains); monitor != nil && cert.Identity != "" {
		context.AfterFunc(c.closed, (*monitor).Accepted(cert))
	}
	if now := k.now.Load(); now != m { // The keys were reloaded during the handshake.
		return check(now)
	}
	return nil
}

// Review closes the connections whose certificates would now be rejected. Call it when the
// revocation list grows.
func (k *Keys) Review() {
	m := k.now.Load()
	var out []*standing
	k.mu.Lock()
	for c, check := range k.standing {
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
func endOf(chains [][]*x509.Certificate) time.Time {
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
func verifyAgain(cfg *tls.Config, cs tls.ConnectionState) error {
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
