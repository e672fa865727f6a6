package collector

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/flow"
)

// Paths of the query API.
const (
	sumPath      = "/v1/flows"
	samplesPath  = "/v1/samples"
	coveragePath = "/v1/coverage"
	// longFlowsParameter carries flow.SampleQuery.WithLongFlows in the URL. An older collector
	// ignores it there, but would reject it in the body.
	longFlowsParameter = "long_flows"
	// idHeader is the response header that carries Config.ID.
	idHeader = "Tidegate-Collector"
)

const (
	maxConns        = 64
	maxResponseSize = 512 << 20
)

// errorResponse is the JSON body of a failed query.
type errorResponse struct {
	Code  string `json:"code,omitempty"` // a key of errorsByCode, or empty
	Error string `json:"error"`
}

// errorsByCode returns the sentinel errors that are preserved across HTTP, keyed by their code in
// an errorResponse.
func errorsByCode() map[string]error {
	return map[string]error{"too_large": flow.ErrTooLarge, "no_flows": flow.ErrNoFlows}
}

// Serve serves the query API and the metrics on the listener until ctx is done. It uses TLS if the
// argument keys is not nil. If a cluster name is given, only members of that cluster may send
// queries. Otherwise any client that can connect may send them.
func (c *Collector) Serve(ctx context.Context, l net.Listener, cluster string, keys *auth.Keys) error {
	return serve(ctx, c.newServer(cluster), auth.Bound(l, maxConns), keys)
}

// ServeTunnels is like Serve for the connections that the collector has opened to the nodes. Each
// carries HTTP/2, and stays open while it is idle. The nodes accept none without TLS.
func (c *Collector) ServeTunnels(ctx context.Context, l net.Listener, cluster string, keys *auth.Keys) error {
	s := c.newServer(cluster)
	s.IdleTimeout = -1
	s.Protocols = onlyHTTP2()
	return serve(ctx, s, l, keys)
}

func onlyHTTP2() *http.Protocols {
	p := &http.Protocols{}
	p.SetHTTP2(true)
	return p
}

func (c *Collector) newServer(cluster string) *http.Server {
	return &http.Server{
		Handler: c.handler(cluster), ReadHeaderTimeout: 5 * time.Second, ReadTimeout: time.Minute, WriteTimeout: 10 * time.Minute, IdleTimeout: time.Minute,
		MaxHeaderBytes: 16 << 10,
	}
}

func serve(ctx context.Context, s *http.Server, l net.Listener, keys *auth.Keys) error {
	// Closing interrupts running responses, which their clients see as an error.
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	err := error(nil)
	if keys == nil {
		err = s.Serve(l)
	} else {
		s.TLSConfig = keys.Gateway()
		err = s.ServeTLS(l, "", "")
	}
	if !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("cannot serve queries on %s: %w", l.Addr(), err)
	}
	return nil
}

// handler returns the HTTP handler for queries, metrics and the liveness check. If cluster is not
// empty, only its members may send queries.
func (c *Collector) handler(cluster string) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("POST "+sumPath, queryHandler(cluster, &c.limits, c.Sum))
	mux.HandleFunc("POST "+samplesPath, func(w http.ResponseWriter, r *http.Request) {
		sample := func(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
			q.WithLongFlows = r.URL.Query().Has(longFlowsParameter)
			return c.Sample(ctx, q)
		}
		queryHandler(cluster, &c.limits, sample).ServeHTTP(w, r)
	})
	mux.Handle("POST "+coveragePath, queryHandler(cluster, &c.limits, c.Coverage))
	mux.Handle("POST "+learnedPath, queryHandler(cluster, &c.limits, c.Learned))
	mux.Handle("GET /metrics", promhttp.HandlerFor(c.newMetricsRegistry(), promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "alive") })
	return http.NewCrossOriginProtection().Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c.cfg.ID != "" {
			w.Header().Set(idHeader, c.cfg.ID)
		}
		mux.ServeHTTP(w, r)
	}))
}

// isMember reports whether the client presented a verified certificate of a node of the cluster.
func isMember(s *tls.ConnectionState, cluster string) bool {
	if s == nil || len(s.VerifiedChains) == 0 {
		return false
	}
	id, err := auth.FromCertificate(s.VerifiedChains[0][0], cluster)
	return err == nil && id.Role == auth.Member
}

// queryHandler returns a handler that authorizes a request, decodes its JSON query, passes the
// query to the function run, and writes the result. It enforces the given size and concurrency
// limits.
func queryHandler[Q, A any](cluster string, l *queryLimits, run func(context.Context, Q) (A, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if cluster != "" && !isMember(r.TLS, cluster) {
			writeError(w, http.StatusForbidden, errors.New("only cluster nodes may query the collector: use a member/NAME certificate"))
			return
		}
		if r.ContentLength < 0 || r.ContentLength > maxSmallQuerySize {
			if !acquireSlot(r.Context(), l.largeSlots) {
				return
			}
			defer func() { <-l.largeSlots }()
		}
		d, status, err := l.readBody(r)
		if err != nil {
			writeError(w, status, err)
			return
		}
		if !acquireSlot(r.Context(), l.runningSlots) {
			return
		}
		defer func() { <-l.runningSlots }()
		var q Q
		// Reject fields from a newer node, which would otherwise be ignored silently.
		d.DisallowUnknownFields()
		if err := d.Decode(&q); err != nil {
			writeError(w, http.StatusBadRequest, fmt.Errorf("cannot read the query: %w", err))
			return
		}
		a, err := run(r.Context(), q)
		if err != nil {
			writeError(w, http.StatusUnprocessableEntity, err)
			return
		}
		b, mediaType, err := encodeResponse(a, r.Header.Get("Accept"))
		if err != nil {
			writeError(w, http.StatusInternalServerError, err)
			return
		}
		w.Header().Set("Content-Type", mediaType)
		w.Header().Set("Content-Length", strconv.Itoa(len(b)))
		// If setting the deadline fails, the server's WriteTimeout applies.
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(sendTimeout))
		// The client may have disconnected.
		_, _ = w.Write(b)
	}
}

func writeError(w http.ResponseWriter, status int, err error) {
	p := errorResponse{Error: err.Error()}
	for code, kind := range errorsByCode() {
		if errors.Is(err, kind) {
			p.Code = code
		}
	}
	b, _ := json.Marshal(p)
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(b) // The client may have disconnected.
}
