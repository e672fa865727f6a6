package kafka

import (
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// faultHold is how long a fault counts after its last sign. It exceeds the time between two probes that time out.
	faultHold = 2*requestTimeout + probeEvery
	// warnEvery is how often a lasting fault is logged.
	warnEvery = time.Minute
	// maxWarnings bounds the different texts that are logged in that time.
	maxWarnings = 10
	// lagPeriod is the time over which the largest lag is taken.
	lagPeriod = 5 * time.Second
)

// Status is the state of a Reader.
type Status struct {
	Lag     time.Duration // of the oldest among the last messages
	Problem error         // why flows are missing; nil: none are
	Lasted  time.Duration // from the first sign of the problem to the last

	Messages, Old, Foreign uint64 // since the start; the first includes the others
}

// tally counts the messages of a fetch.
type tally struct {
	fresh, old, foreign uint64
	lag                 time.Duration // the furthest from 0
	whyForeign          error
}

func (t *tally) add(lag time.Duration, old bool) {
	if old {
		t.old++
	} else {
		t.fresh++
	}
	if lag.Abs() > t.lag.Abs() {
		t.lag = lag
	}
}

// health is what a Reader knows of itself. It is safe for concurrent use.
type health struct {
	log  *slog.Logger
	hold time.Duration

	mu                    sync.Mutex // guards the fields below
	status                Status
	firstFault, lastFault time.Time
	lastFresh, lagSet     time.Time
	warned                map[string]bool // since warnedSince
	warnedSince           time.Time
	warnedForeign         time.Time
}

func (h *health) fault(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.note(err, now)
	h.warn(err, now)
}

// note is called with mu held.
func (h *health) note(err error, now time.Time) {
	if now.Sub(h.lastFault) > h.hold {
		h.firstFault = now
	}
	h.lastFault = now
	h.status.Problem = err
	h.status.Lasted = now.Sub(h.firstFault)
}

// warn is called with mu held.
func (h *health) warn(err error, now time.Time) {
	if now.Sub(h.warnedSince) > warnEvery {
		h.warned = map[string]bool{}
		h.warnedSince = now
	}
	if text := err.Error(); !h.warned[text] && len(h.warned) < maxWarnings {
		h.warned[text] = true
		h.log.Warn("flows from Kafka are missing; reading resumes by itself", "error", err)
	}
}

func (h *health) count(t tally) {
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
	if t.foreign > 0 && now.Sub(h.warnedForeign) > warnEvery {
		h.warnedForeign = now
		h.log.Warn("a Kafka message is left out", "error", t.whyForeign)
	}
	switch {
	case t.old > 0:
		err := fmt.Errorf("%w: they arrive %s after akvorado received them (the collector is behind, or the clocks differ)",
			errOld, t.lag.Round(time.Second))
		h.note(err, now)
		h.warn(err, now)
	case t.foreign > 0 && now.Sub(h.lastFresh) > h.hold: // beside akvorado's messages, others do no harm
		h.note(t.whyForeign, now)
	case t.fresh > 0 && h.status.Problem != nil && now.Sub(h.lastFault) > h.hold:
		h.status.Problem = nil
		h.warnedSince = time.Time{}
		h.log.Info("flows from Kafka are complete again")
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
