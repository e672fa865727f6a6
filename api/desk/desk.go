// Package desk is the pages that people on call look at: who is attacked, is it mitigated, and what to do. Every node serves them.
//
// It decides nothing and knows no roles: what a page shows and what a button does are calls to the node's own gRPC server as
// the user who looks (auth.Inside). Pages are HTML made here; they work without script, and with it their parts are replaced
// as things change (see live.go).
//
// Use: New(Config, Deps) is inert, Serve(ctx, listener, tls) works until ctx ends. A page is a file of its own: see page.go.
package desk

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/desk/signin"
	"github.com/tidegate/tidegate/internal/report"
)

// Limits of what a browser may send and hold.
const (
	maxHeaders    = 32 << 10 // octets
	maxForm       = 64 << 10 // octets
	maxConns      = 1024
	maxLive       = 1000 // event streams
	headerTimeout = 5 * time.Second
	idleTimeout   = 2 * time.Minute
	pageTimeout   = 15 * time.Second
)

// Config is what the node's file says.
type Config struct {
	Cluster, Node string
	Drills        string // directory with the reports of drills; empty: none are shown
}

// Dialer makes connections to the node's own gRPC server; *auth.Inside is one.
type Dialer interface {
	Dial(who credentials.AuthInfo, opts ...grpc.DialOption) (*grpc.ClientConn, error)
}

// SignIn knows who a request's user is, and answers everything below signin.Path; *signin.SignIn is one.
type SignIn interface {
	User(r *http.Request) (signin.User, bool)
	http.Handler
}

// Deps are the desk's neighbours.
type Deps struct {
	Inside Dialer
	SignIn SignIn
	Logger *slog.Logger
	// Changes counts what pages may have to show: as long as it is the same, only the time passes.
	Changes func() uint64
	// Links reports whether there is something to say of links that send from their own address; nil: there is not.
	Links func() bool
}

// Desk is the pages of one node.
type Desk struct {
	cfg   Config
	deps  Deps
	mux   *http.ServeMux
	pages map[string]*page // by pattern
	conns *conns
	live  *live
	guard *http.CrossOriginProtection
}

// New returns a desk that does not listen yet. It fails when deps are incomplete.
func New(cfg Config, deps Deps) (*Desk, error) {
	if deps.Inside == nil || deps.SignIn == nil || deps.Logger == nil || deps.Changes == nil {
		return nil, errors.New("cannot make the web UI without a way to the API, a sign-in, a logger and a count of changes")
	}
	d := &Desk{
		cfg: cfg, deps: deps, mux: http.NewServeMux(), pages: make(map[string]*page), conns: newConns(deps.Inside), live: newLive(),
		guard: http.NewCrossOriginProtection(),
	}
	files, err := staticFiles()
	if err != nil {
		return nil, err
	}
	d.mux.Handle("GET /static/", http.StripPrefix("/static/", files))
	d.mux.Handle(signin.Path, deps.SignIn)
	d.mux.HandleFunc("GET /live", d.serveLive)
	d.mux.HandleFunc("GET /attacks/{id}/report", d.serveReport)
	d.mux.HandleFunc("GET /report", d.serveReport)
	d.mux.Handle("GET /incidents/{id}/evidence.csv", d.serveEvidence(report.CSV))
	d.mux.Handle("GET /incidents/{id}/evidence.json", d.serveEvidence(report.JSON))
	d.mux.HandleFunc("GET /drills/{name}", d.serveDrill)
	for _, p := range append(allPages(), drillsPage(cfg.Drills)) {
		if err := p.parse(); err != nil {
			return nil, err
		}
		d.pages["GET "+p.path] = p
		d.mux.Handle("GET "+p.path, d.servePage(p))
		for path, do := range p.actions {
			d.mux.Handle("POST "+path, d.serveAction(do))
		}
	}
	return d, nil
}

// ServeHTTP answers one request that came in over TLS.
func (d *Desk) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Strict-Transport-Security", "max-age=31536000")
	h.Set("Cache-Control", "no-store")
	if err := d.guard.Check(r); err != nil {
		http.Error(w, "Requests from another site's pages are not answered.", http.StatusForbidden)
		return
	}
	if strings.HasPrefix(r.URL.Path, "/static/") {
		h.Set("Cache-Control", "max-age=300") // a new version of the node may bring others
	}
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	if r.URL.Path == "/live" {
		d.mux.ServeHTTP(w, r)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), pageTimeout)
	defer cancel()
	rc := http.NewResponseController(w)
	// What cannot set deadlines is no connection: a test's recorder.
	_ = rc.SetReadDeadline(time.Now().Add(pageTimeout))
	_ = rc.SetWriteDeadline(time.Now().Add(2 * pageTimeout))
	if r.Method != http.MethodPost || readForm(w, r) {
		d.mux.ServeHTTP(w, r.WithContext(ctx))
	}
}

// Serve answers requests on l until ctx ends. It closes l. It returns nil when ctx ended, else why the listener failed.
func (d *Desk) Serve(ctx context.Context, l net.Listener, cfg *tls.Config) error {
	streams, end := context.WithCancel(context.Background())
	defer end()
	s := &http.Server{
		Handler: d, TLSConfig: cfg.Clone(), ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeaders,
		// Strangers cause these lines.
		ErrorLog:    slog.NewLogLogger(d.deps.Logger.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) },
		BaseContext: func(net.Listener) context.Context {
			return context.WithValue(context.Background(), drainKey{}, streams)
		},
	}
	err := auth.Serve(ctx, s, l, maxConns, end)
	d.live.close()
	d.conns.close()
	if !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("cannot serve the web UI on %s: %w", l.Addr(), err)
	}
	return nil
}

// connKey is the context's key for the connection of a request.
type connKey struct{}

// user returns who sends a request. Its connection then counts as a known caller's.
func (d *Desk) user(r *http.Request) (signin.User, bool) {
	u, ok := d.deps.SignIn.User(r)
	if c, is := r.Context().Value(connKey{}).(net.Conn); ok && is {
		auth.Known(c, u.String)
	}
	return u, ok
}

// drainKey is the context's key for a context that ends when event streams have to.
type drainKey struct{}
