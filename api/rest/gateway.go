// Package rest serves the API as JSON over HTTPS. It exposes the RPCs under the paths defined in
// proto/tidegate/v1/rest.yaml, and mounts the webhooks of api/webhook next to them. It handles the
// HTTP listener with its TLS and limits, the JSON encoding, and the format of errors. Package
// internal/node runs the [Gateway], and api/webhook uses [WriteError] and [Known].
//
// The gateway makes no authorization decisions. It sends each call to the node's own gRPC server
// through an in-process [Dialer] (auth.Inside), with the client's verified certificate or bearer
// token. Authentication, roles, limits, the logging of writes and forwarding to the leader
// therefore work as they do for gRPC. Of a request's headers, only Authorization, Grpc-Timeout and
// auth.Consistency reach the gRPC server, so no other header can influence the caller's identity.
//
// JSON uses the field names of the .proto files. An unknown field in a body or query is an error.
// Errors are encoded as google.rpc.Status. A stream has one object per line, {"result": …}, and may
// end with {"error": …}.
//
// [New] starts nothing. [Gateway.Serve] serves requests until its context ends.
package rest

import (
	"context"
	"crypto/tls"
	_ "embed" // embeds the OpenAPI document
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/textproto"
	"strings"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Limits on the requests, connections and responses of clients.
const (
	// MaxBody is the maximum size in bytes of a request body, and of one line of a stream. It
	// equals the gRPC message limit.
	MaxBody    = 8 << 20
	maxHeaders = 32 << 10 // bytes
	maxConns   = 512
	// maxStreams is the maximum number of concurrent requests on one HTTP/2 connection.
	maxStreams = 64
	// maxResponseSize is the maximum size in bytes of a gRPC response that is converted to JSON.
	maxResponseSize = 64 << 20
	headerTimeout   = 5 * time.Second
	idleTimeout     = time.Minute
	defaultTimeout  = 15 * time.Second
	// maxUncountedList is the size in bytes up to which a list response counts as small. A small
	// response releases its concurrency slot (see acquireListSlot) before it is written to the
	// client.
	maxUncountedList = 64 << 10
	// A client that does not read writeChunkSize bytes within chunkWriteTimeout is disconnected.
	chunkWriteTimeout = 30 * time.Second
	writeChunkSize    = 64 << 10
)

// Paths that do not belong to an RPC.
const (
	OpenAPIPath = "/openapi.json"
	WebhookPath = "/v1/webhooks/" // followed by the webhook's name
)

// OpenAPI is the OpenAPI document that a node serves at OpenAPIPath.
//
//go:embed openapi.swagger.json
var OpenAPI []byte

// Config holds the gateway's settings. Zero values select the defaults.
type Config struct {
	// Timeout limits a non-streaming call, from the end of the request headers until the response
	// is ready. The default is 15 s.
	Timeout time.Duration
}

// Dialer creates connections to the node's own gRPC server. *auth.Inside implements it.
type Dialer interface {
	Dial(who credentials.AuthInfo, opts ...grpc.DialOption) (*grpc.ClientConn, error)
	// Admit returns an error unless the client may call the given method now. The client is
	// identified by its TLS information and the values of its Authorization header.
	Admit(ctx context.Context, who credentials.AuthInfo, authorization []string, method string) error
}

// Deps holds the gateway's dependencies. Inside and Logger are required.
type Deps struct {
	Inside Dialer
	Logger *slog.Logger
	// Webhooks handles the requests below WebhookPath. It is nil if there are no webhooks.
	Webhooks http.Handler
}

// Gateway serves the API of one node over HTTP.
type Gateway struct {
	cfg  Config
	deps Deps
	log  *slog.Logger
	mux  *runtime.ServeMux
	// streamRoutes is the set of routes with streaming responses, each written as "METHOD /path".
	streamRoutes map[string]bool
	// multipartMethods maps the routes whose requests arrive in parts to their full gRPC method
	// names.
	multipartMethods map[string]string
	guard            *http.CrossOriginProtection
}

// New returns a Gateway that is not listening yet. It returns an error if a required dependency is
// missing.
func New(cfg Config, deps Deps) (*Gateway, error) {
	if deps.Inside == nil || deps.Logger == nil {
		return nil, errors.New("cannot create the gateway: an API dialer and a logger are required")
	}
	if cfg.Timeout <= 0 {
		cfg.Timeout = defaultTimeout
	}
	g := &Gateway{
		cfg: cfg, deps: deps, log: deps.Logger, guard: http.NewCrossOriginProtection(),
		streamRoutes: map[string]bool{"POST /v1/signals:stream": true, "GET /v1/mitigations:watch": true, "GET /v1/cluster:backup": true},
		multipartMethods: map[string]string{
			"POST /v1/documents:plan_parts":  pb.InventoryService_PlanParts_FullMethodName,
			"POST /v1/documents:apply_parts": pb.InventoryService_ApplyParts_FullMethodName,
		},
	}
	g.mux = runtime.NewServeMux(
		runtime.WithMarshalerOption(runtime.MIMEWildcard, newMarshaler()),
		runtime.WithIncomingHeaderMatcher(matchConsistencyHeader), runtime.WithOutgoingHeaderMatcher(matchNoHeader), runtime.WithOutgoingTrailerMatcher(matchNoHeader),
		runtime.WithDisableHTTPMethodOverride(), runtime.WithDisablePathLengthFallback(),
		runtime.SetQueryParameterParser(strictQuery{}),
		runtime.WithMetadata(g.authorizeBeforeReadingBody),
		runtime.WithErrorHandler(func(_ context.Context, _ *runtime.ServeMux, _ runtime.Marshaler, w http.ResponseWriter, r *http.Request, err error) {
			WriteError(w, statusForError(r, err))
		}),
		runtime.WithRoutingErrorHandler(func(_ context.Context, _ *runtime.ServeMux, _ runtime.Marshaler, w http.ResponseWriter, r *http.Request, code int) {
			WriteError(w, routingErrorStatus(r, code))
		}),
	)
	return g, g.registerServices()
}

// matchConsistencyHeader is a header matcher that passes only the auth.Consistency header on as
// gRPC metadata.
func matchConsistencyHeader(key string) (string, bool) {
	return auth.Consistency, strings.EqualFold(key, auth.Consistency)
}

// matchNoHeader is a header matcher that passes no header on.
func matchNoHeader(string) (string, bool) { return "", false }

// registerServices registers the REST handlers of the services, which make their calls on the
// requesting client's connection.
func (g *Gateway) registerServices() error {
	conn, ctx := perCallerConn{auth.Table()}, context.Background()
	err := errors.Join(
		pb.RegisterSignalServiceHandlerClient(ctx, g.mux, pb.NewSignalServiceClient(conn)),
		pb.RegisterMitigationServiceHandlerClient(ctx, g.mux, pb.NewMitigationServiceClient(conn)),
		pb.RegisterApprovalServiceHandlerClient(ctx, g.mux, pb.NewApprovalServiceClient(conn)),
		pb.RegisterInventoryServiceHandlerClient(ctx, g.mux, pb.NewInventoryServiceClient(conn)),
		pb.RegisterRuleServiceHandlerClient(ctx, g.mux, pb.NewRuleServiceClient(conn)),
		pb.RegisterEvidenceServiceHandlerClient(ctx, g.mux, pb.NewEvidenceServiceClient(conn)),
		pb.RegisterUpstreamServiceHandlerClient(ctx, g.mux, pb.NewUpstreamServiceClient(conn)),
		pb.RegisterTransitServiceHandlerClient(ctx, g.mux, pb.NewTransitServiceClient(conn)),
		pb.RegisterScrubberServiceHandlerClient(ctx, g.mux, pb.NewScrubberServiceClient(conn)),
		pb.RegisterLoadServiceHandlerClient(ctx, g.mux, pb.NewLoadServiceClient(conn)),
		pb.RegisterAlertServiceHandlerClient(ctx, g.mux, pb.NewAlertServiceClient(conn)),
		pb.RegisterExceptionServiceHandlerClient(ctx, g.mux, pb.NewExceptionServiceClient(conn)),
		pb.RegisterQualificationServiceHandlerClient(ctx, g.mux, pb.NewQualificationServiceClient(conn)),
		pb.RegisterRolloutServiceHandlerClient(ctx, g.mux, pb.NewRolloutServiceClient(conn)),
		pb.RegisterDetectionServiceHandlerClient(ctx, g.mux, pb.NewDetectionServiceClient(conn)),
		pb.RegisterProbeServiceHandlerClient(ctx, g.mux, pb.NewProbeServiceClient(conn)),
		pb.RegisterTrafficServiceHandlerClient(ctx, g.mux, pb.NewTrafficServiceClient(conn)),
		pb.RegisterIncidentServiceHandlerClient(ctx, g.mux, pb.NewIncidentServiceClient(conn)),
		pb.RegisterClusterServiceHandlerClient(ctx, g.mux, pb.NewClusterServiceClient(conn)),
		pb.RegisterTokenServiceHandlerClient(ctx, g.mux, pb.NewTokenServiceClient(conn)),
		pb.RegisterDeskServiceHandlerClient(ctx, g.mux, pb.NewDeskServiceClient(conn)),
		pb.RegisterCertificateServiceHandlerClient(ctx, g.mux, pb.NewCertificateServiceClient(conn)),
		pb.RegisterLinkServiceHandlerClient(ctx, g.mux, pb.NewLinkServiceClient(conn)),
		pb.RegisterAuditServiceHandlerClient(ctx, g.mux, pb.NewAuditServiceClient(conn)),
	)
	if err != nil {
		return fmt.Errorf("cannot register the services over HTTP: %w", err)
	}
	return nil
}

// perCallerConn is a grpc.ClientConnInterface that sends each call on the gRPC connection of the
// HTTP client found in the call's context.
type perCallerConn struct{ methods auth.Rights }

// Invoke implements grpc.ClientConnInterface.
func (c perCallerConn) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	conn, err := callerConn(ctx)
	if err != nil {
		return err
	}
	if !c.methods[method].List {
		return conn.Invoke(ctx, method, args, reply, opts...)
	}
	// A list response holds one of the client's concurrency slots until its JSON has been written.
	// A small response releases the slot early.
	counted, release := context.WithCancel(context.WithoutCancel(ctx))
	context.AfterFunc(responseContext(ctx), release)
	if err := acquireListSlot(counted, method); err != nil {
		release()
		return err
	}
	err = conn.Invoke(ctx, method, args, reply, opts...)
	if m, ok := reply.(proto.Message); err != nil || ok && proto.Size(m) <= maxUncountedList {
		release()
	}
	return err
}

