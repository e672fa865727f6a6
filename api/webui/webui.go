// Package webui implements the web UI that every node serves. It shows on-call staff and customers
// who is attacked, whether the attack is mitigated, and what to do next.
//
// Pages read data and submit forms by calling the node's own gRPC server as the signed-in user (see
// API and auth.Inside), so the server authorizes these calls. The package consults the same role
// table (auth.Table) to hide pages and controls that the user may not use, and to name the roles
// that may. It checks access itself for drill reports, which it reads from disk.
//
// Pages are rendered on the server and work without JavaScript. With JavaScript, their regions are
// replaced through server-sent events when the data changes (see live.go).
//
// A form is applied from its visible fields alone. If it is refused, its page is shown again with
// the values and their errors (see form_errors.go). Otherwise the next page confirms the result
// (see outcome.go).
//
// Templates and handlers write URLs as if the web UI were at the root of its host, as in
// href="/routers". A configured base path is added to every response (see base_path.go).
//
// Package internal/node creates a Desk with New and runs it with Desk.Serve. Each page is described
// by a value of type page (see page.go).
package webui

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
	"github.com/tidegate/tidegate/api/webui/signin"
)

// These constants limit the size of requests, the number of connections and their duration.
const (
	maxHeaderBytes = 32 << 10
	maxFormBytes   = 64 << 10
	maxConns       = 1024
	maxLiveStreams = 1000 // open event streams
	headerTimeout  = 5 * time.Second
	idleTimeout    = 2 * time.Minute
	pageTimeout    = 15 * time.Second
)

// Config holds the web UI's settings from the node's config file.
type Config struct {
	Cluster, Node string
	// Drills is the directory that contains the drill reports. If it is empty, no drills are shown.
	Drills string
	// BasePath is the path below which browsers reach the web UI, such as "/ddos", in its escaped
	// form and without a final slash. It is empty if the web UI is at the root of its host.
	BasePath string
	// Contacts lists the phone numbers and email addresses at which customers reach the operator.
	Contacts []string
}

// Dialer opens connections to the node's own gRPC server on behalf of a user. *auth.Inside
// implements it.
type Dialer interface {
	Dial(who credentials.AuthInfo, opts ...grpc.DialOption) (*grpc.ClientConn, error)
}

// SignIn identifies the user of a request, and serves the paths below signin.Path. *signin.SignIn
// implements it.
type SignIn interface {
	User(r *http.Request) (signin.User, bool)
	http.Handler
}

// Deps holds the dependencies of a Desk.
type Deps struct {
	Inside Dialer
	SignIn SignIn
	Logger *slog.Logger
	// Changes returns a counter that changes whenever the data on the pages may have changed. While
	// the counter stays the same, live pages are refreshed only every maxRefreshInterval.
	Changes func() uint64
	// Links reports whether to show the Links tab, which tracks customers that send traffic from
	// their point-to-point link addresses. If Links is nil, the tab is hidden.
	Links func() bool
}

// Desk serves the web UI of one node.
type Desk struct {
	cfg         Config
	deps        Deps
	mux         *http.ServeMux
	pages       map[string]*page // by ServeMux pattern
	conns       *connPool
	live        *liveHub
	crossOrigin *http.CrossOriginProtection
}

// New returns a Desk that does not listen until Serve is called. It returns an error if a required
// dependency is missing.
func New(cfg Config, deps Deps) (*Desk, error) {
	if deps.Inside == nil || deps.SignIn == nil || deps.Logger == nil || deps.Changes == nil {
		return nil, errors.New("cannot create the web UI: Deps.Inside, Deps.SignIn, Deps.Logger and Deps.Changes are required")
	}
	d := &Desk{
		cfg: cfg, deps: deps, mux: http.NewServeMux(), pages: make(map[string]*page), conns: newConnPool(deps.Inside), live: newLiveHub(),
		crossOrigin: http.NewCrossOriginProtection(),
	}
	files, err := newStaticHandler()
	if err != nil {
		return nil, err
	}
	d.mux.Handle("GET /static/", http.StripPrefix("/static/", files))
	d.mux.Handle(signin.Path, deps.SignIn)
	d.mux.HandleFunc("GET /live", d.serveLive)
	for path, handler := range d.documents() {
		d.mux.Handle("GET "+path, handler)
	}
	for _, p := range append(allPages(), drillsPage(cfg.Drills)) {
		if p.template, err = p.parse(nothingSent); err != nil {
			return nil, err
		}
		d.pages["GET "+p.path] = p
		d.mux.Handle("GET "+p.path, d.servePage(p))
		for path, do := range p.actions {
			d.mux.Handle("POST "+path, d.serveAction(p, do))
		}
	}
	return d, nil
}

// ServeHTTP serves one request that arrived over TLS. It sets the security headers, rejects
// cross-origin requests that could change state, and limits the request's size and duration.
func (d *Desk) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	withBasePath(d.cfg.BasePath, http.HandlerFunc(d.serveAtRoot)).ServeHTTP(w, r)
}

// serveAtRoot serves a request whose URL does not contain the base path.
func (d *Desk) serveAtRoot(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Strict-Transport-Security", "max-age=31536000")
	h.Set("Cache-Control", "no-store")
	if err := d.crossOrigin.Check(r); err != nil {
		http.Error(w, "Cross-origin requests are not allowed.", http.StatusForbidden)
		return
	}
	if strings.HasPrefix(r.URL.Path, "/static/") {
		// The cache time is short, because an upgrade of the node may change the files.
		h.Set("Cache-Control", "max-age=300")
	}
	r.Body = http.MaxBytesReader(w, r.Body, maxFormBytes)
	if r.URL.Path == "/live" {
		d.mux.ServeHTTP(w, r)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), pageTimeout)
	defer cancel()
	rc := http.NewResponseController(w)
	// The errors are ignored, because a writer without a connection, such as a test's recorder,
	// does not support deadlines.
	_ = rc.SetReadDeadline(time.Now().Add(pageTimeout))
	_ = rc.SetWriteDeadline(time.Now().Add(2 * pageTimeout))
	if r.Method != http.MethodPost || readForm(w, r) {
		d.mux.ServeHTTP(w, r.WithContext(ctx))
	}
}

// Serve serves requests on l until ctx is done, and then closes l. It returns nil if ctx ended, and
// otherwise the listener's error.
func (d *Desk) Serve(ctx context.Context, l net.Listener, cfg *tls.Config) error {
	streams, end := context.WithCancel(context.Background())
	defer end()
	s := &http.Server{
		Handler: d, TLSConfig: cfg.Clone(), ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeaderBytes,
		// Unauthenticated clients can trigger the HTTP server's error messages, so these are logged
		// at debug level.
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

// connKey is the context key for the net.Conn of a request.
type connKey struct{}

// authenticate returns the signed-in user of a request. If there is one, it marks the request's
// connection as authenticated (see auth.Known).
func (d *Desk) authenticate(r *http.Request) (signin.User, bool) {
	u, ok := d.deps.SignIn.User(r)
	if c, is := r.Context().Value(connKey{}).(net.Conn); ok && is {
		auth.Known(c, u.String)
	}
	return u, ok
}

// drainKey is the context key for a second context, which is cancelled when event streams must end
// because the server shuts down.
type drainKey struct{}
