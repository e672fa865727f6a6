package controller

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// maxSourceLabels limits the number of sources that get their own time series. Further sources
// share the label "other".
const maxSourceLabels = 64

// metrics holds the Prometheus counters and histograms of this node. They can be updated even if
// they are not registered.
type metrics struct {
	verdicts  *prometheus.CounterVec
	shed      *prometheus.CounterVec
	commit    prometheus.Histogram
	conflicts prometheus.Counter
	// breakGlass counts the mitigations and requests that bypassed an approval. Every node counts
	// them.
	breakGlass prometheus.Counter
	elections  prometheus.Counter

	mu      sync.Mutex // guards sources
	sources map[record.Principal]bool
}

func newMetrics() *metrics {
	return &metrics{
		verdicts: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "tidegate_decisions_total", Help: "Signals and writes answered by this node as leader.",
		}, []string{"verdict", "code"}),
		shed: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "tidegate_shed_signals_total", Help: "Signals answered with retry because their source has too many queued.",
		}, []string{"source"}),
		commit: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "tidegate_commit_seconds", Help: "Time from handing an entry to raft to its application on the leader.",
			Buckets: prometheus.ExponentialBuckets(0.0001, 2, 16),
		}),
		conflicts: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tidegate_conflicts_total", Help: "Raft log entries that were ignored because they were based on an outdated state.",
		}),
		breakGlass: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tidegate_break_glass_total",
			Help: "Mitigations and requests that bypassed a required approval, counted as this node applied them.",
		}),
		elections: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tidegate_elections_total", Help: "Raft terms in which this node became the leader.",
		}),
		sources: make(map[record.Principal]bool),
	}
}

// register registers the metrics with r, together with gauges that are read from c at scrape time.
func (m *metrics) register(r prometheus.Registerer, c *Controller) error {
	gauge := func(name, help string, f func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, f)
	}
	collectors := []prometheus.Collector{
		m.verdicts, m.shed, m.commit, m.conflicts, m.elections,
		gauge("tidegate_applied_index", "Index of the last entry that changed this node's state.", func() float64 {
			return float64(c.State().Index())
		}),
		gauge("tidegate_active_mitigations", "Mitigations that are active.", func() float64 {
			return float64(c.State().ActiveCount())
		}),
		gauge("tidegate_pending_approvals", "Requests that await approval.", func() float64 {
			return float64(c.State().AwaitingCount())
		}),
		gauge("tidegate_pending_mitigations", "Mitigations that await approval before they start.", func() float64 {
			return float64(c.State().PendingCount())
		}),
		gauge("tidegate_break_glass_mitigations", "Mitigations that are active without the approval that they need.", func() float64 {
			return float64(c.State().UnapprovedCount())
		}),
		m.breakGlass,
		gauge("tidegate_waiting_signals", "Signals queued for evaluation.", func() float64 {
			_, n := c.queue.length()
			return float64(n)
		}),
		gauge("tidegate_waiting_writes", "Writes queued for a decision.", func() float64 {
			n, _ := c.queue.length()
			return float64(n)
		}),
		gauge("tidegate_lease_remaining_seconds", "Remaining time for which this node keeps announcing routes without a live leader.",
			func() float64 {
				return c.leaseRemaining().Seconds()
			}),
		gauge("tidegate_serving", "1 while this node applies the raft log; 0 once it has stopped permanently.", func() float64 {
			return boolToFloat(c.fsm.stopReason() == nil)
		}),
		gauge("tidegate_behind",
			"1 while this node has not applied committed raft log entries, for example because its disk is full; else 0.", func() float64 {
				r := c.runtime.Load()
				return boolToFloat(r != nil && r.lagReason() != "")
			}),
		gauge("tidegate_diverged_nodes", "Nodes whose state differs from this one's, or -1 when this one differs from the majority and stopped.", func() float64 {
			if errors.Is(c.fsm.stopReason(), ErrDiverged) {
				return -1
			}
			return float64(len(c.checker.differingNodeNames()))
		}),
		gauge("tidegate_frozen", "1 while the cluster is frozen: policies start no mitigations.", func() float64 {
			_, frozen := c.State().Frozen()
			return boolToFloat(frozen)
		}),
		gauge("tidegate_quarantined_detectors", "Detectors in quarantine, whose signals are observed only.", func() float64 {
			return float64(c.State().QuarantineCount())
		}),
		gauge("tidegate_leader", "1 while this node is the leader.", func() float64 { return boolToFloat(c.leaderTerm() != 0) }),
		tokenExpiryCollector{c.State, prometheus.NewDesc("tidegate_token_end_seconds",
			"Unix time at which a token expires or expired. Revoked tokens are omitted.", []string{"token"}, nil)},
	}
	for _, col := range collectors {
		if err := r.Register(col); err != nil && !errors.As(err, &prometheus.AlreadyRegisteredError{}) {
			return fmt.Errorf("cannot register metrics: %w", err)
		}
	}
	return nil
}

// tokenExpiryCollector exports the expiry time of each token that is not revoked. There are at most
// record.MaxTokens.
type tokenExpiryCollector struct {
	state func() *policy.State
	desc  *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (t tokenExpiryCollector) Describe(ch chan<- *prometheus.Desc) { ch <- t.desc }

// Collect implements prometheus.Collector. It includes expired tokens, so that their alerts keep
// firing until the tokens are replaced.
func (t tokenExpiryCollector) Collect(ch chan<- prometheus.Metric) {
	for token := range t.state().Tokens() {
		if token.Revoked.IsZero() {
			ch <- prometheus.MustNewConstMetric(t.desc, prometheus.GaugeValue, float64(token.Expires.Unix()), token.Name)
		}
	}
}

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// countBatch counts the verdicts of the writes and signals in b.
func (m *metrics) countBatch(b *batch) {
	for _, w := range b.writes {
		if w.err == nil {
			m.countVerdict(w.out.Decision.Verdict)
		}
	}
	for _, r := range b.chunks {
		for _, v := range r.verdicts[r.from:r.upTo] {
			m.countVerdict(v)
		}
	}
}

// countVerdict counts one verdict. The label cardinality is bounded, because verdict kinds and
// reason codes are constants.
func (m *metrics) countVerdict(v record.Verdict) {
	m.verdicts.WithLabelValues(verdictName(v.Kind), string(v.Reason.Code)).Inc()
}

func verdictName(k record.VerdictKind) string {
	switch k {
	case record.Mitigated:
		return "mitigated"
	case record.Merged:
		return "merged"
	case record.Observed:
		return "observed"
	case record.Ended:
		return "ended"
	case record.Refused:
		return "refused"
	case record.Retry:
		return "retry"
	case record.AwaitsApproval:
		return "pending"
	default:
		return "unknown"
	}
}

func (m *metrics) countShedSignals(from record.Principal, n int) {
	m.mu.Lock()
	if !m.sources[from] {
		if len(m.sources) < maxSourceLabels {
			m.sources[from] = true
		} else {
			from = "other"
		}
	}
	m.mu.Unlock()
	m.shed.WithLabelValues(string(from)).Add(float64(n))
}

// retryAfter is the delay after which a source with a full queue may send its signals again.
const retryAfter = 250 * time.Millisecond