// NewStream implements grpc.ClientConnInterface.
func (c perCallerConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	conn, err := callerConn(ctx)
	if err != nil {
		return nil, err
	}
	return conn.NewStream(ctx, desc, method, opts...)
}

// ServeHTTP handles one request. The request must have arrived over TLS on a server started by
// Serve.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	sent := &trackedBody{ReadCloser: r.Body}
	r.Body = sent
	defer drainUnreadBody(w, r, sent)
	switch {
	// Reject cross-origin requests, because a browser attaches its client certificate to them.
	case ForeignPage(g.guard, r):
		WriteError(w, status.New(codes.PermissionDenied, "cross-origin browser requests are not allowed"))
	case r.URL.Path == OpenAPIPath && (r.Method == http.MethodGet || r.Method == http.MethodHead):
		h.Set("Content-Type", "application/json")
		_, _ = w.Write(OpenAPI) // A write error means that the client has disconnected.
	case strings.HasPrefix(r.URL.Path, WebhookPath) && g.deps.Webhooks != nil:
		g.serveWithTimeout(w, r, g.cfg.Timeout, g.deps.Webhooks.ServeHTTP)
	case g.multipartMethods[r.Method+" "+r.URL.Path] != "":
		g.serveWithTimeout(w, r, max(g.cfg.Timeout, api.PartsTimeout), g.serveMultipart)
	case g.streamRoutes[r.Method+" "+r.URL.Path]:
		g.serveStream(w, r)
	default:
		g.serveWithTimeout(w, r, g.cfg.Timeout, g.serveUnary)
	}
}

