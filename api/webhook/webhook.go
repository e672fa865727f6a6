// Package webhook receives attack notifications over HTTP and reports them as signals. It supports
// Prometheus Alertmanager, and arbitrary JSON with a field mapping from the node's configuration
// file. It authenticates senders by client certificate, bearer token or HMAC signature, rejects
// replays, and limits the request rate of each source.
//
// The package does not evaluate signals. It submits them to SignalService.Report as
// detector/SOURCE, where the role table applies as it does to any other caller.
//
// Package node creates a Handler with New from one Hook per webhook, and api/rest routes
// /v1/webhooks/NAME to it.
package webhook

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These are the limits of a webhook.
const (
	// MaxBody is the maximum size of a request body in bytes. It is large because Alertmanager
	// cannot split a group, which may contain 5,000 victims.
	MaxBody = 4 << 20
	// MaxSigned replaces MaxBody for HMAC webhooks. It is smaller because their bodies must be read
	// before the sender is authenticated.
	MaxSigned = 1 << 20
	// Window is the maximum difference between a signed request's timestamp and this node's clock.
	Window = 5 * time.Minute
	// DefaultPerSecond is a webhook's default rate limit in requests per second, and MaxPerSecond
	// is the highest limit that can be configured. Bursts of twice the limit are allowed.
	DefaultPerSecond = 10
	MaxPerSecond     = 100
	// MinSecret is the minimum length of a secret in bytes.
	MinSecret   = 16
	maxInFlight = 8 // requests that one webhook evaluates concurrently
)

// Kind is the payload format of a webhook.
type Kind string

// These are the supported payload formats.
const (
	// Alertmanager is the webhook format of Prometheus Alertmanager, version 4.
	Alertmanager Kind = "alertmanager"
	JSON         Kind = "json" // any JSON, read through a mapping
)

// Proof is the method by which a webhook authenticates its source.
type Proof string

// These are the supported authentication methods.
const (
	// Certificate requires a client certificate for detector/SOURCE.
	Certificate Proof = "certificate"
	Bearer      Proof = "bearer" // Authorization: Bearer TOKEN
	// HMAC requires a Tidegate-Signature header, computed over the Tidegate-Timestamp header and
	// the body.
	HMAC Proof = "hmac"
)

// Hook is the configuration of one webhook. The tags declare the keys in a node's config file.
type Hook struct {
	Name string `yaml:"name" parse:"name" required:""` // last element of the URL path
	Kind Kind   `yaml:"kind"`
	// Source is the name of the detector on whose behalf the signals are reported.
	Source string `yaml:"source" parse:"name" required:""`
	Proof  Proof  `yaml:"auth"`
	// Secret is the HMAC key or the bearer token. A bearer token may also be given as "sha256:"
	// followed by its SHA-256 hash in hexadecimal. Secret is empty if Proof is Certificate.
	Secret string
	// PerSecond is the rate limit in requests per second. If it is 0, DefaultPerSecond applies.
	PerSecond float64 `yaml:"per_second" parse:"positive"`
	// Each is a CEL expression that selects the list of items in the body. Every item becomes a
	// signal. If the expression is empty, a body that is a list supplies its elements, and any
	// other body is a single item.
	Each string `yaml:"each"`
	// Map holds the CEL expression for each mapped signal field, keyed by field name.
	Map map[string]string `yaml:"map"`
}

// Config holds the webhook settings from the node's configuration file.
type Config struct {
	Cluster string // cluster name used in certificates
	Hooks   []Hook
}

// Dialer opens in-process connections to the node's gRPC server. It is implemented by *auth.Inside.
type Dialer interface {
	Dial(who credentials.AuthInfo, opts ...grpc.DialOption) (*grpc.ClientConn, error)
}

// Deps holds the dependencies of a Handler.
type Deps struct {
	Inside Dialer
	Logger *slog.Logger
	// Registerer registers the metrics. If it is nil, they are not registered.
	Registerer prometheus.Registerer
	// Refused, if not nil, is called for each request that fails authentication or authorization,
	// with "webhook/NAME" and the name of the gRPC status code.
	Refused func(by, code string)
	// Now returns the current time. It defaults to time.Now.
	Now func() time.Time
}

// Handler serves the HTTP requests for all configured webhooks.
type Handler struct {
	cluster string
	deps    Deps
	hooks   map[string]*activeHook
	metrics *prometheus.CounterVec
}

// activeHook holds the configuration and the runtime state of one webhook.
type activeHook struct {
	Hook
	mapping *mapping
	secret  *verifier // nil if Proof is Certificate
	limit   *rate.Limiter
	uploads uploadTracker
	slots   chan struct{}
	vouched auth.Vouched

	mu   sync.Mutex // guards conn
	conn *grpc.ClientConn
}

