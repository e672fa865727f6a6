package bgp

import (
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// metricsCollector is a prometheus.Collector that reads the speaker's state at each scrape, so that
// the metrics need no counters of their own.
type metricsCollector struct {
	speaker *Speaker

	established, stuck, routes               *prometheus.Desc
	announced, withdrawn, resets, stuckTotal *prometheus.Desc
	forced, phaseWaits, phaseSeconds         *prometheus.Desc
	unusable, engineFailures                 *prometheus.Desc
	refused, revision, reached, lease, out   *prometheus.Desc
	late                                     *prometheus.Desc
}

func newMetricsCollector(s *Speaker) *metricsCollector {
	perRouter := func(name, help string, more ...string) *prometheus.Desc {
		return prometheus.NewDesc("tidegate_bgp_"+name, help, append([]string{"router"}, more...), nil)
	}
	plain := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("tidegate_bgp_"+name, help, nil, nil)
	}
	return &metricsCollector{
		speaker:      s,
		established:  perRouter("session_established", "1 if the session with the router is up."),
		stuck:        perRouter("session_stuck", "1 if the session is up but the router has stopped reading."),
		routes:       perRouter("routes", "Routes at the router by state.", "state"),
		announced:    perRouter("announcements_total", "Announcements queued for sending to the router."),
		withdrawn:    perRouter("withdrawals_total", "Withdrawals queued for sending to the router."),
		resets:       perRouter("session_resets_total", "Sessions reset because the router stopped reading."),
		stuckTotal:   perRouter("session_stuck_total", "Times that the router was found to have stopped reading."),
		forced:       perRouter("forced_withdrawals_total", "Routes withdrawn before their replacement was sent, because the router's table was full."),
		phaseWaits:   perRouter("phase_waits_total", "Times that withdrawals waited until their replacements were sent."),
		phaseSeconds: perRouter("phase_wait_seconds_total", "Seconds that withdrawals waited for their replacements."),
		unusable: perRouter("unusable_total", "Times that the speaker did not connect to the router "+
			"because it is misconfigured or quarantined."),
		engineFailures: perRouter("engine_failures_total", "GoBGP failures that ended a session or prevented it from starting."),
		refused:        plain("guard_refusals_total", "Routes refused by the speaker's final safety check."),
		revision:       plain("revision", "Revision of the newest rule set."),
		reached:        plain("revision_reached", "Newest rule set revision that has been sent completely on every session."),
		lease:          plain("lease_seconds", "Seconds until all routes are withdrawn unless the controller renews the rule set."),
		out: plain("out", "1 while an operator has drained the speaker, so that all routes are withdrawn; "+
			"see tidegate speaker status."),
		late: plain("late_seconds", "Longest time that the speaker waited for a CPU; "+
			"0 unless a wait exceeded one second within the last minute."),
	}
}

// Describe implements prometheus.Collector.
func (c *metricsCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		c.established, c.stuck, c.routes, c.announced, c.withdrawn, c.resets, c.stuckTotal, c.forced, c.phaseWaits,
		c.phaseSeconds, c.unusable, c.engineFailures, c.refused, c.revision, c.reached, c.lease, c.out, c.late,
	} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *metricsCollector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	counter := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, v, labels...)
	}
	flag := func(b bool) float64 {
		if b {
			return 1
		}
		return 0
	}
	st := c.speaker.statusSummary()
	counter(c.refused, float64(c.speaker.refusalCount.Load()))
	gauge(c.revision, float64(st.Revision))
	gauge(c.reached, float64(st.Settled))
	gauge(c.lease, time.Duration(st.LeaseUntil-st.At).Seconds())
	gauge(c.out, flag(st.Out != nil))
	gauge(c.late, c.speaker.starvation.recentLongestWait().Seconds())
	for r, m := range c.speaker.workerSnapshot() {
		p, n := m.rib.metricsSnapshot()
		gauge(c.established, flag(p.State.Up()), r)
		gauge(c.stuck, flag(p.State == wanted.SessionStuck), r)
		gauge(c.routes, float64(p.Sent), r, "sent")
		gauge(c.routes, float64(p.Queued), r, "queued")
		gauge(c.routes, float64(p.Withdrawing), r, "withdrawing")
		gauge(c.routes, float64(p.OverBudget), r, "over_budget")
		gauge(c.routes, float64(p.Refused), r, "quarantined")
		counter(c.announced, float64(n.announced), r)
		counter(c.withdrawn, float64(n.withdrawn), r)
		counter(c.resets, float64(n.resets), r)
		counter(c.stuckTotal, float64(n.stuck), r)
		counter(c.forced, float64(n.forcedWithdrawals), r)
		counter(c.phaseWaits, float64(n.withdrawalWaits), r)
		counter(c.phaseSeconds, n.withdrawalWaitTime.Seconds(), r)
		counter(c.unusable, float64(n.unusable), r)
		counter(c.engineFailures, float64(n.engineFailures), r)
	}
}

// metricsSnapshot returns the session's state with its route counts, and the router's counters. To
// keep scrapes cheap, it derives most counts from the sizes of the table and the queues instead of
// visiting every route.
func (rib *ribOut) metricsSnapshot() (wanted.SessionStatus, peerCounters) {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	st := wanted.SessionStatus{State: rib.peer.state, Queued: rib.toAnnounce.Size, OverBudget: rib.budget.ExcludedCount()}
	// These table entries must not be counted as sent.
	handled := make(map[*ribEntry]bool, len(rib.obsolete)+len(rib.outdated))
	for _, e := range rib.obsolete {
		handled[e] = true
		if rib.peer.canCarryRoute(e.checked) {
			st.Withdrawing++
		}
	}
	for _, e := range rib.outdated {
		// The replacements of these entries are already counted in toAnnounce.
		if rib.table[e.checked.Route.Key] == e {
			handled[e] = true
		}
	}
	for k, a := range rib.withdrawing {
		if rib.isWithdrawalPending(k, a) {
			st.Withdrawing++
		}
	}
	unacked := len(rib.table) - len(handled)
	if rib.peer.established {
		st.Sent, unacked = unacked, 0
		for _, e := range rib.unacked {
			if !handled[e] && e.isUnacked(rib.peer) {
				unacked++
			}
		}
		st.Sent -= unacked
	}
	st.Queued += unacked
	for _, no := range rib.withheld.reasons {
		if no.Code == wanted.RefusedQuarantined {
			st.Refused++ // The metrics report only quarantined routes as refused.
		}
	}
	return st, rib.counters
}

// registerMetrics registers the speaker's metrics with Deps.Registerer, if that is set.
func (s *Speaker) registerMetrics() (unregister func(), err error) {
	if s.deps.Registerer == nil {
		return func() {}, nil
	}
	c := newMetricsCollector(s)
	if err := s.deps.Registerer.Register(c); err != nil {
		return nil, fmt.Errorf("cannot register metrics: %w", err)
	}
	return func() { s.deps.Registerer.Unregister(c) }, nil
}