// serveWithTimeout calls the handler next, and gives it the time limit for reading the request and
// producing the response. Writing a large response may take longer; see deadlineWriter.
func (g *Gateway) serveWithTimeout(w http.ResponseWriter, r *http.Request, limit time.Duration, next http.HandlerFunc) {
	// With HTTP/1, the request's own context ends at the read deadline. Use a separate context that
	// lasts until the response has been written.
	whole, answered := context.WithCancel(context.WithoutCancel(r.Context()))
	defer answered()
	ctx, cancel := context.WithTimeout(context.WithValue(r.Context(), responseContextKey{}, whole), limit)
	defer cancel()
	rc := http.NewResponseController(w)
	at := time.Now()
	// Setting a deadline fails if w is not backed by a connection, as with a test recorder.
	_ = rc.SetReadDeadline(at.Add(limit + headerTimeout))
	_ = rc.SetWriteDeadline(at.Add(limit + chunkWriteTimeout))
	next(w, r.WithContext(ctx))
}

// responseContextKey is the context key under which serveWithTimeout stores the context that
// responseContext returns.
type responseContextKey struct{}

// responseContext returns a context that ends once the response to the current request has been
// written or has failed. It may outlive ctx, which is the request's context.
func responseContext(ctx context.Context) context.Context {
	if whole, ok := ctx.Value(responseContextKey{}).(context.Context); ok {
		return whole
	}
	return ctx
}

