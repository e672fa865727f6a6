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

// Bound returns a listener whose connections end by themselves, if the configuration of their TLS is one of Keys: with the
// certificate by which a caller was let in, and when its authority is trusted no more. There are at most so many; beyond that
// the oldest of a stranger gives way to a new one, or else of a caller that holds more than a quarter: nobody keeps others out.
func Bound(l net.Listener, most int) net.Listener { return &bound{Listener: l, most: most} }

// Serve has s answer requests over TLS on Bound(l, most) until ctx ends. Then drain has to end its streams, and calls in flight have a
// second. It closes l, and returns http.ErrServerClosed when ctx ended, else why the listener failed.
func Serve(ctx context.Context, s *http.Server, l net.Listener, most int, drain func()) error {
	next := s.ConnState
	s.ConnState = func(c net.Conn, state http.ConnState) {
		if t, ok := c.(*tls.Conn); ok && state == http.StateClosed {
			HandshakeFailed(c, t.HandshakeContext(ctx)) // returns the stored result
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
		_ = s.Close() // somebody reads slowly; the process ends anyway
	}
	return <-failed
}

type bound struct {
	net.Listener
	most int

	mu  sync.Mutex // guards all, and the field who of each
	all []*standing
}

// standing is a connection that was accepted.
type standing struct {
	net.Conn
	of     *bound
	keys   atomic.Pointer[Keys] // of its handshake
	who    func() string        // the caller, empty once it is known no more; nil: a stranger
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
			_ = old.Close() // it fails only when it is closed already
		}
		if ok {
			return c, nil
		}
		_ = raw.Close()
	}
}

// add takes c in, and returns the connection that has to give way; or says that none has to.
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

// spare returns the place of the connection that gives way to a new one, or -1; mu is held.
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

// Known notes who calls on a connection that Bound accepted, where no certificate says it. Who returns an empty text once that
// caller is known no more.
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

// let notes that a caller was let in by a certificate, with the configuration that f makes of m.
func (k *Keys) let(c *standing, cs tls.ConnectionState, m *material, f func(*material) *tls.Config) error {
	if len(cs.VerifiedChains) == 0 {
		return nil
	}
	if id, err := FromCertificate(cs.VerifiedChains[0][0], m.cluster); err == nil { // else the interceptors say what is wrong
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
	if err := k.checkRevoked(cs.VerifiedChains); err != nil { // after registering, so that Review cannot miss it
		return err
	}
	if monitor, cert := k.monitor.Load(), Describe(cs.VerifiedChains); monitor != nil && cert.Identity != "" {
		context.AfterFunc(c.closed, (*monitor).Accepted(cert))
	}
	if now := k.now.Load(); now != m { // they changed during the handshake
		return check(now)
	}
	return nil
}

// Review closes the connections whose certificates would be refused now. Call it when the revocation list grows.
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
		_ = c.Close() // it fails only when it is closed already
	}
	if len(out) > 0 {
		k.log.Info("closed connections whose certificates are revoked, or from a CA that is no longer trusted", "connections", len(out))
	}
}

// endOf is when the first certificate of the chain that lasts longest ends.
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

// verifyAgain judges the client's certificate as the handshake did, by another configuration.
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
