package enforcer

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// metrics holds the Prometheus registry and counters of an Enforcer. The gauges are computed at
// each scrape.
type metrics struct {
	registry                         *prometheus.Registry
	repairs, rejected                prometheus.Counter
	discardedPackets, discardedBytes prometheus.Counter
}

func newMetrics(e *Enforcer) *metrics {
	m := &metrics{registry: prometheus.NewRegistry()}
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		m.registry.MustRegister(c)
		return c
	}
	gauge := func(name, help string, read func() int) {
		m.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(read()) }))
	}
	m.repairs = counter("tidegate_enforce_repairs_total", "Times that the nftables table was found changed by another program.")
	m.rejected = counter("tidegate_enforce_rejected_connections_total", "Connections from addresses that are not configured neighbours.")
	m.discardedPackets = counter("tidegate_enforce_discarded_packets_total", "Packets that rules discarded.")
	m.discardedBytes = counter("tidegate_enforce_discarded_bytes_total", "IP bytes that rules discarded.")
	gauge("tidegate_enforce_sessions", "Established BGP sessions.", e.establishedSessions)
	gauge("tidegate_enforce_installed_rules", "Rules in the kernel.", func() int { return e.countRules(true) })
	gauge("tidegate_enforce_unenforced_rules", "Rules that were received and are not in the kernel.", func() int { return e.countRules(false) })
	gauge("tidegate_enforce_healthy", "1 if the table is programmed, no traffic bypasses it, and GRO affects no rule.", e.healthGauge)
	return m
}

func (e *Enforcer) establishedSessions() (n int) {
	for _, s := range e.activeSessions(time.Now()) {
		if s.Down.IsZero() {
			n++
		}
	}
	return n
}

// countRules returns the number of rules that are installed in the kernel. If the argument is
// false, it returns the number of rules that are not installed.
func (e *Enforcer) countRules(installed bool) (n int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, h := range e.rules {
		if h.installed.IsZero() != installed {
			n++
		}
	}
	return n
}

// healthGauge returns 1 if the table is programmed, no traffic is known to bypass it, and GRO
// affects no rule. Otherwise it returns 0.
func (e *Enforcer) healthGauge() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.tableError != "" || e.ingress.bypass != "" {
		return 0
	}
	for _, h := range e.rules {
		if h.affectedByGRO {
			return 0
		}
	}
	return 1
}

// serveMetrics serves /metrics until ctx is done, if an address is configured. A failure is logged
// and does not stop enforcement.
func (e *Enforcer) serveMetrics(ctx context.Context) {
	if !e.cfg.Metrics.IsValid() {
		return
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(e.metrics.registry, promhttp.HandlerOpts{}))
	server := &http.Server{Addr: e.cfg.Metrics.String(), Handler: mux, ReadTimeout: responseTimeout, WriteTimeout: responseTimeout}
	// Close makes ListenAndServe return.
	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		e.log.Error("cannot serve metrics; rules are still enforced", "error", err)
	}
}
