package auth_test

import (
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// pipeListener is an in-memory net.Listener.
type pipeListener chan net.Conn

func (p pipeListener) Accept() (net.Conn, error) {
	if c, ok := <-p; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (p pipeListener) Close() error { close(p); return nil }

func (pipeListener) Addr() net.Addr { return &net.UnixAddr{} }

// serve accepts TLS connections on l with cfg, and waits on each until it sends data or ends.
func serve(l net.Listener, cfg *tls.Config) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			_, _ = tls.Server(c, cfg).Read(make([]byte, 1))
		}()
	}
}

// connect opens a TLS connection to p, and returns a channel that is closed when the connection
// ends.
func connect(t *testing.T, p pipeListener, cfg *tls.Config) <-chan struct{} {
	t.Helper()
	mine, theirs := net.Pipe()
	t.Cleanup(func() { _ = mine.Close() })
	p <- theirs
	cfg = cfg.Clone()
	cfg.ServerName = "127.0.0.1"
	c := tls.Client(mine, cfg)
	if err := c.Handshake(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = c.Read(make([]byte, 1))
		_ = c.Close()
	}()
	synctest.Wait()
	return ended
}

func isClosed(c <-chan struct{}) bool {
	synctest.Wait()
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// TestConnectionsCloseWhenCertificateBecomesInvalid checks that every listener closes an
// established connection when the caller's certificate expires or its CA is no longer trusted.
func TestConnectionsCloseWhenCertificateBecomesInvalid(t *testing.T) {
	for name, config := range map[string]func(*auth.Keys) *tls.Config{"api": (*auth.Keys).Server, "rest": (*auth.Keys).Gateway, "raft": (*auth.Keys).Raft} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				ca, other := mustCA(t), mustCA(t)
				dir := filepath.Join(t.TempDir(), "n1")
				writeMemberFiles(t, dir, ca, "n1", "127.0.0.1")
				k, err := auth.LoadKeys(auth.FilesIn(dir), "lab", "n1", slog.New(slog.DiscardHandler))
				if err != nil {
					t.Fatal(err)
				}
				p := make(pipeListener)
				defer p.Close()
				go serve(auth.Bound(p, 10), config(k))
				long := connect(t, p, clientOf(t, ca, auth.Member, "n2", "127.0.0.1"))
				// A certificate does not outlive its CA, so shortening the CA's validity yields one
				// that expires in an hour.
				end := ca.Cert.NotAfter
				ca.Cert.NotAfter = time.Now().Add(time.Hour)
				short := connect(t, p, clientOf(t, ca, auth.Member, "n3", "127.0.0.1"))
				ca.Cert.NotAfter = end
				time.Sleep(59 * time.Minute)
				if isClosed(short) || isClosed(long) {
					t.Errorf("before the expiry: closed = %t (short-lived), %t (long-lived); want false, false", isClosed(short), isClosed(long))
				}
				time.Sleep(2 * time.Minute)
				if !isClosed(short) || isClosed(long) {
					t.Errorf("after the expiry: closed = %t (short-lived), %t (long-lived); want true, false", isClosed(short), isClosed(long))
				}
				writeMemberFiles(t, dir, ca, "n1", "127.0.0.1")
				if !k.Look() || isClosed(long) {
					t.Error("after a new certificate of the same CA: not reloaded or connection closed, want it reloaded and the connection open")
				}
				writeMemberFiles(t, dir, other, "n1", "127.0.0.1")
				if !k.Look() || !isClosed(long) {
					t.Error("after a change of CA: not reloaded or connection open, want it reloaded and the connection closed")
				}
			})
		})
	}
}

// TestFullListenerEvictsUnauthenticatedAndDuplicateConns checks which connection a full listener
// closes for a new one: an unauthenticated one, or one of a caller that holds several. If every
// caller holds only one, it closes the new connection.
func TestFullListenerEvictsUnauthenticatedAndDuplicateConns(t *testing.T) {
	for _, row := range []struct {
		name  string
		held  []string // the callers in the order of connecting; empty for an unauthenticated one
		gives int      // the index of the connection that is closed; -1 for the new one
	}{
		{"a stranger among known callers", []string{"ann", "", "ben", "", "eve"}, 1},
		{"one caller who holds many", []string{"ann", "eve", "eve", "ben", "cy"}, 1},
		{"all are known and hold one", []string{"ann", "ben", "cy", "eve", "dan"}, -1},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				ca := mustCA(t)
				dir := filepath.Join(t.TempDir(), "n1")
				writeMemberFiles(t, dir, ca, "n1", "127.0.0.1")
				k, err := auth.LoadKeys(auth.FilesIn(dir), "lab", "n1", slog.New(slog.DiscardHandler))
				if err != nil {
					t.Fatal(err)
				}
				p := make(pipeListener)
				defer p.Close()
				// The last caller in held is the new connection, and the listener has room for all
				// the others.
				go serve(auth.Bound(p, len(row.held)-1), k.Gateway())
				var all []<-chan struct{}
				for _, who := range row.held[:len(row.held)-1] {
					cfg := clientOf(t, ca, auth.Viewer, who+"x")
					if who == "" {
						cfg.Certificates = nil
					}
					all = append(all, connect(t, p, cfg))
				}
				mine, theirs := net.Pipe()
				defer mine.Close()
				p <- theirs
				synctest.Wait()
				for i, c := range all {
					if isClosed(c) != (i == row.gives) {
						t.Errorf("connection %d of %q: closed = %t, want %t", i, row.held[i], isClosed(c), i == row.gives)
					}
				}
				// SetReadDeadline fails if the other end is closed, which the read below detects.
				_ = mine.SetReadDeadline(time.Now().Add(time.Second))
				if _, err := mine.Read(make([]byte, 1)); errors.Is(err, io.EOF) != (row.gives < 0) {
					t.Errorf("read on the new connection: error %v, want EOF: %t", err, row.gives < 0)
				}
			})
		})
	}
}
