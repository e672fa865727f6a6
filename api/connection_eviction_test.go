package api_test

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/rest"
	"github.com/tidegate/tidegate/api/webhook"
)

// openIdleConns opens the given number of connections to a listener and sends nothing on them. The
// argument stay is how many of them the listener has room for. The function returns once the
// listener has evicted the others.
func openIdleConns(t *testing.T, at string, conns, stay int) {
	t.Helper()
	var all []net.Conn
	for range conns {
		c, err := net.Dial("tcp", at)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		all = append(all, c)
	}
	if _, err := all[conns-stay-1].Read(make([]byte, 1)); err == nil {
		// The server must close this connection, which is the last one that it evicts.
		t.Fatal("Read() on an idle connection succeeded, want the server to close it")
	}
}

// dialCounter is a dialer that counts its connections.
type dialCounter struct{ count int }

func (d *dialCounter) dial(ctx context.Context, address string) (net.Conn, error) {
	d.count++
	return (&net.Dialer{}).DialContext(ctx, "tcp", address)
}

// TestTokenConnectionIsNotEvicted checks that unauthenticated connections do not evict a connection
// that was authenticated with a token, until the token is revoked.
func TestTokenConnectionIsNotEvicted(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	token := l.createToken("eyes", "viewer")
	serverTLS, err := auth.GatewayTLS(l.issue(auth.Member, "n1", "127.0.0.1"), testCluster)
	if err != nil {
		t.Fatal(err)
	}
	serverTLS.NextProtos = nil
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := l.nodes["n1"].server.GRPC(serverTLS)
	go func() { _ = g.Serve(auth.Bound(ln, 8)) }()
	// Stop waits for unfinished handshakes, so it must run after the idle connections are closed.
	t.Cleanup(g.Stop)
	// The client has a token but no certificate. If its connection is evicted, it dials again,
	// which the counter reveals.
	cfg, _, _, err := auth.ClientTLS(l.issue(auth.Viewer, "x"))
	if err != nil {
		t.Fatal(err)
	}
	cfg.Certificates = nil
	made := &dialCounter{}
	conn, err := grpc.NewClient("passthrough:///"+ln.Addr().String(),
		append(api.DialOptions(cfg), grpc.WithPerRPCCredentials(auth.Bearer(token)), grpc.WithContextDialer(made.dial))...)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for range 2 {
		if err := listMitigations(t, conn); err != nil || made.count != 1 {
			t.Fatalf("List() error = %v after %d connections, want nil after 1", err, made.count)
		}
		// The listener has room for 8 connections, one of which is the authenticated one.
		openIdleConns(t, ln.Addr().String(), 20, 7)
	}
	// After the revocation, idle connections take all 8 places, so the client must dial again.
	l.revokeToken("eyes")
	openIdleConns(t, ln.Addr().String(), 20, 8)
	if err := listMitigations(t, conn); status.Code(err) != codes.Unauthenticated || made.count != 2 {
		t.Errorf("List() with the revoked token: error = %v after %d connections, want Unauthenticated after 2", err, made.count)
	}
}

// TestAuthenticatedHTTPConnIsNotEvicted checks that unauthenticated connections do not evict an
// HTTP connection that was authenticated with a token or a webhook secret.
func TestAuthenticatedHTTPConnIsNotEvicted(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	const secret = "a secret of a webhook"
	hooks, err := webhook.New(webhook.Config{Cluster: testCluster, Hooks: []webhook.Hook{
		{Name: "am", Kind: webhook.Alertmanager, Source: "prometheus", Proof: webhook.Bearer, Secret: secret},
	}}, webhook.Deps{Inside: l.nodes["n1"].server.Inside(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer hooks.Close()
	url := l.startGatewayWithWebhooks("n1", rest.Config{}, hooks)
	for _, row := range []struct{ name, method, path, body, bearer string }{
		{"a token", http.MethodGet, "/v1/mitigations", "", l.createToken("eyes", "viewer")},
		{"a webhook", http.MethodPost, "/v1/webhooks/am", `{"version":"4","alerts":[]}`, secret},
	} {
		t.Run(row.name, func(t *testing.T) {
			web, made := l.httpClient("", "x"), &dialCounter{}
			web.Transport.(*http.Transport).DialContext = func(ctx context.Context, _, address string) (net.Conn, error) {
				return made.dial(ctx, address)
			}
			for range 2 {
				got := doRequest(t, web, row.method, url+row.path, row.body, "Authorization", "Bearer "+row.bearer)
				if got.code != http.StatusOK || made.count != 1 {
					t.Fatalf("response = %d %s after %d connections, want 200 after 1 connection", got.code, got.body, made.count)
				}
				// The gateway has room for 512 connections, one of which is the authenticated one.
				openIdleConns(t, strings.TrimPrefix(url, "https://"), 600, 511)
			}
		})
	}
}
