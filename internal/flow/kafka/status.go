package kafka

import (
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// faultHold is how long a fault is still reported after it was last observed. It exceeds the
	// time between two probes that time out.
	faultHold = 2*requestTimeout + probeInterval
	// warnInterval is the interval at which a persistent fault is logged again.
	warnInterval = time.Minute
	// maxWarnings is the maximum number of distinct error messages logged in one warnInterval.
	maxWarnings = 10
	// lagPeriod is the period over which Status.Lag holds the maximum lag.
	lagPeriod = 5 * time.Second
)

// Status is the state of a Reader.
type Status struct {
	Lag     time.Duration // age of the oldest recent message
	Problem error         // cause of missing flows, or nil
	// Lasted is how long problems have been observed without interruption, from the first
	// observation to the latest.
	Lasted time.Duration

	// Messages counts all messages since startup. Old counts the messages that were too old for
	// detection, and Foreign counts those that were not from akvorado's inlet.
	Messages, Old, Foreign uint64
}

// fetchStats counts the messages of one fetch.
type fetchStats struct {
	fresh, old, foreign uint64
	lag                 time.Duration // lag with the largest absolute value
	foreignErr          error
}

func (t *fetchStats) add(lag time.Duration, old bool) {
	if old {
		t.old++
	} else {
		t.fresh++
	}
	if lag.Abs() > t.lag.Abs() {
		t.lag = lag
	}
}

// healthTracker maintains a Reader's Status and rate-limits its warnings. It is safe for concurrent
// use.
type healthTracker struct {
	log  *slog.Logger
	hold time.Duration

	mu                    sync.Mutex // guards the fields below
	status                Status
	firstFault, lastFault time.Time
	lastFresh, lagSet     time.Time
	warned                map[string]bool // messages logged since warnedSince
	warnedSince           time.Time
	warnedForeign         time.Time
}

func (h *healthTracker) reportFault(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.recordFaultLocked(err, now)
	h.warnLocked(err, now)
}

// recordFaultLocked stores err as the current problem, and updates its duration. The caller must
// hold h.mu.
func (h *healthTracker) recordFaultLocked(err error, now time.Time) {
	if now.Sub(h.lastFault) > h.hold {
		h.firstFault = now
	}
	h.lastFault = now
	h.status.Problem = err
	h.status.Lasted = now.Sub(h.firstFault)
}

// warnLocked logs err, unless the same message or maxWarnings other messages were logged in the
// current warnInterval. The caller must hold h.mu.
func (h *healthTracker) warnLocked(err error, now time.Time) {
	if now.Sub(h.warnedSince) > warnInterval {
		h.warned = map[string]bool{}
		h.warnedSince = now
	}
	if text := err.Error(); !h.warned[text] && len(h.warned) < maxWarnings {
		h.warned[text] = true
		h.log.Warn("flows from Kafka are missing; retrying automatically", "error", err)
	}
}

// recordFetch adds the counts of one fetch to the status, and sets or clears the current problem
// accordingly.
func (h *healthTracker) recordFetch(t fetchStats) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.status.Messages += t.fresh + t.old + t.foreign
	h.status.Old += t.old
	h.status.Foreign += t.foreign
	replacesLag := t.lag > h.status.Lag || now.Sub(h.lagSet) > lagPeriod
	if t.fresh+t.old > 0 && replacesLag {
		h.status.Lag = max(t.lag, 0)
		h.lagSet = now
	}
	if t.fresh > 0 {
		h.lastFresh = now
	}
	if t.foreign > 0 && now.Sub(h.warnedForeign) > warnInterval {
		h.warnedForeign = now
		h.log.Warn("skipped an invalid Kafka message", "error", t.foreignErr)
	}
	switch {
	case t.old > 0:
		err := fmt.Errorf("%w: they arrive %s after akvorado received them (the collector is behind, or the clocks differ)",
			errStaleMessages, t.lag.Round(time.Second))
		h.recordFaultLocked(err, now)
		h.warnLocked(err, now)
	case t.foreign > 0 && now.Sub(h.lastFresh) > h.hold:
		// Messages from other producers are a problem only if no current messages from akvorado
		// arrive.
		h.recordFaultLocked(t.foreignErr, now)
	case t.fresh > 0 && h.status.Problem != nil && now.Sub(h.lastFault) > h.hold:
		h.status.Problem = nil
		h.warnedSince = time.Time{}
		h.log.Info("flows from Kafka have recovered")
	}
}

// Status returns the current state. It is safe for concurrent use.
func (r *Reader) Status() Status {
	h := &r.health
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.status
	if time.Since(h.lastFault) > h.hold {
		s.Problem = nil
		s.Lasted = 0
	}
	return s
}

// Metrics returns the reader's metrics.
func (r *Reader) Metrics() []prometheus.Collector {
	counter := func(name, help string, value func(Status) uint64) prometheus.Collector {
		options := prometheus.CounterOpts{Namespace: "tidegate", Subsystem: "flows", Name: name, Help: help}
		return prometheus.NewCounterFunc(options, func() float64 { return float64(value(r.Status())) })
	}
	lag := prometheus.GaugeOpts{
		Namespace: "tidegate", Subsystem: "flows", Name: "kafka_lag_seconds", Help: "Age of the last messages from Kafka when they were read.",
	}
	return []prometheus.Collector{
		counter("kafka_messages_total", "Messages read from Kafka.", func(s Status) uint64 { return s.Messages }),
		counter("kafka_old_total", "Messages that were too old for detection.", func(s Status) uint64 { return s.Old }),
		counter("kafka_foreign_total", "Messages that are not from akvorado's inlet.", func(s Status) uint64 { return s.Foreign }),
		prometheus.NewGaugeFunc(lag, func() float64 { return r.Status().Lag.Seconds() }),
	}
}