// New returns a Handler for the configured webhooks. If a webhook is invalid, the error names the
// webhook and its problem.
func New(cfg Config, deps Deps) (*Handler, error) {
	if deps.Inside == nil || deps.Logger == nil {
		return nil, errors.New("cannot create webhooks: an API dialer and a logger are required")
	}
	if deps.Now == nil {
		deps.Now = time.Now
	}
	h := &Handler{
		cluster: cfg.Cluster, deps: deps, hooks: map[string]*activeHook{},
		metrics: prometheus.NewCounterVec(prometheus.CounterOpts{
			Namespace: "tidegate", Subsystem: "webhook", Name: "requests_total",
			Help: "Requests to webhooks, by name and HTTP response status.",
		}, []string{"webhook", "status"}),
	}
	for _, c := range cfg.Hooks {
		if _, twice := h.hooks[c.Name]; twice {
			return nil, fmt.Errorf("cannot create webhook %q: the name is used twice", c.Name)
		}
		one, err := newHook(c)
		if err != nil {
			return nil, fmt.Errorf("cannot create webhook %q: %w", c.Name, err)
		}
		h.hooks[c.Name] = one
	}
	if deps.Registerer != nil {
		if err := deps.Registerer.Register(h.metrics); err != nil {
			return nil, fmt.Errorf("cannot register metrics: %w", err)
		}
	}
	return h, nil
}

func newHook(c Hook) (*activeHook, error) {
	if err := auth.CheckName(c.Name); err != nil {
		return nil, err
	}
	if problems := Check(c); len(problems) > 0 {
		return nil, errors.New(problems[0].Key + ": " + problems[0].Text)
	}
	one := &activeHook{Hook: c, slots: make(chan struct{}, maxInFlight)}
	var err error
	if one.vouched, err = auth.Vouch(c.Source); err != nil {
		return nil, err
	}
	if one.mapping, err = newMapping(c); err != nil {
		return nil, err
	}
	if c.Proof != Certificate {
		if one.secret, err = newVerifier(c.Proof, c.Secret); err != nil {
			return nil, err
		}
	}
	if c.PerSecond == 0 {
		one.PerSecond = DefaultPerSecond
	}
	one.limit = rate.NewLimiter(rate.Limit(one.PerSecond), max(1, int(2*one.PerSecond)))
	return one, nil
}

// Problem describes an invalid setting of a Hook. Key is the setting's name in the configuration
// file.
type Problem struct{ Key, Text string }

// Check validates a webhook's configuration, except for its secret, and returns the problems.
func Check(c Hook) []Problem {
	var out []Problem
	add := func(key, format string, args ...any) { out = append(out, Problem{key, fmt.Sprintf(format, args...)}) }
	if err := auth.CheckName(c.Source); err != nil {
		add("source", "%q is not a valid detector name: %s", c.Source, err)
	}
	switch c.Kind {
	case Alertmanager, JSON:
		for _, p := range checkMapping(c) {
			add(p.Key, "%s", p.Text)
		}
	default:
		add("kind", "%q is not one of alertmanager, json", c.Kind)
	}
	switch c.Proof {
	case Certificate, Bearer, HMAC:
	default:
		add("auth", "%q is not one of certificate, bearer, hmac", c.Proof)
	}
	if !(c.PerSecond >= 0 && c.PerSecond <= MaxPerSecond) { // The negated form also rejects NaN.
		add("per_second", "must be a number up to %d", MaxPerSecond)
	}
	return out
}

// CheckSecret returns an error if the webhook's secret is unusable. It returns nil for a webhook
// that uses certificates and needs no secret.
func CheckSecret(c Hook) error {
	if c.Proof == Certificate {
		return nil
	}
	_, err := newVerifier(c.Proof, c.Secret)
	return err
}

// Close closes the in-process connections to the API. It must not be called while requests are in
// flight.
func (h *Handler) Close() {
	for _, one := range h.hooks {
		one.mu.Lock()
		if one.conn != nil {
			_ = one.conn.Close() // Close fails only if the connection is already closed.
			one.conn = nil
		}
		one.mu.Unlock()
	}
}

// signalClient returns a client that reports as the request's sender, and a function that releases
// the client. The argument state is the TLS state of a request that was authenticated by a
// certificate, or nil if it was authenticated by a secret.
func (h *Handler) signalClient(one *activeHook, state *tls.ConnectionState) (pb.SignalServiceClient, func(), error) {
	if state != nil {
		conn, err := h.deps.Inside.Dial(credentials.TLSInfo{State: *state})
		if err != nil {
			return nil, nil, err
		}
		// Close fails only if the connection is already closed.
		return pb.NewSignalServiceClient(conn), func() { _ = conn.Close() }, nil
	}
	one.mu.Lock()
	defer one.mu.Unlock()
	if one.conn == nil {
		conn, err := h.deps.Inside.Dial(one.vouched)
		if err != nil {
			return nil, nil, err
		}
		one.conn = conn
	}
	return pb.NewSignalServiceClient(one.conn), func() {}, nil
}

// hookFor returns the webhook that the last element of the request path names.
func (h *Handler) hookFor(r *http.Request) (*activeHook, bool) {
	one, ok := h.hooks[r.URL.Path[strings.LastIndexByte(r.URL.Path, '/')+1:]]
	return one, ok
}

// acquireSlot waits until fewer than maxInFlight requests are being evaluated, and returns a
// function that releases the slot. It returns false if ctx ends first.
func (h *activeHook) acquireSlot(ctx context.Context) (release func(), ok bool) {
	select {
	case h.slots <- struct{}{}:
		return func() { <-h.slots }, true
	case <-ctx.Done():
		return nil, false
	}
}