// serveUnary handles a call with one request and one response.
func (g *Gateway) serveUnary(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet && r.URL.RawQuery != "" {
		WriteError(w, apierror.Malformed("query", "the fields of a "+r.Method+" request belong in the body", "remove the query string from the URL"))
		return
	}
	r.Body = &unaryBody{ReadCloser: http.MaxBytesReader(w, r.Body, MaxBody), length: r.ContentLength}
	g.mux.ServeHTTP(newDeadlineWriter(w), withTLSStateInContext(withAllowedHeaders(r)))
}

// withAllowedHeaders returns a copy of r that has only the headers which may be passed to
// grpc-gateway, each with its first value.
func withAllowedHeaders(r *http.Request) *http.Request {
	out := r.WithContext(r.Context())
	out.Header = http.Header{}
	for _, key := range []string{"Content-Type", "Accept", "Grpc-Timeout", "Authorization", auth.Consistency} {
		key = textproto.CanonicalMIMEHeaderKey(key)
		if v := r.Header.Values(key); len(v) > 0 {
			out.Header[key] = v[:1]
		}
	}
	return out
}

// Serve serves requests on l until ctx ends. It then ends streams immediately, gives calls in
// flight a second to finish, and closes l. It returns nil after ctx has ended, or the listener's
// error if that fails first. See auth.GatewayTLS for cfg.
func (g *Gateway) Serve(ctx context.Context, l net.Listener, cfg *tls.Config) error {
	callers := &clientRegistry{dial: g.deps.Inside, all: map[net.Conn]*httpClient{}}
	streams, end := context.WithCancel(context.Background())
	defer end()
	s := &http.Server{
		Handler: g, TLSConfig: cfg.Clone(), ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeaders,
		HTTP2: &http.HTTP2Config{MaxConcurrentStreams: maxStreams, MaxReceiveBufferPerConnection: 1 << 20, MaxReceiveBufferPerStream: 256 << 10},
		// Unauthenticated clients can trigger the HTTP server's error messages, so log these at
		// debug level.
		ErrorLog: slog.NewLogLogger(g.log.Handler(), slog.LevelDebug),
		BaseContext: func(net.Listener) context.Context {
			return context.WithValue(context.Background(), drainKey{}, streams)
		},
		ConnContext: callers.onConnect, ConnState: callers.onConnState,
	}
	err := auth.Serve(ctx, s, l, maxConns, end)
	callers.closeAll()
	if !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("cannot serve the gateway on %s: %w", l.Addr(), err)
	}
	return nil
}

// drainKey is the context key for a context that is cancelled when streams must end because the
// server stops.
type drainKey struct{}
