package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/rest"
)

// newStatusHandler returns the handler for /livez, /readyz and /metrics. A node that is not ready
// still counts as alive, because it continues to announce routes and a restart would not help.
func newStatusHandler(unready func() []string, metrics prometheus.Gatherer) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "alive") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if reasons := unready(); len(reasons) > 0 {
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprintln(w, strings.Join(reasons, "\n"))
			return
		}
		fmt.Fprintln(w, "ready")
	})
	mux.Handle("GET /metrics", promhttp.HandlerFor(metrics, promhttp.HandlerOpts{}))
	guard := http.NewCrossOriginProtection()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if rest.ForeignPage(guard, r) {
			http.Error(w, "cross-origin browser requests are not allowed", http.StatusForbidden)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// These limits bound the resources that unauthenticated HTTP clients can use.
const (
	maxHTTPConns   = 256
	maxHTTPHeaders = 16 << 10 // octets
)

// serveHTTP serves h on l until ctx is done.
func serveHTTP(ctx context.Context, l net.Listener, h http.Handler) error {
	s := &http.Server{
		Handler: h, ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second, WriteTimeout: 30 * time.Second, IdleTimeout: time.Minute,
		MaxHeaderBytes: maxHTTPHeaders,
	}
	failed := make(chan error, 1)
	go func() { failed <- s.Serve(auth.Bound(l, maxHTTPConns)) }()
	select {
	case err := <-failed:
		return fmt.Errorf("cannot serve http on %s: %w", l.Addr(), err)
	case <-ctx.Done():
	}
	stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if err := s.Shutdown(stop); errors.Is(err, context.DeadlineExceeded) {
		_ = s.Close() // Disconnect slow clients.
	}
	if err := <-failed; !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("cannot serve http on %s: %w", l.Addr(), err)
	}
	return nil
}
